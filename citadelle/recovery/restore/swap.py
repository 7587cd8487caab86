"""Give one database the name of another in one transaction, and keep the replaced one closed."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Any
from zoneinfo import ZoneInfo

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import console, plain, wait_advancing
from citadelle.clients.postgres import CHECKPOINT_SECONDS, run_sql
from citadelle.databases import declared, state
from citadelle.deploy import render
from citadelle.model.catalog import Database, Profile
from citadelle.model.parsing.quoting import LISTS, identifier, literal, parse_list, suffixed
from citadelle.model.parsing.variables import READER_SUFFIX
from citadelle.model.topology import Topology

KEPT_SUFFIX = re.compile(r"_avant_\d{8}_\d{6}$")
# pg_dump omits these properties because they belong to the cluster rather than to the database:
# privileges, settings, slots. A null role means every role.
PROPERTIES = """
SELECT jsonb_build_object('oid', d.oid::int8, 'limit', datconnlimit,
  'comment', shobj_description(d.oid, 'pg_database'),
  'grants', ARRAY(SELECT jsonb_build_array(rolname, privilege_type, is_grantable)
    FROM aclexplode(datacl) LEFT JOIN pg_roles r ON r.oid = grantee),
  'settings', ARRAY(SELECT jsonb_build_array(rolname, unnest(setconfig)) FROM pg_db_role_setting
    LEFT JOIN pg_roles r ON r.oid = setrole WHERE setdatabase = d.oid),
  'slots', ARRAY(SELECT slot_name FROM pg_replication_slots WHERE datoid = d.oid AND NOT temporary),
  'prepared', (SELECT count(*) FROM pg_prepared_xacts WHERE database = datname),
  'follows', EXISTS (SELECT FROM pg_subscription WHERE subdbid = d.oid AND subenabled))
FROM pg_database d WHERE datname = {};
"""
Properties = dict[str, Any]
SESSION_NAME = "citadelle swap"
# RENAME blocks new sessions, then waits five seconds for the others to end. The database thus never
# has to be closed first, and an interrupted command leaves nothing to reopen.
TERMINATE_BLOCKERS = f"""
SELECT count(pg_terminate_backend(a.pid)) FROM pg_stat_activity a
JOIN pg_locks l ON (l.classid, l.objid) = ('pg_database'::regclass, a.datid)
JOIN pg_stat_activity renamer ON renamer.pid = l.pid AND renamer.application_name = '{SESSION_NAME}'
WHERE l.mode = 'AccessExclusiveLock' AND l.granted AND renamer.usename = current_user;
"""  # noqa: S608  # built from constants
TRIES, POLL_SECONDS = 3, 0.2
# A standby whose replay does not advance for this long is considered stuck.
STALLED_SECONDS = 60
NAMES = "SELECT jsonb_object_agg(datname, oid::int8) FROM pg_database;"
TERMINATE_SESSIONS = (
    "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE datid = {};"
)


def read_properties(ask: Callable[[str], str], name: str) -> Properties:
    """Return a database's cluster-level properties, or an empty dict if it does not exist."""
    return dict(json.loads(ask(PROPERTIES.format(literal(name))).strip() or "{}"))


def is_kept(name: str, of: str) -> bool:
    """Tell whether ``name`` is a kept former state of the database ``of``."""
    return bool((end := KEPT_SUFFIX.search(name)) and name == suffixed(of, end[0]))


@dataclass(frozen=True)
class Swap:
    """The replacement of one declared database by another; ``leader`` is the primary."""

    topology: Topology
    leader: str
    database: Database

    def ask(self, sql: str, database: str = "postgres") -> str:
        """Run SQL on the primary, as the superuser."""
        seconds = CHECKPOINT_SECONDS
        return run_sql(self.topology, self.leader, sql, database=database, seconds=seconds)

    def current(self) -> Properties:
        """Return the live database's properties; raise CitadelleError if it cannot be renamed."""
        found, name = read_properties(self.ask, self.database.name), self.database.name
        if found.get("prepared"):
            raise CitadelleError(
                f"« {name} » a des transactions préparées (pg_prepared_xacts) : terminez-les, par "
                "COMMIT PREPARED ou ROLLBACK PREPARED, puis relancez."
            )
        if found.get("follows"):
            raise CitadelleError(
                f"« {name} » suit un autre serveur : terminez d'abord « invoke db.import »."
            )
        return found

    def kept(self) -> dict[str, int]:
        """Return the OID of each kept former state by name, oldest first."""
        found = json.loads(self.ask(NAMES))
        return {name: found[name] for name in sorted(found) if is_kept(name, self.database.name)}

    def run(self, other: str, then: Properties) -> None:
        """Rename ``other`` to the live name, with the current privileges or else those of ``then``.

        Raises:
            CitadelleError: with PostgreSQL's reason; the database then serves as before.
        """
        current, name = self.current(), self.database.name
        # A half-dropped database may already have lost its privileges.
        accesses = current if current and current["limit"] >= -1 else then
        found = declared.observe(self.topology, self.leader)
        self._prepare(other, accesses, found)
        sql = f"SET application_name = '{SESSION_NAME}'; BEGIN;\n"
        if current:
            now = datetime.now(ZoneInfo(self.topology.settings.time_zone))
            kept = identifier(suffixed(name, f"_avant_{now:%Y%m%d_%H%M%S}"))
            sql += f"ALTER DATABASE {identifier(name)} RENAME TO {kept};\n"
            # ALLOW_CONNECTIONS is not used: pg_upgrade refuses a database that it cannot open.
            sql += f"ALTER DATABASE {kept} CONNECTION LIMIT 0;\n" if accesses is current else ""
        sql += f"ALTER DATABASE {identifier(other)} RENAME TO {identifier(name)};\n"
        self._rename(sql + "".join(self._access_sql(accesses, found)) + "COMMIT;")

    def _prepare(self, other: str, accesses: Properties, found: state.State) -> None:
        """Apply the current audited tables and role profiles before any client can connect."""
        s, one = self.topology.settings, self.database
        there = Database(other, one.owner, audited=one.audited)
        sql = render.template("postgresql/base.sql.j2", s=s, d=there, settings="")
        roles = {one.group_role(profile): profile for profile in state.profiles(s, one)}
        if any(grant[0] == suffixed(one.owner, READER_SUFFIX) for grant in accesses["grants"]):
            roles[suffixed(one.owner, READER_SUFFIX)] = Profile.READ
        for role in roles.keys() & found.roles.keys():
            sql += declared.profile_grants_sql(one.owner, role, roles[role])
        self.ask(sql, other)

    def _access_sql(self, wanted: Properties, found: state.State) -> Iterator[str]:
        """Yield the SQL that sets these privileges and settings, for the roles that exist."""
        name = identifier(self.database.name)
        yield (
            "SELECT format('REVOKE ALL ON DATABASE %I FROM %s CASCADE', datname, grantee::regrole) "  # noqa: S608  # literals
            f"FROM pg_database, aclexplode(datacl) WHERE datname = {literal(self.database.name)} "
            "AND grantee NOT IN (0, datdba) GROUP BY 1 \\gexec\n"
            "SELECT format('ALTER ROLE %s IN DATABASE %I RESET ALL', CASE setrole WHEN 0 "
            "THEN 'ALL' ELSE setrole::regrole::text END, datname) "
            "FROM pg_db_role_setting JOIN pg_database d "
            f"ON d.oid = setdatabase WHERE datname = {literal(self.database.name)} \\gexec\n"
            f"ALTER DATABASE {name} CONNECTION LIMIT {max(wanted['limit'], -1)};\n"
            f"COMMENT ON DATABASE {name} IS {literal(wanted['comment'] or '')};\n"
        )
        for role, right, grantable in wanted["grants"]:
            if role in found.roles:
                option = " WITH GRANT OPTION" if grantable else ""
                yield f"GRANT {right} ON DATABASE {name} TO {identifier(role)}{option};\n"
        # Include the roles that were declared after the database was dropped.
        acting = [
            (role, f"role={owner}")
            for (_, role), spec in found.applied.items()
            for base, owner in spec.get("acts_as", ())
            if base == self.database.name
        ]
        for role, setting in (*wanted["settings"], *acting):
            key, _, value = setting.partition("=")
            if role is None or role in found.roles:
                values = ", ".join(map(literal, parse_list(value) if key in LISTS else [value]))
                grantee = identifier(role) if role else "ALL"
                yield f"ALTER ROLE {grantee} IN DATABASE {name} SET {identifier(key)} = {values};\n"

    def _rename(self, sql: str) -> None:
        """Run the rename transaction while terminating the sessions that it waits for."""
        with ThreadPoolExecutor(1) as pool:
            for left in reversed(range(TRIES)):
                renaming = pool.submit(self.ask, sql)
                while not renaming.done():
                    with suppress(CitadelleError):  # only the transaction's result matters
                        self.ask(TERMINATE_BLOCKERS)
                    wait([renaming], POLL_SECONDS)
                if not (left and "other session" in str(renaming.exception())):
                    renaming.result()
                    return

    def reconcile(self, oid: int) -> None:
        """After the swap, apply databases.yml and end the standby sessions on kept databases."""
        if read_properties(self.ask, self.database.name).get("oid") != oid:
            raise CitadelleError(f"« {self.database.name} » n'a pas été remplacée : relancez.")
        declared.reapply(self.topology, self.leader, self.database)
        kept = self.kept().values()
        for node in (node for node in self.topology.pg if kept and node != self.leader):
            try:
                run_sql(self.topology, node, NAMES)
            except CitadelleError:
                text = f"{node} ne répond pas : une session restée là lirait l'état d'avant."
                console.print(f"[yellow]⚠[/] {plain(text)}")
                continue
            self._wait_replayed(node, oid)
            run_sql(self.topology, node, "".join(map(TERMINATE_SESSIONS.format, kept)))

    def _wait_replayed(self, node: str, oid: int) -> None:
        """Wait until a standby has replayed the rename, which by itself ends no session there."""

        def missing() -> str | None:
            text = run_sql(self.topology, node, f"SELECT pg_last_wal_replay_lsn(); {NAMES}")
            position, _, names = text.partition("\n")
            return None if json.loads(names).get(self.database.name) == oid else f"à {position}"

        advice = "Ses lecteurs voient encore l'état d'avant : « invoke status », puis relancez."
        wait_advancing(missing, f"Échange rejoué par {node}", STALLED_SECONDS, advice)
