"""Dump a database as SQL that a plain PostgreSQL can load, with its roles but not the cluster's."""

from __future__ import annotations

import gzip
import os
from collections.abc import Iterable, Iterator
from contextlib import closing, nullcontext
from dataclasses import dataclass
from pathlib import Path

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import size
from citadelle.databases.dump import carry_over, chunks, dump_text, recognise
from citadelle.databases.dump.dump_text import END_OF_ROWS, Comment, Rows
from citadelle.databases.dump.source import Source
from citadelle.databases.dump.statement import Statement, Use, options, value
from citadelle.model.catalog import GROUP_PROFILES, Database
from citadelle.model.parsing.quoting import identifier, literal, suffixed
from citadelle.model.parsing.variables import READER_SUFFIX, SECOND_SUFFIX
from citadelle.model.settings import Settings

ARCHIVES = (".dump", ".backup", ".tar", ".custom", ".pgdump")
CREATED = "BEGIN IF pg_catalog.to_regrole({}) IS NULL THEN CREATE ROLE {}; END IF; END"


def require(path: Path) -> None:
    """Raise CitadelleError if the path exists, or if its suffix suggests an archive format."""
    if os.path.lexists(path):
        raise CitadelleError(f"{path} existe déjà : --to nomme un autre fichier.")
    if path.suffix.lower() == ".age":
        raise CitadelleError(f"{path} serait en clair : ajoutez --recipient, qui le chiffre.")
    if path.suffix.lower() in ARCHIVES:
        raise CitadelleError(
            f"C'est du SQL, pour psql : --to {path.with_suffix('.sql')}, ou .sql.gz."
        )


@dataclass
class Dump:
    """One dump; with ``create``, its SQL also creates the database."""

    settings: Settings
    database: Database
    source: Source
    create: bool
    rows: int = 0

    def write(self, path: Path, report: chunks.Report) -> None:
        """Write the file with mode 0600; it gets its final name once complete and synced."""
        partial, done = path.with_name(f"{path.name}.partial"), 0
        partial.unlink(missing_ok=True)
        try:
            with (
                os.fdopen(
                    os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb"
                ) as file,
                closing(self.source.dump(*(["--create"] if self.create else []))) as lines,
            ):
                packed = path.suffix == ".gz"
                with gzip.GzipFile("", "wb", 1, file) if packed else nullcontext(file) as target:
                    for data in self._sql(lines):
                        report(size(done := done + target.write(data)))
                file.flush()
                os.fsync(file.fileno())
            partial.rename(path)
        finally:
            partial.unlink(missing_ok=True)

    def _sql(self, lines: Iterable[bytes]) -> Iterator[bytes]:
        created: set[str] = set()
        complete = False
        comments: list[Comment] = []
        for item in dump_text.read(lines):
            if isinstance(item, Comment):
                comments.append(item)
                complete |= item.text == dump_text.COMPLETE
                continue
            if isinstance(item, Rows):
                self.rows += item.lines
                yield item.data + END_OF_ROWS * item.last
                continue
            if text := self._statement(item, created):
                before = "".join(f"{comment.text}\n" for comment in comments)
                yield f"{before}{text}\n".encode(item.codec, "surrogateescape")
            comments.clear()
        if not complete:
            raise CitadelleError("pg_dump s'est arrêté avant la fin : relancez.")
        yield "".join(f"{comment.text}\n" for comment in comments).encode()

    def _statement(self, one: Statement, created: set[str]) -> str:
        """Return a statement, preceded by the creation of the roles that it is first to name."""
        if one.kind == "alter_owner" and recognise.target(one)[0] == "DATABASE":
            one = one.edited([(one.roles[0].span, identifier(self.database.owner))])
        roles = {found.role for found in one.roles if found.use is not Use.SUBJECT}
        roles.update([recognise.assigned(one)[0]] if one.kind == "alter_role_set" else [])
        if recognise.is_audit_trigger(one) or any(map(self._is_internal, roles)):
            return ""
        if self._sets_secret(one):
            return ""
        roles.update(filter(None, (recognise.actor(one), *(found.role for found in one.roles))))
        new = map(identifier, sorted(roles - created))
        created |= roles
        blocks = (f"DO {literal(CREATED.format(literal(name), name))};\n" for name in new)
        return "".join(blocks) + self._server(one)

    @property
    def secret_names(self) -> list[str]:
        """The settings that databases.yml keeps secret for the sessions of this database."""
        secrets = self.settings.catalog.session_secrets()
        return sorted({one.name.lower() for one in secrets if one.database == self.database.name})

    def _sets_secret(self, one: Statement) -> bool:
        """Tell whether a statement holds a secret that `up` has yet to remove from the catalog."""
        is_setting = one.kind in ("alter_database_set", "alter_role_set")
        return is_setting and recognise.assigned(one)[1] in self.secret_names

    def _is_internal(self, role: str) -> bool:
        own = self.database
        derived = (
            *map(own.group_role, GROUP_PROFILES),
            suffixed(own.owner, READER_SUFFIX),
            suffixed(own.owner, SECOND_SUFFIX),
        )
        if any(one.name == role for one in self.settings.catalog.roles):
            return False
        return role in derived or (
            carry_over.is_internal_role(self.settings, role) and role[:3] != "pg_"
        )

    def _server(self, one: Statement) -> str:
        """Return a statement's text; a foreign server loses the relay that the pods go through."""
        servers = (v for v in self.database.servers if v.name == recognise.target(one)[1])
        if one.kind != "create_foreign_server" or not (server := next(servers, None)):
            return one.text
        given = {name: value(found.arg) for name, found in options(one.node.options).items()}
        given.pop("hostaddr", None)
        given |= {"port": str(server.port)} if given.get("port") == str(server.relay_port) else {}
        listed = ",\n    ".join(f"{identifier(name)} {literal(v)}" for name, v in given.items())
        tokens = one.tokens()
        start = next(token.end for token in tokens if token.word == "(")
        return one.edited([((start, tokens[-2].start), f"\n    {listed}\n")]).text
