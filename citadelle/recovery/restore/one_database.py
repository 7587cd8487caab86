"""Restore one database to a point in time while the others keep serving.

The database is restored in a copy beside the cluster, and loaded from it into the primary under a
staging name. One transaction then swaps the names, and the replaced database is kept, closed to
connections. The copy is removed last, because its volume records the progress.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import TypedDict
from zoneinfo import ZoneInfo

from citadelle.backup import repository
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.needs import DECLARATIONS, LOADER
from citadelle.base.numbers import quantity
from citadelle.base.progress import Steps, console, plain, warn
from citadelle.base.waiting import wait_advancing
from citadelle.clients import engine, locks
from citadelle.clients.patroni import Patroni
from citadelle.clients.postgres import CHECKPOINT_SECONDS, run_sql
from citadelle.databases import copying, declared, extensions, kept_databases, role_settings, state
from citadelle.databases.dump.source import Source
from citadelle.databases.state import DATABASE
from citadelle.deploy import render
from citadelle.model.catalog import Database, Profile
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import identifier, literal, suffixed
from citadelle.model.parsing.variables import READER_SUFFIX
from citadelle.model.topology import Topology
from citadelle.recovery.restore import side_copy
from citadelle.recovery.restore.copies import Copy, Request
from citadelle.recovery.restore.target import Plan
from citadelle.shared.data_paths import REPLAY_FOLDER
from citadelle.shared.dumps import STAGING

# These files hold the OID of the fully loaded staging database, its pg_cron jobs, and the text that
# names the objects that it lacks.
STAGING_OID, JOBS, SKIPPED = (f"{REPLAY_FOLDER}/{name}" for name in ("carried", "cron", "skipped"))
WRITE = 'cat > "$1.new"; sync "$1.new"; mv "$1.new" "$1"'
HAS_CRON = "SELECT true FROM pg_extension WHERE extname = 'pg_cron';"
READ_JOBS = "SELECT coalesce(jsonb_agg(j), '[]') FROM cron.job j;"
WRITE_JOBS = """
INSERT INTO cron.job SELECT * FROM jsonb_populate_recordset(NULL::cron.job, {})
ON CONFLICT DO NOTHING;
SELECT setval('cron.jobid_seq', max(jobid)) FROM cron.job;
"""
# Takes the displayed target time and the logical slots that will be left behind; it may raise.
Confirm = Callable[[str, list[str]], None]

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


class Properties(TypedDict, total=False):
    """The row of PROPERTIES. It has every key, or none if the database does not exist."""

    oid: int
    # This is the connection limit.
    limit: int
    comment: str | None
    # Each of these is a role, a privilege, and whether the role may grant it.
    grants: list[tuple[str | None, str, bool]]
    # Each of these is a role and a text of the form ``name=value``.
    settings: list[tuple[str | None, str]]
    slots: list[str]
    # This counts the prepared transactions.
    prepared: int
    # This tells whether a subscription is enabled.
    follows: bool


def swap_of(cluster: Cluster, name: str) -> Swap:
    """Return the `Swap` of a declared database, on the current primary."""
    leader = Patroni(cluster).require_writable_leader()
    return Swap(cluster.topology, leader, cluster.settings.catalog.database(name))


def run(cluster: Cluster, request: Request, confirm: Confirm, steps: Steps) -> str:
    """Restore ``request.base``, or finish an interrupted run; the caller then drops the copy.

    Return the text that names the objects that could not be replayed, or "".

    Raises:
        CitadelleError: with the cause. Until the swap, the database serves unchanged.
    """
    with ExitStack() as held:
        return _run(cluster, request, confirm, steps, held)


def _run(
    cluster: Cluster, request: Request, confirm: Confirm, steps: Steps, held: ExitStack
) -> str:
    """Restore the database, adding each lock to ``held`` only once it is needed."""
    copy = replace(side_copy.copy_of(cluster), exported=bool(request.export))
    swap = swap_of(cluster, request.base)
    declaration = _declaration(swap)
    oid = int(_read(copy, STAGING_OID) or 0) if copy.request() == request.identity else 0
    if oid != read_properties(swap.ask, request.base).get("oid"):
        _require_restorable(swap)
        slots = swap.current().get("slots", [])

        def agreed(plan: Plan) -> None:
            moment = datetime.fromtimestamp(plan["moment"], UTC)
            confirm(repository.format_time(moment, cluster.settings), slots)

        side_copy.restore(cluster, request, steps, agreed)
        side_copy.require_database(cluster, request, request.base)
        held.enter_context(locks.holding(LOADER, locks.database(request.base), patient=True))
        # Hours may have passed, and the primary may have changed.
        if oid != read_properties(swap_of(cluster, request.base).ask, STAGING).get("oid"):
            oid = _load_staging(copy, request.base, steps)
        held.enter_context(locks.holding(DECLARATIONS, patient=True))
        swap = swap_of(cluster, request.base)
        if (
            _declaration(swap) != declaration
            or read_properties(swap.ask, STAGING).get("oid") != oid
        ):
            raise CitadelleError(
                f"Une autre commande a changé « {request.base} » pendant sa restauration. Rien "
                "n'est remplacé : la même commande reprend."
            )
        with steps.step("Sessions coupées, noms échangés"):
            swap.run(STAGING, read_properties(copy.sql, request.base))
    else:
        held.enter_context(locks.holding(DECLARATIONS))
        then = repository.format_time(
            datetime.fromtimestamp(copy.plan()["moment"], UTC), cluster.settings
        )
        message = (
            f"« {request.base} » est déjà revenue au {then}, par une commande interrompue. "
            "Celle-ci ne fait que la finir : relancez-la ensuite pour une nouvelle restauration."
        )
        warn(message)
    with steps.step("Réglages de databases.yml, lecteurs des réplicas"):
        swap = swap_of(cluster, request.base)
        swap.reconcile(oid)
        restore_cron_jobs(swap, _read(copy, JOBS))
    return _read(copy, SKIPPED)


def _declaration(swap: Swap) -> state.Spec | None:
    return declared.observe(swap.topology, swap.leader).applied.get((DATABASE, swap.database.name))


def _require_restorable(swap: Swap) -> None:
    name, found = swap.database.name, declared.observe(swap.topology, swap.leader)
    if (DATABASE, name) not in found.applied:
        raise CitadelleError(f"« {name} » n'est pas encore en service : d'abord « invoke up ».")


def _load_staging(copy: Copy, name: str, steps: Steps) -> int:
    """Load the database from the copy into `STAGING` on the primary, and return its OID."""
    cluster, s = copy.cluster, copy.cluster.settings
    drop_staging(cluster)
    # pg_cron can only be created in the database that its setting names, so it waits for the swap.
    if copy.sql(HAS_CRON, name).strip():
        _write(copy, JOBS, copy.sql(READ_JOBS, name))
    source = Source(copy.name, name, s.postgres_user, port=s.pg_port)
    with steps.step("Base recopiée dans le cluster, et vérifiée") as report:
        done = copying.copy(
            cluster, source, replace(s.catalog.database(name), name=STAGING), report
        )
    counts = f"{quantity(done.relations, 'relation')}, {quantity(done.rows, 'ligne')}."
    console.print(plain(" ".join((counts, *done.notes))))
    console.print(plain(done.verdict), soft_wrap=True)
    _write(copy, SKIPPED, done.skipped)
    oid = int(read_properties(swap_of(cluster, name).ask, STAGING)["oid"])
    _write(copy, STAGING_OID, str(oid))
    return oid


def restore_cron_jobs(swap: Swap, jobs: str) -> None:
    """Recreate the pg_cron jobs that the restored database had."""
    if not json.loads(jobs or "[]"):
        return
    name = swap.database.name
    if "pg_cron" in extensions.installed(swap.topology, swap.leader, name):
        swap.ask(WRITE_JOBS.format(literal(jobs)), name)
    else:
        warn("pg_cron n'y est plus déclarée : ses tâches ne reviennent pas.")


def revert(cluster: Cluster, kept: str, confirm: Callable[[str, list[str]], None]) -> Swap:
    """Swap a kept database back in, keeping the current one; ``confirm`` gets the live name.

    Raises:
        CitadelleError: if ``kept`` is not a kept state of a declared database.
    """
    name = next((name for name in cluster.settings.databases if is_kept(kept, name)), "")
    if not name:
        raise CitadelleError(
            f"« {kept} » n'est pas l'état gardé d'une base : voir « invoke doctor »."
        )
    swap = swap_of(cluster, name)
    if not (then := read_properties(swap.ask, kept)):
        # An earlier run of this command may have been interrupted after its swap.
        if current := read_properties(swap.ask, name):
            swap.reconcile(current["oid"])
        left = ", ".join(swap.kept()) or "aucun"
        raise CitadelleError(f"« {kept} » n'existe pas, ou sert déjà. États gardés : {left}.")
    confirm(name, swap.current().get("slots", []))
    with locks.holding(locks.database(name)):
        swap.run(kept, then | {"limit": -1})
        swap.reconcile(then["oid"])
    return swap


def drop_staging(cluster: Cluster) -> None:
    """Drop the staging database of an unfinished restore, if there is a primary."""
    if leader := Patroni(cluster).leader():
        sql = f"DROP DATABASE IF EXISTS {STAGING} WITH (FORCE);"
        run_sql(cluster.topology, leader, sql, seconds=CHECKPOINT_SECONDS)


def _read(copy: Copy, file: str) -> str:
    return copy.run("sh", "-c", f"[ ! -e {file} ] || cat {file}").strip()


def _write(copy: Copy, file: str, text: str) -> None:
    engine.execute(copy.name, "sh", "-euc", WRITE, "sh", file, stdin=text.encode())


def read_properties(ask: Callable[[str], str], name: str) -> Properties:
    """Return a database's cluster-level properties, or an empty dict if it does not exist."""
    row = ask(PROPERTIES.format(literal(name))).strip()
    properties: Properties = json.loads(row or "{}")
    return properties


def is_kept(name: str, of: str) -> bool:
    """Tell whether ``name`` is a kept former state of the database ``of``."""
    suffix = KEPT_SUFFIX.search(name)
    return suffix is not None and name == suffixed(of, suffix[0])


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
        name = self.database.name
        properties = read_properties(self.ask, name)
        if properties.get("prepared"):
            raise CitadelleError(
                f"« {name} » a des transactions préparées (pg_prepared_xacts) : terminez-les, par "
                "COMMIT PREPARED ou ROLLBACK PREPARED, puis relancez."
            )
        if properties.get("follows"):
            raise CitadelleError(
                f"« {name} » suit un autre serveur : terminez d'abord « invoke db.import »."
            )
        return properties

    def kept(self) -> dict[str, int]:
        """Return the OID of each kept former state by name, oldest first."""
        found = json.loads(self.ask(NAMES))
        return {name: found[name] for name in sorted(found) if is_kept(name, self.database.name)}

    def run(self, other: str, then: Properties, *, discard: bool = False) -> None:
        """Rename ``other`` to the live name, with the current privileges or else those of ``then``.

        With ``discard``, the replaced database is recorded as one that the caller will drop.

        Raises:
            CitadelleError: with PostgreSQL's reason; the database then serves as before.
        """
        current, name = self.current(), self.database.name
        # A half-dropped database may already have lost its privileges.
        accesses = current if current and current["limit"] >= -1 else then
        found = declared.observe(self.topology, self.leader)
        # A restore of the cluster has recorded the read-only account of a database that it removed.
        if reader := found.applied.get((DATABASE, name), {}).get("reader"):
            accesses["grants"].append((reader, "CONNECT", False))
        self.prepare(other, accesses, found)
        sql = f"SET application_name = '{SESSION_NAME}'; BEGIN;\n"
        if current:
            now = datetime.now(ZoneInfo(self.topology.settings.time_zone))
            aside = suffixed(name, f"_avant_{now:%Y%m%d_%H%M%S}")
            kept = identifier(aside)
            sql += kept_databases.record_sql(current["oid"], aside, name, discard=discard)
            sql += f"ALTER DATABASE {identifier(name)} RENAME TO {kept};\n"
            # ALLOW_CONNECTIONS is not used: pg_upgrade refuses a database that it cannot open.
            if accesses is current:
                sql += f"ALTER DATABASE {kept} CONNECTION LIMIT 0;\n"
        sql += f"ALTER DATABASE {identifier(other)} RENAME TO {identifier(name)};\n"
        self._rename(sql + "".join(self._access_sql(accesses, found)) + "COMMIT;")

    def prepare(self, other: str, accesses: Properties, observed: state.State) -> set[str]:
        """Apply the audited tables and profiles before clients connect; return the roles served."""
        settings, database = self.topology.settings, self.database
        there = Database(other, database.owner, audited=database.audited)
        sql = render.template("postgresql/base.sql.j2", s=settings, d=there, settings="")
        roles = {
            database.group_role(profile): profile for profile in state.profiles(settings, database)
        }
        if any(grant[0] == suffixed(database.owner, READER_SUFFIX) for grant in accesses["grants"]):
            roles[suffixed(database.owner, READER_SUFFIX)] = Profile.READ
        served = roles.keys() & observed.roles.keys()
        for role in served:
            sql += declared.profile_grants_sql(database.owner, role, roles[role])
        self.ask(sql, other)
        return served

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
            if role is not None and role in found.roles:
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
                target = f"ROLE {identifier(role) if role else 'ALL'} IN DATABASE {name}"
                value = self.topology.settings.catalog.as_declared(key, value)
                yield role_settings.alter_sql(target, key, value)

    def _rename(self, sql: str) -> None:
        """Run the rename transaction while terminating the sessions that it waits for."""
        with ThreadPoolExecutor(1) as pool:
            for left in reversed(range(TRIES)):
                renaming = pool.submit(self.ask, sql)
                while not renaming.done():
                    with ignoring(CitadelleError):  # only the transaction's result matters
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
        if not kept:
            return
        for node in self.topology.pg:
            if node == self.leader:
                continue
            try:
                run_sql(self.topology, node, NAMES)
            except CitadelleError:
                text = f"{node} ne répond pas : une session restée là lirait l'état d'avant."
                warn(text)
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
