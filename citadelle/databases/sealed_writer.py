"""Write on this machine the encrypted dump of a disposable copy, without its site's secrets."""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from citadelle.base import workspace
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import size
from citadelle.base.signals import uninterrupted
from citadelle.clients import engine, pgbackrest, streams
from citadelle.databases import collations
from citadelle.databases.dump.source import Source
from citadelle.model.catalog.secret_settings import may_hold_key
from citadelle.model.parsing.quoting import identifier
from citadelle.shared.dumps import MANIFEST_SUFFIX, ROLES_SUFFIX

SUFFIX = ".dump.age"
# The parts that docker/backup/archives/sealed_dump.py writes, and what each adds to the name.
PARTS = {"roles": ROLES_SUFFIX, "dump": "", "manifest": MANIFEST_SUFFIX}
SESSION = f"{collations.SESSION}SET event_triggers = off; SET client_min_messages = error;"
# A prepared transaction would hold its locks for ever. sealed_dump.py leaves out subscriptions.
DETACH = r"""
SELECT format('ROLLBACK PREPARED %L', gid) FROM pg_prepared_xacts
WHERE database = current_database() \gexec
SELECT format('DROP USER MAPPING FOR %I SERVER %I', usename, srvname) FROM pg_user_mappings \gexec
DROP EXTENSION IF EXISTS pg_cron CASCADE;
"""
SETTINGS = """
SELECT coalesce(json_agg(ARRAY[rolname::text, setting]), '[]')
FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase
LEFT JOIN pg_roles r ON r.oid = setrole, unnest(setconfig) AS setting
WHERE datname = current_database();
"""


def require(path: Path) -> None:
    """Raise CitadelleError unless a new encrypted dump can have this path."""
    if os.path.lexists(path):
        raise CitadelleError(f"{path} existe déjà : supprimez-le, ou nommez-en un autre par --to.")
    if path.suffix.lower() in (".sql", ".gz"):
        raise CitadelleError(f"Un dump chiffré n'est pas du SQL : --to NOM{SUFFIX}.")
    if not (path.parent.is_dir() and os.access(path.parent, os.W_OK | os.X_OK)):
        raise CitadelleError(f"--to : le dossier {path.parent} est absent, ou fermé en écriture.")


def remove_secrets(copy: Source, declared: Collection[str]) -> list[str]:
    """Remove the user mappings, pg_cron and the secret settings; return those settings' names.

    ``declared`` holds the lower-case names of the settings that ``databases.yml`` keeps secret.
    """
    database = identifier(copy.database)
    replace(copy, database="postgres").ask(f"ALTER DATABASE {database} ALLOW_CONNECTIONS true;")
    statements, removed = [SESSION, DETACH], set()
    for role, setting in json.loads(copy.ask(SETTINGS)):
        name, _, value = setting.partition("=")
        if name.lower() in declared or may_hold_key(name, value):
            holder = f"ROLE {identifier(role)} IN DATABASE" if role else "DATABASE"
            parts = ".".join(map(identifier, name.split(".")))
            statements.append(f"ALTER {holder} {database} RESET {parts};")
            removed.add(name)
    copy.ask("\n".join(statements))
    return sorted(removed)


@dataclass(frozen=True)
class SealedWriter:
    """A copy's database, the public keys that will read it, and the Unix time of its data."""

    copy: Source
    recipients: Sequence[str]
    instant: float
    masked: bool = False

    def write(self, path: Path, report: Callable[[str], None]) -> None:
        """Write the three files, which get their names once all are complete, the manifest last."""
        partial = {part: Path(f"{path}{end}.partial") for part, end in PARTS.items()}
        facts = {"instant": self.instant, "citadelle": workspace.version(), "masked": self.masked}
        try:
            for part in ("dump", "roles"):
                facts[part] = self._fetch(part, partial[part], report)
            self._fetch("manifest", partial["manifest"], report, json.dumps(facts))
            with uninterrupted():
                for file in partial.values():
                    file.replace(file.with_suffix(""))
        finally:
            for file in partial.values():
                file.unlink(missing_ok=True)

    def _fetch(
        self, part: str, path: Path, report: Callable[[str], None], *more: str
    ) -> dict[str, object]:
        """Write one part, and return its size and checksum."""
        copy, digest, done = self.copy, hashlib.sha256(), 0
        fields = {"database": copy.database, "recipients": self.recipients}
        login = {"user": copy.user, "host": copy.host, "port": copy.port}
        program = (
            *pgbackrest.program("archives/sealed_dump"),
            part,
            json.dumps(fields | login),
            *more,
        )
        argv = engine.stream_command(copy.container, *program)
        path.unlink(missing_ok=True)
        with (
            path.open("xb") as file,
            streams.pipe_through("Le dump", argv, lambda _: None, by_block=True) as blocks,
        ):
            for block in blocks:
                digest.update(block)
                report(size(done := done + file.write(block)))
            file.flush()
            os.fsync(file.fileno())
        return {"size": done, "sha256": digest.hexdigest()}
