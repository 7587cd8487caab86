"""Run a dump as an unprivileged role, in a confined container.

A dump is untrusted code, and so are the defaults, checks and index expressions that its rows
trigger. The role logs in directly, so that no RESET leads back to the superuser, and its client
(player.py) only speaks SQL. Only one load runs at a time: callers hold the loader's lock.
"""

from __future__ import annotations

import json
import re
import secrets
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import IO, NotRequired, TypedDict, final
from urllib.parse import quote, urlencode

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, streams
from citadelle.clients.oneoff import namespace
from citadelle.clients.oneoff.confined import Confined, Mount
from citadelle.clients.postgres import CHECKPOINT_SECONDS, run_sql
from citadelle.databases import accounts, role_settings
from citadelle.databases.dump import obstacles, player, recognise
from citadelle.databases.dump.dump_text import Rows
from citadelle.databases.dump.obstacles import Failure
from citadelle.databases.dump.rewrite import Roles, Step
from citadelle.databases.dump.statement import Statement
from citadelle.model.catalog.secret_settings import SecretSetting
from citadelle.model.parsing.quoting import identifier, literal
from citadelle.model.topology import Topology
from citadelle.shared.dumps import DUMP_ROLE_COMMENT, LOADER, REPLACED

# This group lets owners create objects, as OWNER TO requires; the dump's own grants come last.
CREATORS = "citadelle_load_owners"
# TimescaleDB keeps the partitions of its tables in this schema, which is the superuser's.
CHUNKS = "_timescaledb_internal"
NOBODY = 65534
UNLIMITED = {
    "statement_timeout": 0,
    "lock_timeout": 0,
    "transaction_timeout": 0,
    "idle_session_timeout": 0,
    "idle_in_transaction_session_timeout": 0,
    "temp_file_limit": -1,
    "log_min_duration_statement": -1,
    "default_transaction_read_only": 0,
    "client_min_messages": "warning",  # player.py reads the warnings
    "lc_messages": "'C'",  # obstacles.py reads them
    "synchronous_commit": "off",  # or each statement would wait for the disks and for a standby
}
# This last write waits for them, and so makes all the earlier ones durable.
DURABLE = (
    b"SET ROLE NONE; SET synchronous_commit = on; ALTER ROLE SESSION_USER RESET synchronous_commit;"
)
# Selects what DROP OWNED would remove with the loader role, although a script has created it.
ATTACHED = f"""
SELECT pg_describe_object(classid, objid, 0) FROM pg_shdepend JOIN pg_database d ON d.oid = dbid
WHERE datname = current_database() AND refobjid = '{LOADER}'::regrole
  AND classid IN ('pg_policy'::regclass, 'pg_default_acl'::regclass, 'pg_user_mapping'::regclass);
"""  # noqa: S608  # ours
# Lets a copy fill the extensions' tables in the owner's schemas, which it could replace anyway.
EXTENSION_TABLES = rf"""
SELECT format('GRANT %s ON %s TO {CREATORS}', CASE relkind WHEN 'S' THEN 'UPDATE' ELSE 'INSERT' END,
  c.oid::regclass)
FROM pg_extension JOIN pg_class c ON c.oid = ANY (extconfig)
JOIN pg_namespace n ON n.oid = relnamespace WHERE pg_get_userbyid(nspowner) = {{}} \gexec
"""  # noqa: S608  # ours
# One of these among its options would make the loader's login fail.
RESERVED_SETTINGS = "SELECT lower(name) FROM pg_settings WHERE context <> 'user';"
TERMINATE_SESSIONS = f"""
SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = '{LOADER}';
"""  # noqa: S608  # ours
CLEANUP = f"""
DROP DATABASE IF EXISTS {LOADER} WITH (FORCE);
DROP DATABASE IF EXISTS {REPLACED} WITH (FORCE);
{TERMINATE_SESSIONS}
DROP ROLE IF EXISTS {LOADER}, {CREATORS};
SELECT format('DROP ROLE %I', rolname) FROM pg_roles r
WHERE shobj_description(oid, 'pg_authid') = '{DUMP_ROLE_COMMENT}' AND NOT rolcanlogin
AND rolname <> ALL (ARRAY[{{}}]::name[])
AND NOT EXISTS (SELECT FROM pg_shdepend WHERE refobjid = r.oid) \\gexec
"""  # noqa: S608  # ours


def clear(topology: Topology, leader: str) -> None:
    """Remove the leftovers of a load, even a killed one, and the unused roles created for dumps."""
    declared = ", ".join(literal(role.name) for role in topology.settings.catalog.roles)
    run_sql(topology, leader, CLEANUP.format(declared), seconds=CHECKPOINT_SECONDS)


def confined(topology: Topology, leader: str, network: str = "none", *mounts: Mount) -> Confined:
    """Return a container of the primary's image, on its machine, without access to its files."""
    node = topology.container(leader)
    image = engine.containers.get(node).image_id
    # Logging is off, because Docker would keep a copy of all the data that passes through.
    return Confined(image, network, NOBODY, mounts=mounts, logged=False, init=True)


def create_roles(topology: Topology, leader: str, roles: Roles) -> None:
    """Create the roles that a dump needs, without LOGIN."""
    sql = "".join(
        f"CREATE ROLE {name}; COMMENT ON ROLE {name} IS '{DUMP_ROLE_COMMENT}';\n"
        for name in map(identifier, sorted(roles.new))
    )
    run_sql(topology, leader, f"BEGIN;\n{sql}COMMIT;")


@final
class _Ended(TypedDict):
    """The player's last line: the rows that it copied, and whether a transaction is still open."""

    rows: int
    open: bool


@final
class _Unvalidated(TypedDict):
    """The player's line for a constraint that it added NOT VALID, with the statement's number."""

    unvalidated: int


@final
class _Failed(TypedDict):
    """The player's line for a statement that failed. Its texts are bytes, written as Latin-1."""

    number: int
    line: int
    stopped: bool
    # The beginning of the statement.
    head: str
    kind: str
    code: str
    message: str
    # Only PostgreSQL's own errors have these.
    detail: NotRequired[str]
    context: NotRequired[str]


@dataclass
class Run:
    """One session of the loader in the temporary database.

    With ``skip``, it goes on after rows that fail, and adds a violated constraint as NOT VALID.
    A ``trial`` has no rows, and always goes on. ``handwritten`` is the line from which COPY rows
    are not counted, since they may be CSV or meet a trigger. The session starts with ``settings``.
    With ``all_rows``, rows are never skipped. The other fields are the results.
    """

    roles: Roles
    skip: bool = False
    handwritten: int = 0
    trial: bool = False
    settings: Mapping[str, str] = field(default_factory=dict)
    all_rows: bool = False
    rows: int = 0
    failures: list[Failure] = field(default_factory=list)
    _refused: list[Failure] = field(default_factory=list)
    _remarks: list[str] = field(default_factory=list)
    _codec: str = "utf-8"

    def play(self, topology: Topology, leader: str, steps: Iterable[Step | Rows]) -> None:
        """Send the steps, up to their end or to a failure that stops the run."""
        password = _create_loader(topology, leader, self)
        # No CA file is mounted: SCRAM with channel binding authenticates the server.
        parameters = {
            "sslmode": "require",
            "channel_binding": "require",
            "client_encoding": "UTF8",
            "options": _secret_options(topology, leader, self.settings),
        }
        server = f"{LOADER}:{password}@127.0.0.1:{topology.settings.pg_port}"
        dsn = f"postgresql://{server}/{LOADER}?{urlencode(parameters, quote_via=quote)}\n"

        def feed(pipe: IO[bytes]) -> None:
            pipe.write(dsn.encode())
            pipe.writelines(self._frames(steps))

        container = confined(topology, leader, f"container:{namespace.owner(topology, leader)}")
        program = Path(player.__file__).read_text(encoding="utf-8")
        argv, ended = container.stream_command("python3", "-c", program), False
        try:
            with streams.pipe_through("Le chargement", argv, feed) as lines:
                for line in lines:
                    ended = self._hear(json.loads(line))
        except CitadelleError as error:
            hint = (
                "\n« invoke up » ouvre l'entrée à ce rôle." if "pg_hba.conf" in str(error) else ""
            )
            raise CitadelleError(f"{error}{hint}") from None
        if not ended:
            raise CitadelleError("Le chargement s'est arrêté avant la fin du dump.")
        self.failures = sorted((*self.failures, *self._refused), key=lambda one: one.number)
        if not any(one.stopped for one in self.failures):
            release(topology, leader, self.roles)

    def _hear(self, said: _Ended | _Unvalidated | _Failed) -> bool:
        """Record a line of the player's output, and tell whether it is the last one."""
        if "rows" in said:
            if said["open"] and not self.trial:  # a trial may end before the file does
                raise CitadelleError("Ce fichier finit sans COMMIT : rien n'est chargé.")
            self.rows = said["rows"]
            return True
        if "unvalidated" in said:
            self.failures[-1].unvalidated = True
            return False
        failure = Failure(
            number=said["number"],
            line=said["line"],
            label=obstacles.label(self._decoded(said["head"])),
            code=said["code"],
            message=self._decoded(said["message"]),
            detail=self._decoded(said.get("detail", "")),
            context=self._decoded(said.get("context", "")),
            stopped=said["stopped"],
            kind=said["kind"],
        )
        if failure.kind == obstacles.REMARK:
            # The frame of a remark carries its rank in place of a line.
            failure.label = self._remarks[failure.line]
            failure.line = 0
        if not (self.failures and self.failures[-1].absorb(failure)):
            self.failures.append(failure)
        return failure.stopped

    def _decoded(self, text: str) -> str:
        """Read a text of the player in the dump's encoding."""
        return text.encode("latin1").decode(self._codec, "replace")

    def _frames(self, steps: Iterable[Step | Rows]) -> Iterator[bytes]:
        rows = line = 0
        for step in steps:
            if isinstance(step, Step):
                line = step.statement.line
                yield from self._statement(step)
                continue
            yield player.frame(player.ROWS, step.data)
            rows += step.lines
            if step.last:
                expected = -1 if 0 < self.handwritten <= line else rows
                yield player.frame(player.END_OF_ROWS, number=expected)
                rows = 0
        if not self.trial:
            yield player.frame(player.STOP, b"RESET ALL; RESET ROLE;")
            yield player.frame(player.GO_ON, b"ANALYZE;", word="vacuum")
            yield player.frame(player.STOP, DURABLE)
        yield player.frame(player.END)

    def _statement(self, step: Step) -> Iterator[bytes]:
        one = step.statement
        if step.refusal:
            label = obstacles.label(one.text)
            self._refused.append(Failure(step.number, one.line, label, step.refusal, kind=one.kind))
            return
        self._codec = one.codec
        if step.remark:
            self._remarks.append(step.remark)
            yield player.frame(player.GO_ON, one.data, 0, len(self._remarks) - 1, obstacles.REMARK)
            return
        word = obstacles.kind_of(one)
        yield player.frame(self._on_failure(one), one.data, step.number, one.line, word)
        if self.skip and recognise.added_constraint(one):
            yield player.frame(player.FALLBACK, one.data[:-1] + b" NOT VALID;", step.number)

    def _on_failure(self, one: Statement) -> bytes:
        if one.kind == "insert" or one.takes_rows:
            skipped = (self.skip or self.trial) and not self.all_rows
            return player.GO_ON_IF_INVALID if skipped else player.STOP
        # Every statement of a transaction depends on these, so their failure is never skipped.
        if one.kind in ("transaction", "large_object") or one.setting[0].startswith("transaction"):
            return player.STOP
        # Under a savepoint, a value added to a new enum could not be used before the commit.
        hidden = one.kind == "do" and any(
            word in one.text.lower() for word in ("enum", "add value")
        )
        return player.NO_SAVEPOINT if hidden or one.kind.endswith("_enum") else player.GO_ON


def _secret_options(topology: Topology, leader: str, settings: Mapping[str, str]) -> str:
    """Return the secret settings as options of the connection, since anybody reads a role's."""
    found = {
        name: value.value
        for name, value in role_settings.portable(settings).items()
        if isinstance(value, SecretSetting)
    }
    reserved = run_sql(topology, leader, RESERVED_SETTINGS).split() if found else []
    words = [f"-c{name}={value}" for name, value in found.items() if name not in reserved]
    return " ".join(re.sub(r"[\s\\]", r"\\\g<0>", word) for word in words)


def _create_loader(topology: Topology, leader: str, run: Run) -> str:
    """Create the loader role and return its password, which expires after ten minutes.

    Its sessions act as the owner, so that what they create without naming a role is the owner's.
    An owner that stays ``apart`` could not give objects to the kept roles: the loader then does.
    """
    roles = run.roles
    settings = {
        name: value for name, value in run.settings.items() if not isinstance(value, SecretSetting)
    }
    password = secrets.token_hex(32)
    owner = identifier(roles.owner)
    kept = ", ".join(map(identifier, sorted(roles.kept)))
    owners = f"{owner}, {kept}" if kept else owner
    own = UNLIMITED if kept and roles.apart else UNLIMITED | {"role": literal(roles.owner)}
    sql = role_settings.apply_sql(LOADER, None, settings)
    sql += "".join(f"ALTER ROLE {LOADER} SET {name} = {value};\n" for name, value in own.items())
    if run.all_rows:
        sql += EXTENSION_TABLES.format(literal(roles.owner))
    if kept:
        sql += f"ALTER DEFAULT PRIVILEGES FOR ROLE {LOADER}, {owners} "
        sql += f"GRANT ALL ON SCHEMAS TO {CREATORS};\n"
    if kept and not roles.apart:  # all of them are new and own nothing elsewhere
        sql += f"GRANT {kept} TO {owner};\n"
    elif kept and roles.cluster:  # a superuser's materialized view reads the tables of any role
        sql += f"ALTER DEFAULT PRIVILEGES FOR ROLE {LOADER} GRANT SELECT ON TABLES TO {CREATORS};\n"
    sql = f"""{accounts.HIDE_FROM_LOGS}
BEGIN;
CREATE ROLE {LOADER} LOGIN PASSWORD '{accounts.verifier(LOADER, password)}' IN ROLE {owners};
SELECT format('ALTER ROLE {LOADER} VALID UNTIL %L', now() + interval '10 min') \\gexec
CREATE ROLE {CREATORS} ROLE {owners};
{sql}
GRANT CONNECT ON DATABASE {LOADER} TO {LOADER};
GRANT CREATE, TEMPORARY ON DATABASE {LOADER} TO {CREATORS};
SELECT format('GRANT ALL ON SCHEMA %I TO {CREATORS}', nspname) FROM pg_namespace
WHERE pg_get_userbyid(nspowner) = {literal(roles.owner)} OR nspname = '{CHUNKS}'
  AND current_setting('timescaledb.restoring', true) = 'on' \\gexec
COMMIT;
"""  # noqa: S608  # quoted
    run_sql(topology, leader, sql, database=LOADER)
    return password


def release(topology: Topology, leader: str, roles: Roles) -> None:
    """Drop the loader role, and give what it created to the owner.

    Raises:
        CitadelleError: if something that cannot be given would go with that role.
    """
    ask = partial(run_sql, topology, leader, database=LOADER, seconds=CHECKPOINT_SECONDS)
    ask(f"{TERMINATE_SESSIONS}DROP OWNED BY {CREATORS};")
    if attached := ask(ATTACHED).splitlines():
        raise CitadelleError(
            f"Rien n'est chargé, car ceci disparaîtrait avec le rôle provisoire {LOADER} : "
            f"{' ; '.join(attached)}. Dans le fichier, remplacez session_user par current_user."
        )
    ask(
        f"REASSIGN OWNED BY {LOADER} TO {identifier(roles.owner)}; DROP OWNED BY {LOADER}; "
        f"DROP ROLE {LOADER}, {CREATORS};"
    )
