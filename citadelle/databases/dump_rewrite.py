"""A dump made for a superuser, turned into SQL that an ordinary role can run. Pure.

Nothing here protects the server: what comes out runs without any power (loader.py). Only
``Rewriter.later`` goes to the superuser, and holds names and keywords, never an expression.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from citadelle.databases import dump_survey as shapes
from citadelle.databases.dump_text import NAME, Rows, Statement
from citadelle.model.quoting import identifier

RIGHT = (
    r"(?P<verb>GRANT|REVOKE) (?P<rights>[A-Z,]+) ON (?P<kind>TABLE|SEQUENCE|FUNCTION|PROCEDURE|TYPE"
    rf"|SCHEMA|LANGUAGE|FOREIGN SERVER|FOREIGN DATA WRAPPER) (?P<object>{shapes.QUALIFIED})"
    r'(?P<arguments>\((?:"_*"|[\w ,.\[\]])*\))? (?P<way>TO|FROM) '
    rf"(?P<role>{NAME})(?P<option> WITH GRANT OPTION)?;$"
)
ALL_TABLES = (
    rf"CREATE PUBLICATION ({NAME}) FOR ALL TABLES WITH \(publish = ('_*')"
    r"(, publish_via_partition_root = true)?\);$"
)
IN_SCHEMA = rf"ALTER PUBLICATION ({NAME}) ADD TABLES IN SCHEMA ({NAME});$"
EXISTING = (
    r"(?:CREATE|ALTER|COMMENT ON) (SCHEMA|EXTENSION|SERVER|PUBLICATION) "
    rf"(?:IF NOT EXISTS )?({NAME})"
)
# pg_dump --clean, before anything is created.
CLEANING = r"DROP |ALTER [^(]* DROP |SELECT pg_catalog.lo_unlink"


@dataclass(frozen=True)
class Roles:
    """What becomes of a dump's roles.

    The session may become the ``kept`` ones. All that the ``merged`` ones have goes to ``owner``;
    the ``ignored`` ones are granted nothing; the ``new`` ones do not exist yet.
    """

    owner: str
    kept: frozenset[str] = frozenset()
    merged: frozenset[str] = frozenset()
    ignored: frozenset[str] = frozenset()
    new: frozenset[str] = frozenset()

    def named(self, role: str) -> str:
        """Return, for SQL, who stands for a role."""
        return identifier(self.owner if role in self.merged else role)

    def becoming(self, role: str = "") -> str:
        """Return SQL after which the session acts as a role; without one, as at its start."""
        if role in self.kept:
            return f"SET ROLE {identifier(role)};"
        return "RESET ROLE;" if self.kept and not role else f"SET ROLE {identifier(self.owner)};"


@dataclass
class Rewriter:
    """One pass over a dump.

    ``present`` has the kind and name of what is made beforehand. ``reserved`` has the objects of
    the superuser, each with the rights that a file may give on it; a ``trusted`` dump, which we
    took from a server of ours, gives any.
    """

    roles: Roles
    present: set[tuple[str, str]]
    reserved: Mapping[tuple[str, ...], Collection[str]]
    trusted: bool = False
    later: list[str] = field(default_factory=list)
    refused: list[str] = field(default_factory=list)
    notes: dict[str, None] = field(default_factory=dict)
    relations: list[str] = field(default_factory=list)
    rows: int = 0
    begun: bool = False

    def sql(self, items: Iterable[Statement | Rows]) -> Iterator[bytes]:
        """Yield what psql is given."""
        yield f"{self.roles.becoming()}\n".encode()
        for item in items:
            if isinstance(item, Rows):
                self.rows += item.count
                yield item.data
            elif text := self._statement(item):
                yield f"{text}\n".encode(item.codec, "surrogateescape")

    def _statement(self, one: Statement) -> str:
        if one.text.startswith("INSERT "):
            return one.text
        if self._needless(one) or self._publication(one):
            return ""
        if found := one.match(shapes.RELATION):
            self.relations.append(one.part(found))
        if found := one.match(rf"SET default_tablespace = ({NAME});"):
            self.notes[f"Ce qui était dans le tablespace {one.part(found)} est avec le reste."] = (
                None
            )
            return ""
        return self._with_roles(one)

    def _with_roles(self, one: Statement) -> str:
        if one.match("RESET SESSION AUTHORIZATION;|SET SESSION AUTHORIZATION DEFAULT;"):
            return self.roles.becoming()
        if found := one.match(shapes.ACTOR):
            return self.roles.becoming(one.name(found))
        if found := one.match(shapes.MAPPING):  # each role makes its own
            own = one.replaced(found, 1, self.roles.named(one.name(found))).text
            return f"{self.roles.becoming(one.name(found))}\n{own}\n{self.roles.becoming()}"
        for pattern in (shapes.OWNER, shapes.DEFAULTS, shapes.GRANTEE, shapes.POLICY):
            if found := one.match(pattern):
                one = one.replaced(found, 1, ", ".join(map(self.roles.named, one.names(found))))
        return "" if self._right(one) else one.text

    def _needless(self, one: Statement) -> bool:
        if one.match(f"{shapes.DATABASE}|{shapes.RESTRICT}") or re.match(shapes.TRAIL, one.text):
            return True
        self.begun |= one.text.startswith("CREATE ")
        if not self.begun and one.match(CLEANING):
            return True
        if (found := one.match(EXISTING)) and (found[1], one.name(found, 2)) in self.present:
            return found[1] != "SCHEMA" or one.text.startswith("CREATE ")
        found = one.match(shapes.GRANTEE)
        return bool(found and one.name(found) in self.roles.ignored)

    def _publication(self, one: Statement) -> bool:
        """Leave to the superuser one of all tables, or of a schema."""
        if found := one.match(ALL_TABLES):
            self.present.add(("PUBLICATION", name := one.name(found)))
            actions = ", ".join(re.findall("insert|update|delete|truncate", one.name(found, 2)))
            options = f"publish = '{actions}'{found[3] or ''}"
            self.later.append(
                f"CREATE PUBLICATION {identifier(name)} FOR ALL TABLES WITH ({options});"
            )
        elif found := one.match(IN_SCHEMA):
            name, schema = (identifier(one.name(found, group)) for group in (1, 2))
            self.later.append(f"ALTER PUBLICATION {name} ADD TABLES IN SCHEMA {schema};")
        return bool(found)

    def _right(self, one: Statement) -> bool:
        """Leave to the superuser a right on what is his: an extension's function, for instance."""
        if not (found := one.match(RIGHT)):
            return False
        names = one.names(found, "object")
        kind = "FUNCTION" if found["kind"] == "PROCEDURE" else found["kind"]
        if (allowed := self.reserved.get((kind, *names))) is None:
            return False
        rights = found["rights"].split(",")
        if not self.trusted and found["verb"] == "GRANT":
            rights = [right for right in allowed if {right, "ALL"} & {*rights}]
            if not rights or found["option"]:
                self.refused.append(one.text)
                return True
            if kind == "TABLE" and {*rights} != {*found["rights"].split(",")}:
                what = one.part(found, "object")
                self.notes[f"{what} est à une extension : {', '.join(allowed)} au plus."] = None
        self.later.append(one.replaced(found, "rights", ",".join(rights)).text)
        return True
