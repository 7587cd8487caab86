"""End the open sessions whose access was withdrawn, on every PostgreSQL and PgBouncer.

Both only check a client when it logs in. Here, each open session is judged again by the primary's
catalog and by the rules that its node has, so the next run finishes an interrupted one.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from ipaddress import IPv4Address

from citadelle.apply.state import hba_rules, sessions
from citadelle.apply.state.hba_rules import Rule
from citadelle.apply.state.sessions import Session, Snapshot
from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, pgbouncer
from citadelle.clients.postgres import run_sql
from citadelle.model.catalog import GROUP_PROFILES
from citadelle.model.parsing.quoting import literal
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology
from citadelle.shared.pooler import SOCKET_DIRECTORY

SECONDS = 60
ADVICE = (
    "Un commit attend son réplica, ou ce nœud n'a pas encore rejoué le retrait : « invoke status » "
    "dit pourquoi, et « invoke up » finit de fermer ces sessions."
)
POOLER_RULES = "/etc/citadelle/pgbouncer_hba.conf"
PROFILE_SUFFIXES = tuple(f":{profile}" for profile in GROUP_PROFILES)
REVOKED = r"""
SELECT 'SELECT jsonb_agg(ARRAY[member, role]) FROM citadelle.revoked'
WHERE to_regclass('citadelle.revoked') IS NOT NULL \gexec
"""
FORGET_REVOKED = "DELETE FROM citadelle.revoked WHERE (member, role) = ({}, {});\n"
# Ending a commit that waits for the synchronous standby would show rows that the standby lacks.
# A busy session is nearly always in one, so the server itself watches for a gap, for five seconds.
TERMINATE = """
DO $$ BEGIN
  FOR attempt IN 1..500 LOOP
    PERFORM pg_stat_clear_snapshot();
    PERFORM pg_terminate_backend(pid) FROM pg_stat_activity
    WHERE pid IN ({pids}) AND wait_event IS DISTINCT FROM 'SyncRep';
    EXIT WHEN NOT EXISTS (SELECT FROM pg_stat_activity WHERE pid IN ({pids}));
    PERFORM pg_sleep(0.01);
  END LOOP;
END $$;
SELECT count(*) FROM pg_stat_activity WHERE pid IN ({pids});
"""


@dataclass(frozen=True)
class Judge:
    """Decides which sessions end. ``revoked`` holds pairs of a member and the role that it lost."""

    settings: Settings
    primary: Snapshot
    revoked: Collection[tuple[str, str]] = ()

    def refused(self, node: Snapshot) -> Iterator[Session]:
        """Yield the sessions of a PostgreSQL that must end."""
        for session in node.sessions:
            if sessions.is_internal(self.settings, session.account):
                continue
            if not self._admits(node.rules, session) or self._may_act_as_lost_role(session):
                yield session

    def refused_clients(
        self,
        clients: Sequence[Session],
        rules: Sequence[Rule],
        entries: Mapping[str, str],
        addresses: Collection[str],
    ) -> Iterator[Session]:
        """Yield the clients that their pooler, or PostgreSQL behind it, would now refuse.

        ``entries`` gives the database of each entry. PostgreSQL sees a pooler at ``addresses``.
        """
        for client in clients:
            if sessions.is_internal(self.settings, client.account):
                continue
            database = entries.get(client.database, "")
            relayed = [client._replace(database=database, address=one) for one in addresses]
            reaches_database = any(self._admits(self.primary.rules, one) for one in relayed)
            if not (reaches_database and self._passes(rules, client)):
                yield client

    def is_late(self, node: Snapshot) -> bool:
        """Tell whether a replica would still give an account something that it has lost."""
        for name, there in node.roles.items():
            if not there.login or sessions.is_internal(self.settings, name):
                continue
            now = self.primary.rights(name)
            # A replica has the databases that the primary has just dropped or renamed.
            lost_databases = (there.databases - now.databases) & self.settings.databases.keys()
            if not now.login or lost_databases or there.groups - now.groups:
                return True
        return False

    def _admits(self, rules: Sequence[Rule], session: Session) -> bool:
        rights = self.primary.rights(session.account)
        return (
            rights.login and session.database in rights.databases and self._passes(rules, session)
        )

    def _passes(self, rules: Sequence[Rule], session: Session) -> bool:
        groups = self.primary.rights(session.account).groups
        address = IPv4Address(session.address)
        return hba_rules.admits(rules, session.account, groups, session.database, address)

    def _may_act_as_lost_role(self, session: Session) -> bool:
        """Tell whether a session may have done SET ROLE, which outlives the membership."""
        groups = self.primary.rights(session.account).groups
        for member, role in self.revoked:
            if member not in groups or role in groups:
                continue
            # The role of a profile has no privilege outside its database.
            is_profile = role.endswith(PROFILE_SUFFIXES)
            if not is_profile or session.database in self.primary.rights(role).databases:
                return True
        return False


def end(topology: Topology, leader: str) -> None:
    """End the sessions that could no longer be opened, or that may keep a lost role's rights.

    Raises:
        CitadelleError: if one is left, or if a replica would still let it come back.
    """
    output, _, rows = run_sql(topology, leader, sessions.SNAPSHOT + REVOKED).partition("\n")
    revoked = [(member, role) for member, role in json.loads(rows.strip() or "[]")]
    judge = Judge(topology.settings, Snapshot.parse(output), revoked)
    with ThreadPoolExecutor() as pool:
        poolers = topology.present(topology.pgbouncer)
        servers = topology.present(topology.pg)
        tasks = [pool.submit(_on_pooler, topology, node, judge) for node in poolers]
        tasks += [pool.submit(_on_server, topology, node, judge) for node in servers]
    for task in tasks:
        task.result()
    forget = [FORGET_REVOKED.format(literal(member), literal(role)) for member, role in revoked]
    if forget:
        run_sql(topology, leader, "".join(forget))


def _on_server(topology: Topology, node: str, judge: Judge) -> None:
    def remaining() -> str | None:
        try:
            snapshot = Snapshot.parse(run_sql(topology, node, sessions.SNAPSHOT))
        except CitadelleError:
            if _answers(topology, node, "/run/postgresql", topology.settings.pg_port):
                raise
            return None
        pids = ", ".join(str(session.number) for session in judge.refused(snapshot))
        if pids and int(run_sql(topology, node, TERMINATE.format(pids=pids))):
            return "des sessions restent ouvertes"
        # Waiting cannot help a replica that does not stream, and `up` may be what repairs it.
        if snapshot.streaming and judge.is_late(snapshot):
            return "il admet encore ces comptes"
        return None

    wait_until(remaining, f"Fin des accès retirés sur {node}", SECONDS, ADVICE)


def _on_pooler(topology: Topology, node: str, judge: Judge) -> None:
    try:
        clients = sessions.pooler_clients(topology, node)
    except CitadelleError:
        if _answers(topology, node, SOCKET_DIRECTORY, topology.settings.pgbouncer_port):
            raise
        return
    if not clients:
        return
    rules = hba_rules.parse(engine.execute(topology.container(node), "cat", POOLER_RULES))
    served = pgbouncer.show_locally(topology, node, "DATABASES")
    entries = {row["name"]: row["database"] for row in served}
    addresses = [*topology.balancer_addresses(), *topology.tunnelled_addresses()]
    refused = judge.refused_clients(clients, rules, entries, [*map(str, addresses)])
    pgbouncer.kill_clients(topology, node, [client.number for client in refused])


def _answers(topology: Topology, node: str, directory: str, port: int) -> bool:
    """Tell whether a server accepts clients; one that is stopped or starting has no session."""
    argv = ("pg_isready", f"--host={directory}", f"--port={port}")
    try:
        engine.execute(topology.container(node), *argv)
    except CitadelleError:
        return False
    return True
