"""Dump a database of a restored copy through age, with its roles and its manifest.

For a dump F, ``F.roles.age`` creates its roles and ``F.json`` is the manifest. Nothing is written
in clear. `SealedDump.dump` changes the database, so it must only run on a disposable copy.

``sealed_dump.py PART FIELDS [FACTS]`` writes ``dump``, ``roles`` or ``manifest`` to its standard
output. FIELDS are those of `SealedDump`, and FACTS the arguments of `SealedDump.manifest`, both in
JSON. A failure ends it with status 1 and a French message. It needs only the standard library.
"""

from __future__ import annotations

import hashlib
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import IO, TypedDict

from citadelle.shared.dumps import CONTEXT_DEPENDENT, MANIFEST_FORMAT

PROGRAMS = "/usr/lib/postgresql/{}/bin"
BLOCK_BYTES = 2**20
REASON_LENGTH = 400
# These override the settings of databases and roles: no unqualified name resolves to an
# application's object, no timeout ends long work, and pgAudit logs nothing.
SESSION = {
    "search_path": "pg_catalog,pg_temp",
    "role": "none",
    "session_preload_libraries": "",
    "local_preload_libraries": "",
    # A prepared transaction that has locked a catalog would block the login for ever.
    "lock_timeout": "5min",
    "statement_timeout": "0",
    "transaction_timeout": "0",
    "idle_session_timeout": "0",
    "default_transaction_read_only": "off",
    "event_triggers": "off",
    "pgaudit.log": "none",
}
OPTIONS = " ".join(f"-c {name}={value}" for name, value in SESSION.items())
OPEN = 'ALTER DATABASE :"name" ALLOW_CONNECTIONS true;'
# A prepared transaction would hold its locks for ever. The audit trigger's function is in
# pg_catalog, which pg_dump leaves out, so pg_restore would fail on the trigger.
PREPARE = r"""
SELECT format('ROLLBACK PREPARED %L', gid) FROM pg_prepared_xacts
WHERE database = current_database() \gexec
DROP EVENT TRIGGER IF EXISTS citadelle_audit;
SELECT 'DROP OWNED BY citadelle_audit' WHERE to_regrole('citadelle_audit') IS NOT NULL \gexec
"""
# pg_dump writes a CHECK after the rows if it is NOT VALID. No ALTER TABLE makes it so.
DEFER_CHECKS = f"""
UPDATE pg_constraint SET convalidated = false
WHERE contype = 'c' AND convalidated AND oid >= 16384 AND {CONTEXT_DEPENDENT};
"""  # noqa: S608  # a constant
# The roles that the dump names, and their members. pg_shdepend omits the first superuser (OID 10).
ROLES = """
WITH RECURSIVE base AS (SELECT oid FROM pg_database WHERE datname = :'name'),
needed (oid) AS (
    SELECT 10::oid
    UNION SELECT refobjid FROM pg_shdepend, base WHERE refclassid = 'pg_authid'::regclass
        AND (dbid = base.oid OR classid = 'pg_database'::regclass AND objid = base.oid)
    UNION SELECT setrole FROM pg_db_role_setting, base WHERE setdatabase = base.oid
    UNION SELECT member FROM pg_auth_members JOIN needed ON roleid = needed.oid
), roles AS (SELECT * FROM pg_roles JOIN needed USING (oid) WHERE rolname !~ '^pg_')
SELECT line FROM (
    SELECT 0, $$SET client_encoding = 'UTF8';$$
    UNION SELECT 1, format('DO %L;', format(
        'BEGIN IF pg_catalog.to_regrole(%L) IS NULL THEN CREATE ROLE %I%s%s; END IF; END',
        quote_ident(rolname), rolname,
        CASE WHEN rolsuper THEN ' SUPERUSER' WHEN rolcanlogin THEN ' LOGIN' END,
        CASE WHEN NOT rolinherit THEN ' NOINHERIT' END)) FROM roles
    UNION SELECT 2, format('GRANT %I TO %I WITH INHERIT %s, SET %s;', parent.rolname,
        child.rolname, bool_or(inherit_option)::text, bool_or(set_option)::text)
    FROM pg_auth_members JOIN roles parent ON parent.oid = roleid
    JOIN roles child ON child.oid = member GROUP BY parent.rolname, child.rolname
) AS script (step, line) ORDER BY step, line;
"""

# It takes each encrypted block, and may raise to give up.
Write = Callable[[bytes], object]


class Checksum(TypedDict, total=False):
    """The size and the digest of a file. It has both keys, or none if the file is unreadable."""

    size: int
    sha256: str


class Manifest(Checksum, total=False):
    """What a dump holds, with its checksum. It has every key, or none if it is invalid."""

    format: int
    database: str
    # This is the time of the data, in ISO 8601.
    instant: str
    # These three are the versions that made the dump.
    postgresql: str
    pg_dump: str
    citadelle: str
    roles: Checksum
    masked: bool


class DumpError(Exception):
    """psql, pg_dump or age failed; the message is in French."""


@dataclass(frozen=True)
class SealedDump:
    """A database, the public keys that will read it, and how the superuser connects."""

    database: str
    recipients: Sequence[str]
    user: str = "postgres"
    host: str = "/run/postgresql"
    port: int = 5432
    # More options for pg_dump.
    options: Sequence[str] = ()

    def dump(self, write: Write) -> Checksum:
        """Write the encrypted dump. A subscription is left out, since it holds a password."""
        self.ask(OPEN)
        # The database may set a client_encoding that cannot hold all its text.
        encoding = self.ask(f"{PREPARE}{DEFER_CHECKS}SHOW server_encoding;", self.database)
        argv = [self._pg_dump(), "--format=custom", "--no-subscriptions", *self.options]
        return self._encrypt([*argv, f"--encoding={encoding}"], self.database, "", write)

    def roles(self, write: Write) -> Checksum:
        """Write the encrypted SQL that creates the missing roles, without passwords."""
        return self._encrypt(self._psql(), "postgres", ROLES, write)

    def manifest(
        self, instant: float, citadelle: str, dump: Checksum, roles: Checksum, masked: bool = False
    ) -> Manifest:
        """Return the manifest, given the data's Unix time and Citadelle's version."""
        version = subprocess.check_output([self._pg_dump(), "--version"], text=True)
        return {
            "format": MANIFEST_FORMAT,
            "database": self.database,
            "instant": datetime.fromtimestamp(instant, UTC).isoformat(),
            "postgresql": self.ask("SHOW server_version;").split()[0],
            "pg_dump": version.split()[2],
            "citadelle": citadelle,
            "size": dump["size"],
            "sha256": dump["sha256"],
            "roles": roles,
            "masked": masked,
        }

    def ask(self, sql: str, database: str = "postgres") -> str:
        """Run SQL, where psql's variable ``name`` is the dumped database; return its rows."""
        done = subprocess.run(
            self._psql(),
            input=sql.encode(),
            env=self._environment(database),
            capture_output=True,
            check=False,
        )
        if done.returncode:
            raise DumpError(_reason("psql", done.returncode, done.stderr))
        return done.stdout.decode(errors="replace").strip()

    def _psql(self) -> list[str]:
        return ["psql", "-XAtq", "--set=ON_ERROR_STOP=1", f"--set=name={self.database}"]

    def _pg_dump(self) -> str:
        """Return the pg_dump of the server's version: the image may have a later one too."""
        major = int(self.ask("SHOW server_version_num;")) // 10000
        return f"{PROGRAMS.format(major)}/pg_dump"

    def _environment(self, database: str) -> dict[str, str]:
        """Return libpq's variables; unlike --dbname, PGDATABASE is never a connection string."""
        login = {"PGHOST": self.host, "PGPORT": str(self.port), "PGUSER": self.user}
        return os.environ | login | {"PGDATABASE": database, "PGOPTIONS": OPTIONS}

    def _encrypt(self, argv: list[str], database: str, stdin: str, write: Write) -> Checksum:
        """Pipe a client through age; raise DumpError unless both succeed."""
        encrypt = ["age", "--encrypt", *(f"--recipient={key}" for key in self.recipients)]
        pipe, environment = subprocess.PIPE, self._environment(database)
        with tempfile.TemporaryFile() as script, tempfile.TemporaryFile() as errors:
            script.write(stdin.encode())
            script.seek(0)
            with (
                subprocess.Popen(
                    argv, stdin=script, stdout=pipe, stderr=errors, env=environment
                ) as client,
                subprocess.Popen(encrypt, stdin=client.stdout, stdout=pipe, stderr=errors) as age,
            ):
                assert client.stdout and age.stdout  # noqa: S101, PT018  # both are pipes
                client.stdout.close()  # the client then gets SIGPIPE if age ends first
                try:
                    found = checksum(age.stdout, write)
                except BaseException:
                    age.kill()
                    client.terminate()
                    raise
            errors.seek(0)
            for name, process in (("age", age), (Path(argv[0]).name, client)):
                if process.returncode:
                    raise DumpError(_reason(name, process.returncode, errors.read()))
        return found


def checksum(source: IO[bytes], write: Write) -> Checksum:
    """Pass a stream to ``write`` by blocks, and return its checksum."""
    digest, size = hashlib.sha256(), 0
    while block := source.read(BLOCK_BYTES):
        digest.update(block)
        size += len(block)
        write(block)
    return {"size": size, "sha256": digest.hexdigest()}


def _reason(program: str, status: int, errors: bytes) -> str:
    said = " ".join(errors.decode(errors="replace").split())[:REASON_LENGTH]
    reason = said or f"code {status}"
    return f"{program} a échoué : {reason}"


def main(part: str, fields: str, facts: str = "{}") -> None:
    """Write one part to the standard output."""
    sealed = SealedDump(**json.loads(fields))
    try:
        if part == "manifest":
            print(json.dumps(sealed.manifest(**json.loads(facts)), indent=2))
        else:
            {"dump": sealed.dump, "roles": sealed.roles}[part](sys.stdout.buffer.write)
    except (DumpError, OSError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main(*sys.argv[1:])
