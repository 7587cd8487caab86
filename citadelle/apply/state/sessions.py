"""Read the applications' sessions on PostgreSQL and PgBouncer, and the rights of their roles."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from citadelle.apply.state import hba_rules
from citadelle.apply.state.hba_rules import Rule
from citadelle.clients import pgbouncer
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology
from citadelle.model.topology.credentials import REFUSED_GROUP

# The other rows of SHOW CLIENTS are cancel requests.
CLIENT_STATES = ("active", "idle", "waiting")
# A session whose role was dropped has no account.
SNAPSHOT = f"""
SET jit = off;
WITH RECURSIVE membership (member, roleid) AS (
  SELECT oid, oid FROM pg_roles
  UNION SELECT m.member, g.roleid FROM membership m JOIN pg_auth_members g ON g.member = m.roleid)
SELECT jsonb_build_object(
  'roles', (SELECT jsonb_object_agg(rolname, jsonb_build_object(
      'login', rolcanlogin AND rolconnlimit <> 0 AND coalesce(rolvaliduntil > now(), true),
      'groups', groups,
      'databases', ARRAY(SELECT datname FROM pg_database d
        WHERE datconnlimit <> 0 AND has_database_privilege(r.oid, d.oid, 'CONNECT'))))
    FROM pg_roles r JOIN (
      SELECT member, array_agg(pg_get_userbyid(roleid)) AS groups FROM membership
      WHERE NOT pg_get_userbyid(roleid) ^@ '{REFUSED_GROUP}' GROUP BY member) m ON member = r.oid),
  'sessions', ARRAY(
    SELECT jsonb_build_array(pid, coalesce(rolname, ''), datname, host(client_addr))
    FROM pg_stat_activity LEFT JOIN pg_roles r ON r.oid = usesysid
    WHERE backend_type IN ('client backend', 'walsender') AND family(client_addr) = 4
      AND datname IS NOT NULL AND usesysid IS NOT NULL AND rolsuper IS NOT TRUE),
  'streaming', EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming'),
  'rules', pg_read_file(current_setting('hba_file')));
"""  # noqa: S608  # a constant


class Session(NamedTuple):
    """A client; ``number`` is its pid on PostgreSQL, and its id on PgBouncer."""

    number: int
    account: str
    database: str
    address: str


class Rights(NamedTuple):
    """What the catalog allows a role. Its ``groups`` include itself and the indirect ones."""

    login: bool = False
    groups: frozenset[str] = frozenset()
    databases: frozenset[str] = frozenset()


@dataclass(frozen=True)
class Snapshot:
    """The roles, the applications' sessions and the access rules of one PostgreSQL."""

    roles: Mapping[str, Rights]
    sessions: Sequence[Session]
    rules: Sequence[Rule]
    streaming: bool = False

    @classmethod
    def parse(cls, output: str) -> Snapshot:
        """Parse the output of :data:`SNAPSHOT`."""
        answer = json.loads(output)
        roles = {
            name: Rights(role["login"], frozenset(role["groups"]), frozenset(role["databases"]))
            for name, role in answer["roles"].items()
        }
        sessions = [Session(*row) for row in answer["sessions"]]
        return cls(roles, sessions, hba_rules.parse(answer["rules"]), answer["streaming"])

    def rights(self, role: str) -> Rights:
        """Return a role's rights; one that does not exist has none."""
        return self.roles.get(role, Rights())


def is_internal(s: Settings, account: str) -> bool:
    """Tell whether an account is the cluster's; a load uses a database that is not declared."""
    own = (s.replicator_user, s.rewind_user, s.pgbouncer_auth_user, s.monitoring_user)
    return account in own or account.startswith("citadelle_load")


def pooler_clients(topology: Topology, node: str) -> list[Session]:
    """Return the applications' clients of a pooler; each one's database is the name of an entry."""
    return [
        Session(int(row["id"]), row["user"], row["database"], row["addr"])
        for row in pgbouncer.show_locally(topology, node, "CLIENTS")
        if row["database"] not in (pgbouncer.CONSOLE, pgbouncer.LOOKUP)
        if row["state"] in CLIENT_STATES and row["addr"] != "unix"
    ]
