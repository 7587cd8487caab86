"""Recognise the statements that a load treats apart: on the database, on privileges, and so on.

The fields of a statement's ``node`` are those of PostgreSQL's parsenodes.h.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import NamedTuple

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
# Objects of these kinds belong to a schema, which an old pg_dump leaves out of their names.
IN_A_SCHEMA = ("TABLE", "SEQUENCE", "FUNCTION", "TYPE")
# Each of these statements is about one kind of object, and has its name in this field.
NAME_FIELDS = {
    "createdb": ("DATABASE", "dbname"),
    "dropdb": ("DATABASE", "dbname"),
    "alter_database": ("DATABASE", "dbname"),
    "alter_database_set": ("DATABASE", "dbname"),
    "create_schema": ("SCHEMA", "schemaname"),
    "create_extension": ("EXTENSION", "extname"),
    "create_foreign_server": ("FOREIGN SERVER", "servername"),
    "alter_foreign_server": ("FOREIGN SERVER", "servername"),
    "create_publication": ("PUBLICATION", "pubname"),
    "alter_publication": ("PUBLICATION", "pubname"),
    "create_event_trig": ("EVENT TRIGGER", "trigname"),
    "alter_event_trig": ("EVENT TRIGGER", "trigname"),
}
# These commands of ALTER TABLE drop something, except that the last one may also set a default.
DROPS = (pg.AT_DropConstraint, pg.AT_DropIdentity, pg.AT_ColumnDefault)
# The subtype of ALTER DOMAIN … DROP CONSTRAINT.
DROP_DOMAIN_CONSTRAINT = "X"

# The following patterns read psql's commands, which the parser does not know.
HARMLESS_COMMAND = re.compile(
    r"(?:q?echo|timing|pset|set (?:ON_ERROR_STOP|ECHO|QUIET|VERBOSITY)|(?:un)?restrict"
    r"|encoding SQL_ASCII)\b"
)
QUOTED_ARGUMENT = re.compile(r"""'(?:[^'\\]|\\.)*'|"[^"]*\"""")
CONNECT = re.compile(r"\\c(?:onnect)?(?:\s+|$)(?P<arguments>.*)")
DBNAME = re.compile(r"""dbname='(?P<name>(?:[^'\\]|\\.)*)'""")
FIRST_ARGUMENT = re.compile(r'(?:"[^"]*")+|[^\s;]*')


def kind_of(code: int) -> str:
    """Return the words of SQL for a kind of object."""
    name = str(pg.ObjectType.Name(code)).removeprefix("OBJECT_")
    return KINDS.get(name, name.replace("_", " "))


def target(statement: Statement) -> tuple[str, str]:
    """Return the kind and the name of the object without a schema that a statement is about."""
    node = statement.node
    match statement.kind:
        case "comment" | "sec_label":
            return kind_of(node.objtype), value(node.object)
        case "alter_owner":
            return kind_of(node.object_type), value(node.object)
        case "grant" if node.objtype in (pg.OBJECT_DATABASE, pg.OBJECT_LARGEOBJECT):
            return kind_of(node.objtype), value(node.objects[0])
        case "alter_role_set" if node.database:
            return "DATABASE", restored(node.database)
        case statement_kind if statement_kind in NAME_FIELDS:
            object_kind, field = NAME_FIELDS[statement_kind]
            return object_kind, restored(getattr(node, field))
        case _:
            return "", ""


def is_audit_trigger(statement: Statement) -> bool:
    """Tell whether a statement is about Citadelle's own event trigger."""
    return target(statement) == ("EVENT TRIGGER", AUDIT_TRIGGER)


def drops_one(statement: Statement) -> bool:
    """Tell whether a statement does nothing but drop one object, constraint or default."""
    node = statement.node
    match statement.kind:
        case "alter_table" if len(node.cmds) == 1:
            command = node.cmds[0].alter_table_cmd
            sets_default = command.HasField("def")
            return command.subtype in DROPS and not sets_default
        case "alter_domain":
            return bool(node.subtype == DROP_DOMAIN_CONSTRAINT)
        case "drop":
            return len(node.objects) == 1
        case "drop_user_mapping":
            return True
        case _:
            return False


def dropped(statement: Statement) -> tuple[str, str]:
    """Return the kind and the name of the first object of a DROP, if it has no schema."""
    return kind_of(statement.node.remove_type), value(statement.node.objects[0])


def psql_commands(statement: Statement) -> list[str]:
    """Return the commands on a line of psql, each with its unquoted arguments."""
    if statement.kind != "psql":
        return []
    # A backslash between quotes does not begin a command.
    commands = QUOTED_ARGUMENT.sub("", statement.text).split("\\")
    return [command.strip() for command in commands if command.strip()]


def prints_only(statement: Statement) -> bool:
    """Tell whether a line of psql only changes what it prints, when it stops or what it accepts."""
    commands = psql_commands(statement)
    return bool(commands) and all(HARMLESS_COMMAND.match(command) for command in commands)


def cleans(statement: Statement) -> bool:
    """Tell whether pg_dump --clean may write this statement before its first CREATE."""
    node = statement.node
    match statement.kind:
        case "view":
            # It replaces a view that is part of a circular dependency by one that reads no table.
            return bool(node.replace) and not node.query.select_stmt.from_clause
        case "select":
            function, _ = statement.call
            return function == "lo_unlink"
        case "drop_subscription":
            return True
        case _:
            return drops_one(statement)


def added_constraint(statement: Statement) -> str:
    """Return the name of the constraint that a statement adds, if it could be NOT VALID."""
    if statement.kind != "alter_table":
        return ""
    commands = statement.node.cmds
    if len(commands) > 1 or not statement.text.endswith(";"):
        return ""
    # The name of this field is a keyword of Python.
    constraint = getattr(commands[0].alter_table_cmd, "def").constraint
    if constraint.contype not in (pg.CONSTR_FOREIGN, pg.CONSTR_CHECK):
        return ""
    return restored(constraint.conname)


def actor(statement: Statement) -> str | None:
    """Return the role to which a statement switches the session; "" for its initial role."""
    if statement.kind != "variable_set":
        return None
    name, values = statement.setting
    if name not in ("role", "session_authorization"):
        return None
    if not values or values == ["none"]:
        return ""
    return values[0]


def connected(statement: Statement) -> str | None:
    r"""Return the database that a \connect leads to; "" if it stays in the same one."""
    if statement.kind != "psql":
        return None
    command = CONNECT.match(statement.text)
    if not command:
        return None
    # For an unusual name, pg_dump writes a connection string, which is quoted twice.
    if dbname := DBNAME.search(command["arguments"]):
        unescaped = re.sub(r"\\(.)", r"\1", dbname["name"])
        return unescaped.replace('""', '"')
    name = FIRST_ARGUMENT.match(command["arguments"])
    if not name or name[0] == "-":
        return ""
    return unquoted(name[0])


def assigned(statement: Statement) -> tuple[str, str, str | None]:
    """Return the role, the name and the value of an ALTER ROLE or ALTER DATABASE … SET.

    The role is empty for every role, and the name for RESET ALL. The value is None for a RESET.
    """
    node = statement.node
    role = restored(node.role.rolename) if statement.kind == "alter_role_set" else ""
    name = node.setstmt.name.lower()
    if node.setstmt.kind != pg.VAR_SET_VALUE:
        return role, name, None
    items = [value(item) for item in node.setstmt.args]
    text = format_list(items) if name in LISTS else ", ".join(items)
    return role, name, text


def creation_options(statement: Statement) -> dict[str, str]:
    """Return the options of a CREATE DATABASE, with their names in capitals."""
    given = options(statement.node.options)
    return {name.upper(): value(option.arg) for name, option in given.items()}


class Right(NamedTuple):
    """A privilege such as SELECT, and the columns to which it is limited, if any."""

    name: str
    columns: tuple[str, ...] = ()

    def described(self) -> str:
        """Return the privilege and its columns, without quotes or spaces."""
        if not self.columns:
            return self.name
        return f"{self.name}({','.join(self.columns)})"

    def sql(self) -> str:
        """Return the privilege and its columns, with everything quoted but a plain word."""
        name = self.name if self.name.isalpha() else identifier(self.name)
        if not self.columns:
            return name
        return f"{name} ({', '.join(map(identifier, self.columns))})"


class ArgumentType(NamedTuple):
    """The type of a routine's argument; ``name`` has its schema if that is written."""

    name: tuple[str, ...]
    is_array: bool

    def described(self) -> str:
        """Return the type without its schema, which only some versions of pg_dump write."""
        name = self.name[-1]
        return f"{name}[]" if self.is_array else name

    def sql(self) -> str:
        """Return the quoted type."""
        name = _quoted(self.name)
        return f"{name}[]" if self.is_array else name


@dataclass(frozen=True)
class Privilege:
    """A GRANT or a REVOKE of privileges on one object, for one role."""

    # This is false for a REVOKE.
    grants: bool
    rights: tuple[Right, ...]
    kind: str
    # For default privileges, this is their schema, if they have one.
    name: tuple[str, ...]
    # This is None unless the object is a routine whose arguments are written.
    arguments: tuple[ArgumentType, ...] | None
    role: str
    # The statement has WITH GRANT OPTION, or GRANT OPTION FOR.
    option: bool
    # The statement is an ALTER DEFAULT PRIVILEGES.
    default: bool

    @classmethod
    def of(cls, statement: Statement) -> Privilege | None:
        """Return what a statement grants or revokes, if it has that shape."""
        is_default = statement.kind == "alter_default_privileges"
        if is_default:
            grant = statement.node.action
            name = _schemas_of_defaults(statement.node)
            arguments = None
        elif statement.kind == "grant" and _has_one_object(statement.node):
            grant = statement.node
            name = object_name(grant.objects[0])
            arguments = _argument_types(grant.objects[0])
        else:
            return None
        role = _only_grantee(statement, grant)
        if not role:
            return None
        return cls(
            grants=grant.is_grant,
            rights=_rights(grant),
            kind=kind_of(grant.objtype),
            name=name,
            arguments=arguments,
            role=role,
            option=grant.grant_option,
            default=is_default,
        )

    @property
    def key(self) -> tuple[str, ...]:
        """The object, as superuser_steps.RESERVED names it."""
        kind = self.kind if self.arguments is None else "FUNCTION"
        return (kind, *self.name)

    def described(self, schema: str = "") -> str:
        """Return a text that no version of pg_dump changes; ``schema`` is the current one."""
        verb = "GRANT" if self.grants else "REVOKE"
        rights = ",".join(right.described() for right in self.rights)
        option = " WITH GRANT OPTION" if self.option else ""
        if self.default:
            where = "".join(f" IN SCHEMA {name}" for name in self.name)
            return f"ALTER DEFAULT PRIVILEGES{where} {verb} {rights} ON {self.kind}S{option}"
        name = ".".join(self.name)
        if schema and len(self.name) == 1 and self.kind in IN_A_SCHEMA:
            name = f"{schema}.{name}"
        if self.arguments is not None:
            types = ",".join(argument.described() for argument in self.arguments)
            name += f"({types})"
        return f"{verb} {rights} ON {self.kind} {name}{option}"

    def sql(self, grantee: str) -> str:
        """Return SQL made of keywords and quoted names alone, which a superuser can run."""
        rights = ", ".join(right.sql() for right in self.rights)
        name = _quoted(self.name)
        if self.arguments is not None:
            types = ", ".join(argument.sql() for argument in self.arguments)
            name += f"({types})"
        if self.grants:
            option = " WITH GRANT OPTION" if self.option else ""
            return f"GRANT {rights} ON {self.kind} {name} TO {grantee}{option};"
        option = "GRANT OPTION FOR " if self.option else ""
        return f"REVOKE {option}{rights} ON {self.kind} {name} FROM {grantee};"


def _has_one_object(grant: Node) -> bool:
    """Tell whether a GRANT names one object, rather than several or all those of a schema."""
    return bool(grant.targtype == pg.ACL_TARGET_OBJECT) and len(grant.objects) == 1


def _schemas_of_defaults(node: Node) -> tuple[str, ...]:
    """Return the schemas to which an ALTER DEFAULT PRIVILEGES is limited."""
    schemas = options(node.options).get("schemas")
    return names(schemas.arg.list.items) if schemas else ()


def _only_grantee(statement: Statement, grant: Node) -> str:
    """Return the role that a GRANT is for; "" if it has several, or one such as CURRENT_USER."""
    if len(grant.grantees) > 1:
        return ""
    if grant.grantees[0].role_spec.roletype == pg.ROLESPEC_PUBLIC:
        return PUBLIC
    roles = [mention.role for mention in statement.roles if mention.use is Use.GRANTEE]
    return roles[0] if roles else ""


def _rights(grant: Node) -> tuple[Right, ...]:
    """Return the privileges of a GRANT. The tree has none for ALL, and no name for ALL (column)."""
    if not grant.privileges:
        return (Right("ALL"),)
    rights = []
    for item in grant.privileges:
        privilege = item.access_priv
        rights.append(Right(privilege.priv_name.upper() or "ALL", names(privilege.cols)))
    return tuple(rights)


def _argument_types(node: Node) -> tuple[ArgumentType, ...] | None:
    if not node.HasField("object_with_args") or node.object_with_args.args_unspecified:
        return None
    types = []
    for argument in node.object_with_args.objargs:
        type_name = argument.type_name
        types.append(ArgumentType(names(type_name.names), bool(type_name.array_bounds)))
    return tuple(types)


def _quoted(parts: tuple[str, ...]) -> str:
    return ".".join(map(identifier, parts))
