"""Rewrite a dump that was made for a superuser into SQL that an ordinary role can run. Pure.

This module is not a security boundary: its output runs without privileges (loader.py). Only
``Rewriter.later`` is run by the superuser; it holds names and constants, never an expression.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace

from postgast import pg_query_pb2 as pg

from citadelle.databases import extensions, role_settings
from citadelle.databases.dump import dump_locales, recognise
from citadelle.databases.dump.dump_text import END_OF_ROWS, Item, Rows
from citadelle.databases.dump.recognise import PUBLIC, Privilege, Right
from citadelle.databases.dump.statement import Mention, Statement, Use, options, relation, value
from citadelle.model.parsing.quoting import identifier, literal, parse_list

# `invoke db.dump` writes these blocks. They are skipped, because the roles are created beforehand.
CREATED_ROLE = "DO 'BEGIN IF pg_catalog.to_regrole("
# Only a superuser may create these objects, and that superuser must remain their owner.
SUPERUSER_OWNED = ("EVENT TRIGGER", "FOREIGN DATA WRAPPER", "SUBSCRIPTION", "LANGUAGE")
EMPTY_PATH = "SELECT pg_catalog.set_config('search_path', '', false);"
MISPLACED = """BEGIN
  IF EXISTS (SELECT FROM pg_catalog.pg_extension
    JOIN pg_catalog.pg_namespace n ON n.oid = extnamespace
    JOIN pg_catalog.pg_available_extension_versions v ON (name, version) = (extname, extversion)
    WHERE extname = {} AND v.schema IS NULL AND nspname <> current_schema)
  THEN RAISE 'elle est ailleurs que dans %, que SCHEMA doit nommer', current_schema; END IF;
END"""
# These are the reasons for which a statement is not sent to PostgreSQL.
PSQL_COMMAND, BARRED_EXTENSION, SYSTEM_PRIVILEGE = "psql", "extension", "privilege"
SHARED_ROLE = "role"


@dataclass(frozen=True)
class Step:
    """A rewritten statement; ``number`` is its rank in the file, from 1, or 0 for one of ours.

    If a step with a ``remark`` fails, the load only says so, under that title.
    """

    number: int
    statement: Statement
    refusal: str = ""
    remark: str = ""


@dataclass(frozen=True)
class Roles:
    """How the roles of a dump map to the roles of the cluster.

    The session may switch to the ``kept`` roles. Everything of the ``merged`` roles goes to
    ``owner``. The ``ignored`` roles are granted nothing, and the ``new`` ones do not exist yet.

    Among the merged roles, ``cluster`` maps the internal ones to their names here, and ``former``
    is the application's role at the source. With ``same``, internal roles keep their grants. With
    ``apart``, the owner does not become a member of the kept roles.
    """

    owner: str
    kept: frozenset[str] = frozenset()
    merged: frozenset[str] = frozenset()
    ignored: frozenset[str] = frozenset()
    new: frozenset[str] = frozenset()
    cluster: Mapping[str, str] = field(default_factory=dict)
    former: str = ""
    same: bool = False
    apart: bool = False

    def here(self, mention: Mention, *, restrictive: bool = False) -> str:
        """Return the role that replaces a role of the dump."""
        use, role, _ = mention
        if role in self.cluster and (use is Use.SUBJECT or (use is Use.GRANTEE and self.same)):
            return self.cluster[role]
        # The owner never gains the rows that a policy gave to another role.
        if use is Use.SUBJECT and role and not (restrictive or role == self.former):
            return role
        return self.owner if role in self.merged or not role else role


@dataclass
class Rewriter:
    """One rewriting pass over a dump.

    ``present`` holds the kind and name of the objects created beforehand. ``reserved`` maps the
    superuser's objects to the privileges that a dump may grant on them. A ``trusted`` dump, taken
    from one of our servers, may grant any privilege, and has the image's locales. A ``script`` may
    drop and recreate anything, and ``database`` is the one whose settings it changes.
    """

    roles: Roles
    present: set[tuple[str, str]]
    reserved: Mapping[tuple[str, ...], Collection[str]]
    trusted: bool = False
    encoding: str = "UTF8"
    script: bool = False
    database: str = ""
    own_collations: Collection[str] = ()
    later: list[str] = field(default_factory=list)
    # The SQL that fills an extension's tables in the superuser's schemas, in a trusted dump.
    extension_rows: list[str] = field(default_factory=list)
    notes: dict[str, None] = field(default_factory=dict)
    # The objects that pass from one of the cluster's internal roles to the owner.
    given: list[str] = field(default_factory=list)
    _begun: bool = False
    # True once the dump has emptied the search path, and while its rows have it back.
    _emptied: bool = False
    _lent: bool = False
    _settings: dict[str, str] = field(default_factory=dict)

    def steps(self, items: Iterable[Item]) -> Iterator[Step | Rows]:
        """Yield what must be sent to PostgreSQL."""
        number = 0
        # The last statement, if it fills an extension's table: the superuser plays it later.
        diverted: Statement | None = None
        for item in items:
            if isinstance(item, Rows) and diverted:
                data = item.data + END_OF_ROWS if item.last else item.data
                self.extension_rows.append(data.decode(diverted.codec))
            elif isinstance(item, Rows):
                yield item
            elif isinstance(item, Statement):
                number += 1
                diverted = item if self._fills_extension(item) else None
                if diverted:
                    self.extension_rows.append(f"{item.text}\n")
                    continue
                yield from self._search_path(item)
                is_data = item.kind in ("insert", "large_object")
                self._begun |= is_data or item.takes_rows
                if is_data:
                    yield Step(number, item)
                else:
                    yield from self._steps(number, item)

    def _fills_extension(self, one: Statement) -> bool:
        if not self.trusted:
            return False
        if one.kind == "copy":
            key, right = ("TABLE", *relation(one.node.relation)), "INSERT"
        else:
            name, arguments = one.call
            parts = parse_list(arguments[0].replace(".", ",", 1)) if name == "setval" else ()
            key, right = ("SEQUENCE", *parts), "UPDATE"
        # In another schema, the application's code could put a table of its own under that name.
        return ("SCHEMA", *key[1:2]) in self.reserved and right not in self.reserved.get(
            key, [right]
        )

    def _search_path(self, statement: Statement) -> Iterator[Step]:
        """Give rows the application's search path, on which the functions that they run rely."""
        rows = self._emptied and (statement.kind == "insert" or statement.takes_rows)
        if rows != self._lent:
            self._lent = rows
            yield Step(0, Statement("RESET search_path;" if rows else EMPTY_PATH))
        if not self.script:
            name, values = statement.setting
            if name == "search_path":
                self._emptied = values == [""]

    def _steps(self, number: int, one: Statement) -> Iterator[Step]:
        kind, name = recognise.target(one)
        if kind == "DATABASE" or recognise.connected(one) is not None:
            yield from self._connection(one, name) if self.script else ()
        elif self._needless(one, kind) or self._defer(one, kind, name):
            return
        elif refusal := self._refusal(one, name):
            yield Step(number, one, refusal)
        elif (kind, name) in self.present and one.creates:
            yield from self._existing(number, one, kind, name)
        elif (actor := recognise.actor(one)) is not None:
            yield Step(number, self._acting(one, actor, local=one.node.is_local))
        elif one.kind == "create_user_mapping" and one.roles:
            yield from self._mapping(number, one)
        else:
            yield Step(number, self._with_roles(self.translated(one)))

    def translated(self, one: Statement) -> Statement:
        """Return a statement with the locales that it has here."""
        if self.trusted:
            return one
        return dump_locales.with_collations(one, self.encoding, self.own_collations)

    def _connection(self, one: Statement, database: str) -> Iterator[Step]:
        r"""As with psql, what a script sets on its database applies from its next \connect."""
        if one.kind == "alter_database_set" and database == self.database:
            _, name, text = recognise.assigned(one)
            kept = {k: v for k, v in self._settings.items() if name not in (k, "")}
            self._settings = kept if text is None else kept | {name: text}
        elif one.kind == "psql":
            yield from (Step(0, Statement(sql)) for sql in ("RESET ALL;", "RESET ROLE;"))
            for name, text in role_settings.portable(self._settings, self.encoding).items():
                sql = Statement(role_settings.assignment(name, text), one.codec)
                yield Step(0, sql, remark=f"réglage {name}, pendant le script")

    def _needless(self, one: Statement, kind: str) -> bool:
        name, values = one.setting
        if name == "default_tablespace" and any(values):
            self.notes[f"Ce qui était dans le tablespace {values[0]} est avec le reste."] = None
            return True
        if not (self._begun or self.script) and recognise.cleans(one):
            return True
        self._begun |= one.creates
        grantees = {found.role for found in one.roles if found.use is Use.GRANTEE}
        return any(
            (
                recognise.prints_only(one),
                one.kind == "create_extension" and one.node.extname == "plpgsql",
                one.text.startswith(CREATED_ROLE),
                recognise.is_audit_trigger(one),
                one.kind == "alter_owner" and kind in SUPERUSER_OWNED,
                # The application refreshes its materialized views under its own policies.
                self.trusted and name == "row_security",
                # A script's grant to a cluster role is played as written, with the owner's rights.
                grantees and grantees <= self.roles.ignored and not self.script,
            )
        )

    def _refusal(self, one: Statement, name: str) -> str:
        if one.kind == "psql":
            return PSQL_COMMAND
        # PostgreSQL lets a role change its own password and settings, which outlive the load.
        if one.kind == "alter_role_set":
            return "" if self.roles.owner in self.roles.new else SHARED_ROLE
        if one.kind == "alter_role" and "password" in options(one.node.options):
            return SHARED_ROLE
        if one.kind == "create_extension" and name in extensions.BARRED:
            return "" if ("EXTENSION", name) in self.present else f"{BARRED_EXTENSION}:{name}"
        found = Privilege.of(one)
        return SYSTEM_PRIVILEGE if found and self._allowed(found) == () else ""

    def _existing(self, number: int, one: Statement, kind: str, name: str) -> Iterator[Step]:
        """Yield what is left to do of the creation of an object that the superuser has created."""
        if not (self.script or one.roles) or kind not in ("SCHEMA", "EXTENSION"):
            return
        keyword = one.tokens()[1]
        clause = [] if one.node.if_not_exists else [((keyword.end, keyword.end), " IF NOT EXISTS")]
        yield Step(number, self._with_roles(one.edited(clause)))
        for found in one.roles:
            sql = f"ALTER SCHEMA {identifier(name)} OWNER TO {identifier(self.roles.here(found))};"
            yield Step(0, replace(one, text=sql))
        if kind == "EXTENSION" and "schema" not in options(one.node.options):
            check = f"DO {literal(MISPLACED.format(literal(name)))};"
            yield Step(0, replace(one, text=check), remark=f"le schéma de l'extension {name}")

    def _acting(self, one: Statement, role: str, *, local: bool = False) -> Statement:
        """Return the statement that switches the session to a role, or back to its initial one."""
        roles = self.roles
        if role and role not in (roles.owner, *roles.kept, *roles.merged):
            self.notes[f"Ce qui se fait sous le rôle {role} est fait sous {roles.owner}."] = None
        name = identifier(role if role in roles.kept else roles.owner)
        verb = "SET LOCAL" if local else "SET"
        return replace(one, text=f"{verb} ROLE {name if role else 'TO DEFAULT'};")

    def _mapping(self, number: int, one: Statement) -> Iterator[Step]:
        """Have a role create its own user mapping; the owner must not get another's password."""
        roles, role = self.roles, one.roles[0].role or self.roles.owner
        if role not in (roles.owner, roles.former, *roles.kept):
            self.notes[f"Correspondance (USER MAPPING) de {role} non reprise."] = None
            return
        yield Step(0, self._acting(one, role))
        yield Step(number, self._with_roles(one))
        yield Step(0, self._acting(one, ""))

    def _with_roles(self, one: Statement) -> Statement:
        roles, edits = self.roles, []
        restrictive = one.kind == "create_policy" and not one.node.permissive
        for found in one.roles:
            here = roles.here(found, restrictive=restrictive)
            if found.use is Use.SUBJECT and found.role in roles.merged and here != roles.owner:
                note = f"Les politiques (POLICY) de {found.role} ne passent pas à {roles.owner}."
                self.notes[note] = None
            if found.use is Use.OWNER and found.role in roles.cluster:
                head = one.edited([((found.span[0], len(one.text) * 4), "")]).text.split()
                self.given.append(" ".join(head[1:]).rpartition(" OWNER TO")[0] or " ".join(head))
            if here != found.role:
                edits.append((found.span, identifier(here)))
        if edits and one.kind == "create_schema" and not one.node.schemaname:
            at = next(token.start for token in one.tokens() if token.word == "authorization")
            edits.append(((at, at), f"{identifier(one.roles[0].role or roles.owner)} "))
        return one.edited(edits)

    def _defer(self, one: Statement, kind: str, name: str) -> bool:
        """Leave to the superuser what only it can do, and tell whether that is all."""
        node, there = one.node, (kind, name) in self.present and kind != "SCHEMA"
        grantees = [found for found in one.roles if found.use is Use.GRANTEE]
        if self._defer_publication(one, name):
            return True
        if there and one.kind == "comment":
            what = f"{kind.removeprefix('FOREIGN ')} {identifier(name)}"
            self.later.append(f"COMMENT ON {what} IS {literal(node.comment)};")
        elif self.trusted and (Use.DEFAULTS, True) in (
            (found.use, found.role in self.roles.cluster) for found in one.roles
        ):
            # Moved to the owner, these defaults would expose all the application's future objects.
            mapped = ((found.span, identifier(self.roles.here(found))) for found in grantees)
            self.later.append(one.edited(mapped).text)
        elif any(found.role in self.roles.ignored for found in grantees):
            return False
        else:
            return (there and one.kind == "alter_owner") or self._defer_privilege(one)
        return True

    def _defer_publication(self, one: Statement, name: str) -> bool:
        """Defer a publication of all tables or of a schema, and a script's DROP of the former."""
        node = one.node
        if one.kind == "create_publication" and node.for_all_tables:
            self.present.add(("PUBLICATION", name))
            pairs = options(node.options).items()
            listed = ", ".join(
                f"{identifier(k)} = {literal(value(v.arg) if v.HasField('arg') else 'on')}"
                for k, v in pairs
            )
            clause = f" WITH ({listed})" if listed else ""
            self.later.append(f"CREATE PUBLICATION {identifier(name)} FOR ALL TABLES{clause};")
        elif schema := _published_schema(one):
            clause = f"ADD TABLES IN SCHEMA {identifier(schema)}"
            self.later.append(f"ALTER PUBLICATION {identifier(name)} {clause};")
        elif one.kind == "drop" and (key := recognise.dropped(one)) in self.present:
            if key[0] != "PUBLICATION":
                return False
            self.present.remove(key)
            self.later.append(f"DROP PUBLICATION {identifier(key[1])};")
        else:
            return False
        return True

    def _allowed(self, privilege: Privilege) -> tuple[Right, ...] | None:
        """Return the privileges that may be applied, or None unless the object is reserved."""
        allowed = self.reserved.get(privilege.key)
        if privilege.default or allowed is None:
            return None
        if self.trusted or not privilege.grants:
            return privilege.rights
        if privilege.option:
            return ()
        return tuple(
            Right(name, asked.columns)
            for name in allowed
            for asked in privilege.rights
            if asked.name in (name, "ALL")
        )

    def _defer_privilege(self, statement: Statement) -> bool:
        """Defer a privilege on the superuser's objects, such as an extension's function."""
        privilege = Privilege.of(statement)
        if privilege is None:
            return False
        rights = self._allowed(privilege)
        if rights is None:
            return False
        if not rights and privilege.name[0] in ("pg_catalog", "information_schema"):
            return False
        if not rights:
            self.notes[f"Non repris, car l'objet est au superutilisateur : {statement.text}"] = None
            return True
        if privilege.kind == "TABLE" and {*rights} != {*privilege.rights}:
            most = ", ".join(right.name for right in rights)
            self.notes[f"{'.'.join(privilege.name)} est à une extension : {most} au plus."] = None
        grantee = identifier(self.roles.here(statement.roles[0])) if statement.roles else PUBLIC
        self.later.append(replace(privilege, rights=rights).sql(grantee))
        return True


def _published_schema(one: Statement) -> str:
    """Return the schema that a statement adds to a publication, or ""."""
    if one.kind != "alter_publication" or one.node.action != pg.AP_AddObjects:
        return ""
    first, *others = (found.publication_obj_spec for found in one.node.pubobjects)
    whole = first.pubobjtype == pg.PUBLICATIONOBJ_TABLES_IN_SCHEMA and not others
    return str(first.name) if whole else ""
