"""Rewrite a dump that was made for a superuser into SQL that an ordinary role can run. Pure.

This module is not a security boundary: its output runs without privileges (loader.py). Only
``Rewriter.later`` is run by the superuser; it holds names and keywords, never an expression.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace

from citadelle.databases import extensions
from citadelle.databases.dump import dump_survey
from citadelle.databases.dump.dump_text import NAME, Comment, Item, Rows, Statement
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
CREATION = (
    rf"(?i)CREATE\s+(SCHEMA|EXTENSION)(\s+)(?!IF\s|AUTHORIZATION\s)({NAME})(?!.*AUTHORIZATION)"
)
# `invoke db.dump` writes these blocks. They are skipped, because the roles are created beforehand.
CREATED_ROLE = "DO 'BEGIN IF pg_catalog.to_regrole("
# The statements that pg_dump --clean writes before the first CREATE.
CLEANING = r"DROP |ALTER [^(]* DROP |SELECT pg_catalog.lo_unlink"
# PL/pgSQL is always there, and these psql commands only change what psql prints or when it stops.
NEEDLESS = (
    r"CREATE (?:OR REPLACE )?PROCEDURAL LANGUAGE plpgsql;"
    r"|\\(?:q?echo|timing|pset|set (?:ON_ERROR_STOP|ECHO|QUIET|VERBOSITY))\b"
)
# Only a superuser may create these objects, and that superuser must remain their owner.
SUPERUSER_OWNED = (
    r"ALTER (?:EVENT TRIGGER|FOREIGN DATA WRAPPER|SUBSCRIPTION|(?:PROCEDURAL )?LANGUAGE) "
    rf"{NAME} OWNER TO "
)
# PostgreSQL lets a role change its own password and settings, which outlive the temporary database.
OWN_ROLE = (
    rf"(?i)ALTER\s+(?:ROLE|USER)\s+(?!MAPPING\b){NAME}\s+(?:((?:IN|SET|RESET)\b)|.*\bPASSWORD\b)"
)
# These are the reasons for which a statement is not sent to PostgreSQL.
PSQL_COMMAND, BARRED_EXTENSION, SYSTEM_PRIVILEGE = "psql", "extension", "privilege"
SHARED_ROLE = "role"


@dataclass(frozen=True)
class Step:
    """A rewritten statement; ``number`` is its rank in the file, counted from 1."""

    number: int
    statement: Statement
    refusal: str = ""


@dataclass(frozen=True)
class Roles:
    """How the roles of a dump map to the roles of the cluster.

    The session may switch to the ``kept`` roles. Everything of the ``merged`` roles goes to
    ``owner``. The ``ignored`` roles are granted nothing, and the ``new`` ones do not exist yet.

    Among the merged roles, ``cluster`` maps the internal ones to their names here, and ``former``
    is the application's role at the source. With ``same``, internal roles keep their grants.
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
        """Return the quoted name of the role that replaces a role of the dump."""
        return identifier(self.owner if role in self.merged else role)

    def grantee(self, role: str) -> str:
        """Return the quoted name of the role that receives a role's grants."""
        return identifier(self.cluster.get(role, role)) if self.same else self.named(role)

    def subject(self, role: str, *, restrictive: bool) -> str:
        """Return the quoted role for a policy; the owner never gains another role's rows."""
        if role not in self.cluster and (restrictive or role == self.former):
            return self.named(role)
        return identifier(self.cluster.get(role, role))

    def set_role_sql(self, role: str = "") -> str:
        """Return SQL that switches the session to a role, or by default to its initial role."""
        if role in self.kept:
            return f"SET ROLE {identifier(role)};"
        return "RESET ROLE;" if self.kept and not role else f"SET ROLE {identifier(self.owner)};"


@dataclass
class Rewriter:
    """One rewriting pass over a dump.

    ``present`` holds the kind and name of the objects created beforehand. ``reserved`` maps the
    superuser's objects to the privileges that a dump may grant on them. A ``trusted`` dump, taken
    from one of our servers, may grant any privilege. A ``script`` may drop and recreate anything.
    """

    roles: Roles
    present: set[tuple[str, str]]
    reserved: Mapping[tuple[str, ...], Collection[str]]
    trusted: bool = False
    encoding: str = "UTF8"
    script: bool = False
    later: list[str] = field(default_factory=list)
    notes: dict[str, None] = field(default_factory=dict)
    # The objects that pass from one of the cluster's internal roles to the owner.
    given: list[str] = field(default_factory=list)
    begun: bool = False
    # True once an object is created; a \connect would then lead to another database.
    filled: bool = False

    def steps(self, items: Iterable[Item]) -> Iterator[Step | Rows]:
        """Yield what must be sent to PostgreSQL."""
        number = 0
        for item in items:
            if isinstance(item, Rows):
                yield item
            elif not isinstance(item, Comment):
                number += 1
                # A script's grant to a cluster role is played as written, with the owner's rights.
                if item.text.startswith("INSERT ") or (self.script and self._for_ignored(item)):
                    yield Step(number, item)
                elif self._needless(item) or self._defer_publication(item):
                    continue
                elif refusal := self._refusal(item):
                    yield Step(number, item, refusal)
                elif text := self._statement(item):
                    self.filled |= text[:6].upper() == "CREATE"
                    yield Step(number, replace(item, text=text))

    def _refusal(self, one: Statement) -> str:
        if one.text.startswith("\\"):
            return PSQL_COMMAND
        if found := one.match(OWN_ROLE):
            return "" if found[1] and self.roles.owner in self.roles.new else SHARED_ROLE
        if not self.script and (found := one.match(dump_survey.EXTENSION)):
            return BARRED_EXTENSION if dump_survey.folded(one, found) in extensions.BARRED else ""
        found = one.match(RIGHT)
        system = found and one.names(found, "object")[0] in ("pg_catalog", "information_schema")
        return SYSTEM_PRIVILEGE if found and system and self._granted(one, found) == [] else ""

    def _statement(self, one: Statement) -> str:
        if found := one.match(rf"SET default_tablespace = ({NAME});"):
            self.notes[f"Ce qui était dans le tablespace {one.part(found)} est avec le reste."] = (
                None
            )
            return ""
        if found := one.match(CREATION):
            key = (found[1].upper(), dump_survey.folded(one, found, 3))
            return (
                one.replaced(found, 2, " IF NOT EXISTS ").text if key in self.present else one.text
            )
        return self._with_roles(self._with_collations(one))

    def _with_collations(self, one: Statement) -> Statement:
        """Return the statement with the source's locales replaced by the image's."""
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
            return self.roles.set_role_sql()
        if found := one.match(dump_survey.ACTOR):
            return self.roles.set_role_sql(one.name(found))
        if found := one.match(dump_survey.MAPPING):
            return self._mapping(one, found)
        if found := one.match(dump_survey.POLICY):
            return self._policy(one, found)
        return self._with_owners(one)

    def _with_owners(self, one: Statement) -> str:
        found = one.match(dump_survey.DEFAULTS)
        if found and self.trusted and self.roles.same and one.name(found) in self.roles.cluster:
            # Moved to the owner, these defaults would expose all the application's future objects.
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
        return "" if self._defer_privilege(one) else one.text

    def _mapping(self, one: Statement, found: re.Match[str]) -> str:
        """Have a role create its own user mapping; the owner must not get another's password."""
        roles, role = self.roles, one.name(found)
        if role not in (roles.owner, roles.former, *roles.kept):
            self.notes[f"Correspondance (USER MAPPING) de {role} non reprise."] = None
            return ""
        own = one.replaced(found, 1, roles.named(role)).text
        return f"{roles.set_role_sql(role)}\n{own}\n{roles.set_role_sql()}"

    def _policy(self, one: Statement, found: re.Match[str]) -> str:
        roles, restrictive = self.roles, " AS RESTRICTIVE " in found[0]
        subjects = {role: roles.subject(role, restrictive=restrictive) for role in one.names(found)}
        for role in (role for role in subjects if subjects[role] != roles.named(role)):
            self.notes[f"Les politiques (POLICY) de {role} ne passent pas à {roles.owner}."] = None
        return one.replaced(found, 1, ", ".join(subjects.values())).text

    def _needless(self, one: Statement) -> bool:
        if one.match(
            f"{dump_survey.DATABASE}|{dump_survey.RESTRICT}|{NEEDLESS}|{SUPERUSER_OWNED}"
        ) or re.match(f"{dump_survey.AUDIT_TRIGGER}|{re.escape(CREATED_ROLE)}", one.text):
            return True
        self.begun |= one.text[:6].upper() == "CREATE"
        cleaning = not (self.begun or self.script) and one.match(CLEANING)
        if cleaning or (not self.filled and one.match(dump_survey.CONNECT)):
            return True
        if (found := one.match(EXISTING)) and (found[1], one.name(found, 2)) in self.present:
            if one.text.startswith("CREATE "):
                return not self.script or found[1] == "SERVER"
            return found[1] != "SCHEMA" and not (self.script and one.text.startswith("ALTER EXT"))
        return self._for_ignored(one)

    def _for_ignored(self, one: Statement) -> bool:
        """Tell whether a statement changes the privileges of a role that a dump gives nothing."""
        found = one.match(dump_survey.GRANTEE)
        return bool(found and one.name(found) in self.roles.ignored)

    def _defer_publication(self, one: Statement) -> bool:
        """Defer to the superuser a publication of all tables, or of a schema."""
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

    def _granted(self, one: Statement, found: re.Match[str]) -> list[str] | None:
        """Return the privileges that may be applied, or None unless the object is reserved."""
        kind = "FUNCTION" if found["kind"] == "PROCEDURE" else found["kind"]
        if (allowed := self.reserved.get((kind, *one.names(found, "object")))) is None:
            return None
        rights = found["rights"].split(",")
        if self.trusted or found["verb"] == "REVOKE":
            return rights
        return [] if found["option"] else [right for right in allowed if {right, "ALL"} & {*rights}]

    def _defer_privilege(self, one: Statement) -> bool:
        """Defer to the superuser a privilege on its objects, such as an extension's function."""
        if not (found := one.match(RIGHT)) or (rights := self._granted(one, found)) is None:
            return False
        if not rights:
            self.notes[f"Non repris, car l'objet est au superutilisateur : {one.text}"] = None
            return True
        if found["kind"] == "TABLE" and {*rights} != {*found["rights"].split(",")}:
            what = one.part(found, "object")
            self.notes[f"{what} est à une extension : {', '.join(rights)} au plus."] = None
        self.later.append(one.replaced(found, "rights", ",".join(rights)).text)
        return True
