"""A dump made for a superuser, turned into SQL that an ordinary role can run. Pure.

Nothing here protects the server: what comes out runs without any power (loader.py). Only
``Rewriter.later`` goes to the superuser, and holds names and keywords, never an expression.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from citadelle.databases.dump import dump_survey
from citadelle.databases.dump.dump_text import NAME, Rows, Statement
from citadelle.model.parsing import locales
from citadelle.model.parsing.quoting import identifier, literal

RIGHT = (
    r"(?P<verb>GRANT|REVOKE) (?P<rights>[A-Z,]+) ON (?P<kind>TABLE|SEQUENCE|FUNCTION|PROCEDURE|TYPE"
    rf"|SCHEMA|LANGUAGE|FOREIGN SERVER|FOREIGN DATA WRAPPER) (?P<object>{dump_survey.QUALIFIED})"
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
# From `invoke db.dump`: the roles are made beforehand.
CREATED_ROLE = "DO 'BEGIN IF pg_catalog.to_regrole("
# pg_dump --clean, before anything is created.
CLEANING = r"DROP |ALTER [^(]* DROP |SELECT pg_catalog.lo_unlink"


@dataclass(frozen=True)
class Roles:
    """What becomes of a dump's roles.

    The session may become the ``kept`` ones. All that the ``merged`` ones have goes to ``owner``;
    the ``ignored`` ones are granted nothing; the ``new`` ones do not exist yet.

    Among the merged, ``cluster`` has the cluster's own, each with its name here, and ``former`` is
    the application's at the source. With ``same``, the cluster's own keep what they were granted.
    """

    owner: str
    kept: frozenset[str] = frozenset()
    merged: frozenset[str] = frozenset()
    ignored: frozenset[str] = frozenset()
    new: frozenset[str] = frozenset()
    cluster: Mapping[str, str] = field(default_factory=dict)
    former: str = ""
    same: bool = False

    def named(self, role: str) -> str:
        """Return, for SQL, who stands for a role."""
        return identifier(self.owner if role in self.merged else role)

    def grantee(self, role: str) -> str:
        """Return, for SQL, who gets what a role was granted."""
        return identifier(self.cluster.get(role, role)) if self.same else self.named(role)

    def subject(self, role: str, *, restrictive: bool) -> str:
        """Return, for SQL, whom a policy names: the owner sees no rows that were another's."""
        if role not in self.cluster and (restrictive or role == self.former):
            return self.named(role)
        return identifier(self.cluster.get(role, role))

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
    encoding: str = "UTF8"
    later: list[str] = field(default_factory=list)
    refused: list[str] = field(default_factory=list)
    notes: dict[str, None] = field(default_factory=dict)
    # What was the cluster's own roles', and goes to the owner.
    given: list[str] = field(default_factory=list)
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
        if found := one.match(dump_survey.RELATION):
            self.relations.append(one.part(found))
        if found := one.match(rf"SET default_tablespace = ({NAME});"):
            self.notes[f"Ce qui était dans le tablespace {one.part(found)} est avec le reste."] = (
                None
            )
            return ""
        return self._with_roles(self._collated(one))

    def _collated(self, one: Statement) -> Statement:
        """Return it with the image's locales for the former system's."""
        for found in reversed(dump_survey.collations(one)):
            name = one.name(found, 2)
            if not one.match(dump_survey.COLLATION):
                one = one.replaced(found, 2, identifier(locales.collation(name, self.encoding)))
            elif own := locales.libc(name, self.encoding):
                one = one.replaced(found, 2, literal(own))
            else:
                one = one.replaced(
                    found, 1, f"provider = icu, locale = {literal(locales.icu(name))}"
                )
        return one

    def _with_roles(self, one: Statement) -> str:
        if one.match("RESET SESSION AUTHORIZATION;|SET SESSION AUTHORIZATION DEFAULT;"):
            return self.roles.becoming()
        if found := one.match(dump_survey.ACTOR):
            return self.roles.becoming(one.name(found))
        if found := one.match(dump_survey.MAPPING):
            return self._mapping(one, found)
        if found := one.match(dump_survey.POLICY):
            return self._policy(one, found)
        return self._owned(one)

    def _owned(self, one: Statement) -> str:
        found = one.match(dump_survey.DEFAULTS)
        if found and self.trusted and self.roles.same and one.name(found) in self.roles.cluster:
            # For the owner, they would open all that the application creates from now on.
            self.later.append(one.text)
            return ""
        if (found := one.match(dump_survey.OWNER)) and one.name(found) in self.roles.cluster:
            self.given.append(one.text[len("ALTER ") : found.start(1) - len(" OWNER TO ")])
        for pattern, named in (
            (dump_survey.OWNER, self.roles.named),
            (dump_survey.DEFAULTS, self.roles.named),
            (dump_survey.GRANTEE, self.roles.grantee),
        ):
            if found := one.match(pattern):
                one = one.replaced(found, 1, named(one.name(found)))
        return "" if self._right(one) else one.text

    def _mapping(self, one: Statement, found: re.Match[str]) -> str:
        """Each role makes its own; another's holds a password that is not the owner's."""
        roles, role = self.roles, one.name(found)
        if role not in (roles.owner, roles.former, *roles.kept):
            self.notes[f"Correspondance (USER MAPPING) de {role} non reprise."] = None
            return ""
        own = one.replaced(found, 1, roles.named(role)).text
        return f"{roles.becoming(role)}\n{own}\n{roles.becoming()}"

    def _policy(self, one: Statement, found: re.Match[str]) -> str:
        roles, restrictive = self.roles, " AS RESTRICTIVE " in found[0]
        subjects = {role: roles.subject(role, restrictive=restrictive) for role in one.names(found)}
        for role in (role for role in subjects if subjects[role] != roles.named(role)):
            self.notes[f"Les politiques (POLICY) de {role} ne passent pas à {roles.owner}."] = None
        return one.replaced(found, 1, ", ".join(subjects.values())).text

    def _needless(self, one: Statement) -> bool:
        if one.match(f"{dump_survey.DATABASE}|{dump_survey.RESTRICT}") or re.match(
            dump_survey.TRAIL, one.text
        ):
            return True
        if one.text.startswith(CREATED_ROLE):
            return True
        self.begun |= one.text.startswith("CREATE ")
        if not self.begun and one.match(CLEANING):
            return True
        if (found := one.match(EXISTING)) and (found[1], one.name(found, 2)) in self.present:
            return found[1] != "SCHEMA" or one.text.startswith("CREATE ")
        found = one.match(dump_survey.GRANTEE)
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
