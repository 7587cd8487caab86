"""Recognise the statements that a load treats apart: on the database, on privileges, and so on."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass

from postgast import pg_query_pb2 as pg

from citadelle.databases.dump.statement import (
    Node,
    Statement,
    Use,
    names,
    object_name,
    options,
    restored,
    unquoted,
    value,
)
from citadelle.model.parsing.quoting import LISTS, format_list, identifier

PUBLIC = "PUBLIC"
# config/postgresql/base.sql.j2 recreates this event trigger in a database that has audited tables.
AUDIT_TRIGGER = "citadelle_audit"
# The words of SQL for the kinds of object whose name in the tree is another.
KINDS = {"FDW": "FOREIGN DATA WRAPPER", "LARGEOBJECT": "LARGE OBJECT"}
HARMLESS_COMMAND = re.compile(
    r"(?:q?echo|timing|pset|set (?:ON_ERROR_STOP|ECHO|QUIET|VERBOSITY)|(?:un)?restrict"
    r"|encoding SQL_ASCII)\b"
)
DROPS = (pg.AT_DropConstraint, pg.AT_DropIdentity, pg.AT_ColumnDefault)


def kind_of(code: int) -> str:
    """Return the words of SQL for a kind of object."""
    name = str(pg.ObjectType.Name(code)).removeprefix("OBJECT_")
    return KINDS.get(name, name.replace("_", " "))


def target(one: Statement) -> tuple[str, str]:
    """Return the kind and the name of the object without a schema that a statement is about."""
    node = one.node
    match one.kind:
        case "comment" | "sec_label":
            kind, name = kind_of(node.objtype), value(node.object)
        case "alter_owner":
            kind, name = kind_of(node.object_type), value(node.object)
        case "grant" if node.objtype in (pg.OBJECT_DATABASE, pg.OBJECT_LARGEOBJECT):
            kind, name = kind_of(node.objtype), value(node.objects[0])
        case "createdb" | "dropdb" | "alter_database" | "alter_database_set":
            kind, name = "DATABASE", node.dbname
        case "alter_role_set" if node.database:
            kind, name = "DATABASE", node.database
        case _:
            kind, field = OWN_NAMES.get(one.kind, ("", ""))
            name = getattr(node, field) if field else ""
    return kind, restored(name)


# These statements have the name of their object in a field of their own.
OWN_NAMES = {
    "create_schema": ("SCHEMA", "schemaname"),
    "create_extension": ("EXTENSION", "extname"),
    **dict.fromkeys(
        ("create_foreign_server", "alter_foreign_server"), ("FOREIGN SERVER", "servername")
    ),
    **dict.fromkeys(("create_publication", "alter_publication"), ("PUBLICATION", "pubname")),
    **dict.fromkeys(("create_event_trig", "alter_event_trig"), ("EVENT TRIGGER", "trigname")),
}


def is_audit_trigger(one: Statement) -> bool:
    """Tell whether a statement is about Citadelle's own event trigger."""
    return target(one) == ("EVENT TRIGGER", AUDIT_TRIGGER)


def drops_one(one: Statement) -> bool:
    """Tell whether a statement does nothing but drop one object, constraint or default."""
    if one.kind == "alter_table":
        first, *others = (command.alter_table_cmd for command in one.node.cmds)
        return not others and first.subtype in DROPS and not first.HasField("def")
    if one.kind == "alter_domain":
        return bool(one.node.subtype == "X")
    return one.kind == "drop_user_mapping" or (one.kind == "drop" and len(one.node.objects) == 1)


def dropped(one: Statement) -> tuple[str, str]:
    """Return the kind and the name of the first object of a DROP, if it has no schema."""
    return kind_of(one.node.remove_type), value(one.node.objects[0])


def psql_commands(one: Statement) -> list[str]:
    """Return the commands on a line of psql, each with its unquoted arguments."""
    bare = re.sub(r"""'(?:[^'\\]|\\.)*'|"[^"]*\"""", "", one.text) if one.kind == "psql" else ""
    return [command.strip() for command in bare.split("\\") if command.strip()]


def prints_only(one: Statement) -> bool:
    """Tell whether a line of psql only changes what it prints, when it stops or what it accepts."""
    commands = psql_commands(one)
    return bool(commands) and all(map(HARMLESS_COMMAND.match, commands))


def cleans(one: Statement) -> bool:
    """Tell whether pg_dump --clean may write this statement before its first CREATE."""
    # It replaces a view that is part of a circular dependency by one that reads no table.
    emptied = one.kind == "view" and one.node.replace and not one.node.query.select_stmt.from_clause
    unlinks = one.call[0] == "lo_unlink"
    return emptied or unlinks or drops_one(one) or one.kind == "drop_subscription"


def added_constraint(one: Statement) -> str:
    """Return the name of the constraint that a statement adds, if it could be NOT VALID."""
    if one.kind != "alter_table" or len(one.node.cmds) > 1 or not one.text.endswith(";"):
        return ""
    found = getattr(one.node.cmds[0].alter_table_cmd, "def").constraint
    return restored(found.conname) * (found.contype in (pg.CONSTR_FOREIGN, pg.CONSTR_CHECK))


def actor(one: Statement) -> str | None:
    """Return the role to which a statement switches the session; "" for its initial role."""
    name, values = one.setting
    if one.kind != "variable_set" or name not in ("role", "session_authorization"):
        return None
    return values[0] if values and values != ["none"] else ""


def connected(one: Statement) -> str | None:
    r"""Return the database that a \connect leads to; "" if it stays in the same one."""
    if one.kind != "psql" or not (found := re.match(r"\\c(?:onnect)?(?:\s+|$)(.*)", one.text)):
        return None
    if dsn := re.search(r"""dbname='((?:[^'\\]|\\.)*)'""", found[1]):
        return re.sub(r"\\(.)", r"\1", dsn[1]).replace('""', '"')
    name = re.match(r'(?:"[^"]*")+|[^\s;]*', found[1])
    return "" if not name or name[0] == "-" else unquoted(name[0])


def assigned(one: Statement) -> tuple[str, str, str | None]:
    """Return the role, the name and the value of an ALTER ROLE or ALTER DATABASE … SET.

    The role is empty for every role, and the name for RESET ALL. The value is None for a RESET.
    """
    role = restored(one.node.role.rolename) if one.kind == "alter_role_set" else ""
    change = one.node.setstmt
    name, items = change.name.lower(), [value(item) for item in change.args]
    if change.kind != pg.VAR_SET_VALUE:
        return role, name, None
    return role, name, format_list(items) if name in LISTS else ", ".join(items)


def creation_options(one: Statement) -> dict[str, str]:
    """Return the options of a CREATE DATABASE, with their names in capitals."""
    return {name.upper(): value(found.arg) for name, found in options(one.node.options).items()}


@dataclass(frozen=True)
class Privilege:
    """A GRANT or a REVOKE of privileges on one object, for one role.

    ``rights`` pairs each privilege with its columns, and ``arguments`` are a routine's types. For
    default privileges, ``name`` is their schema, if they have one.
    """

    grants: bool
    rights: tuple[tuple[str, tuple[str, ...]], ...]
    kind: str
    name: tuple[str, ...]
    arguments: tuple[tuple[tuple[str, ...], bool], ...] | None
    role: str
    option: bool
    default: bool

    @classmethod
    def of(cls, one: Statement) -> Privilege | None:
        """Return what a statement grants or revokes, if it has that shape."""
        if not (default := one.kind == "alter_default_privileges") and one.kind != "grant":
            return None
        node = one.node.action if default else one.node
        single = default or (node.targtype == pg.ACL_TARGET_OBJECT and len(node.objects) == 1)
        roles = [found.role for found in one.roles if found.use is Use.GRANTEE]
        public = node.grantees[0].role_spec.roletype == pg.ROLESPEC_PUBLIC
        if not single or len(node.grantees) > 1 or not (public or any(roles)):
            return None
        if default:
            schemas = options(one.node.options).get("schemas")
            name, arguments = names(schemas.arg.list.items if schemas else ()), None
        else:
            name, arguments = object_name(node.objects[0]), _arguments(node.objects[0])
        listed = (found.access_priv for found in node.privileges)
        rights = tuple((found.priv_name.upper() or "ALL", names(found.cols)) for found in listed)
        what = (rights or (("ALL", ()),), kind_of(node.objtype), name, arguments)
        return cls(node.is_grant, *what, PUBLIC if public else roles[0], node.grant_option, default)

    @property
    def key(self) -> tuple[str, ...]:
        """The object, as load_job.RESERVED names it."""
        return ("FUNCTION" if self.arguments is not None else self.kind, *self.name)

    def described(self, schema: str = "") -> str:
        """Return a text that no version of pg_dump changes; ``schema`` is the current one."""
        rights = ",".join(f"{r}({','.join(cols)})" if cols else r for r, cols in self.rights)
        head = f"{'GRANT' if self.grants else 'REVOKE'} {rights} ON {self.kind}"
        tail = " WITH GRANT OPTION" * self.option
        if self.default:
            where = "".join(f" IN SCHEMA {name}" for name in self.name)
            return f"ALTER DEFAULT PRIVILEGES{where} {head}S{tail}"
        bare = schema and len(self.name) == 1 and self.kind in IN_A_SCHEMA
        name = ".".join((schema, *self.name) if bare else self.name)
        if self.arguments is not None:
            name += f"({','.join(parts[-1] + '[]' * array for parts, array in self.arguments)})"
        return f"{head} {name}{tail}"

    def sql(self, grantee: str) -> str:
        """Return SQL made of keywords and quoted names alone, which a superuser can run."""
        rights = ", ".join(
            (right if right.isalpha() else identifier(right))
            + (f" ({', '.join(map(identifier, columns))})" if columns else "")
            for right, columns in self.rights
        )
        name = _quoted(self.name)
        if self.arguments is not None:
            name += f"({', '.join(_quoted(parts) + '[]' * n for parts, n in self.arguments)})"
        if self.grants:
            option = " WITH GRANT OPTION" * self.option
            return f"GRANT {rights} ON {self.kind} {name} TO {grantee}{option};"
        option = "GRANT OPTION FOR " * self.option
        return f"REVOKE {option}{rights} ON {self.kind} {name} FROM {grantee};"


IN_A_SCHEMA = ("TABLE", "SEQUENCE", "FUNCTION", "TYPE")


def _arguments(node: Node) -> tuple[tuple[tuple[str, ...], bool], ...] | None:
    if not node.HasField("object_with_args") or node.object_with_args.args_unspecified:
        return None
    types: Iterator[Node] = (one.type_name for one in node.object_with_args.objargs)
    return tuple((names(one.names), bool(one.array_bounds)) for one in types)


def _quoted(parts: tuple[str, ...]) -> str:
    return ".".join(map(identifier, parts))
