"""Ask PostgreSQL's parser what a statement is, and where each name stands in its text. Pure.

A statement is changed by replacing spans of its text: a tree is never printed back as SQL. One that
does not parse, such as a table WITH OIDS, has no kind and goes to the server as it is.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import Enum, auto
from functools import cached_property
from itertools import pairwise
from typing import Any, NamedTuple

import postgast
from google.protobuf.message import DecodeError
from postgast import pg_query_pb2 as pg

from citadelle.base.errors import CitadelleError

# A message of libpg_query's protobuf schema, which follows PostgreSQL's parsenodes.h.
Node = Any
# A span counts the bytes of the text in UTF-8, as the parser does.
Span = tuple[int, int]

# Rows are recognised by their first words, and never parsed.
INSERT = re.compile(r'(?i)INSERT\s+INTO\s+((?:"[^"]*"|[\w.$])+)')
LARGE_OBJECT = re.compile(r"SELECT (?:pg_catalog\.)?lo(?:_create?|_open|_close|write)\(")
# Longer statements are not scanned. With more tokens, a tree could overflow the parser's stack.
MAX_CHARACTERS, MAX_TOKENS = 1 << 20, 10_000
# The parser takes only valid UTF-8: each invalid byte becomes a private character of the same size.
HIDDEN = {0xDC00 + byte: 0xF700 + byte for byte in range(128, 256)}
RESTORED = {private: invalid for invalid, private in HIDDEN.items()}


class Use(Enum):
    """What a statement does with a role."""

    OWNER = auto()
    DEFAULTS = auto()
    MAPPING = auto()
    GRANTEE = auto()
    SUBJECT = auto()


class Mention(NamedTuple):
    """A role in a statement; ``role`` is empty for SESSION_USER."""

    use: Use
    role: str
    span: Span


class Token(NamedTuple):
    """A token; ``word`` is its text, in lower case unless it is quoted."""

    word: str
    start: int
    end: int


@dataclass(frozen=True)
class Statement:
    """One SQL statement or psql meta-command, and the line of the file where it begins.

    ``backslashes`` is true while standard_conforming_strings is off.
    """

    text: str
    codec: str = "utf-8"
    line: int = 0
    backslashes: bool = False

    def __post_init__(self) -> None:
        """Refuse a NUL: clients drop what follows it, with the quote that closes a name."""
        if "\0" in self.text:
            raise CitadelleError("Ce fichier n'est pas un pg_dump : son SQL contient un octet nul.")

    @property
    def data(self) -> bytes:
        """The text in the file's encoding."""
        return self.text.encode(self.codec, "surrogateescape")

    @cached_property
    def _source(self) -> str:
        """The text as the parser can take it, with every byte at the same offset."""
        text = self.text if self.text.isascii() else self.text.translate(HIDDEN)
        if self.backslashes:
            return re.sub(r"\\.", lambda pair: "''" if pair[0] == "\\'" else pair[0], text)
        return text

    def tokens(self) -> list[Token]:
        """Return the tokens, without the comments."""
        if len(self.text) > MAX_CHARACTERS:
            return []
        try:
            scanned = postgast.scan(self._source).tokens
        except postgast.PgQueryError:
            return []
        source, found = self._source.encode(), []
        for one in (one for one in scanned if one.token not in (pg.C_COMMENT, pg.SQL_COMMENT)):
            word = source[one.start : one.end]
            quoted = word.endswith((b"'", b'"', b"$"))
            found.append(Token((word if quoted else word.lower()).decode(), one.start, one.end))
        return found

    @cached_property
    def _tree(self) -> tuple[str, Node]:
        if self.text.startswith("\\"):
            return "psql", None
        if INSERT.match(self.text):
            return "insert", None
        if LARGE_OBJECT.match(self.text):
            return "large_object", None
        for source in self._outlines():
            with suppress(DecodeError, postgast.PgQueryError):
                if len(found := postgast.parse(source).stmts) == 1:
                    kind = str(found[0].stmt.WhichOneof("node"))
                    return kind.removesuffix("_stmt"), getattr(found[0].stmt, kind)
        return "", None

    def _outlines(self) -> Iterator[str]:
        """Yield the text, then the same with 1 in place of its nested expressions.

        protobuf refuses a tree of more than fifty levels, which a long concatenation has.
        """
        if len(self.text) < MAX_TOKENS or 0 < len(self.tokens()) < MAX_TOKENS:
            yield self._source
        for level in (2, 1):
            source, depth, start, kept = bytearray(self._source.encode()), 0, 0, 0
            for one in self.tokens():
                depth -= one.word == ")"
                kept += depth < level
                if depth == level - 1 and one.word == "(":
                    start = one.end
                elif depth == level - 1 and one.word == ")" and start < one.start:
                    source[start : one.start] = b"1".ljust(one.start - start)
                depth += one.word == "("
            if 0 < kept < MAX_TOKENS:
                yield source.decode()

    @property
    def kind(self) -> str:
        """The parser's name for the statement, such as ``alter_table``; "" if it does not parse."""
        return self._tree[0]

    @property
    def node(self) -> Node:
        """The statement's tree; None for rows, for a psql command, and if it does not parse."""
        return self._tree[1]

    @property
    def creates(self) -> bool:
        """Whether the statement begins with CREATE."""
        return self.text[:6].upper() == "CREATE"

    @cached_property
    def takes_rows(self) -> bool:
        """Whether this is a COPY whose rows follow it, even one that does not parse."""
        if self.text[:4].upper() != "COPY":
            return False
        if self.node:
            return bool(self.node.is_from and not self.node.filename)
        return ("from", "stdin") in pairwise(one.word for one in self.tokens())

    @property
    def setting(self) -> tuple[str, list[str]]:
        """The name and the values that a SET, a RESET or a set_config() gives to the session."""
        if self.kind == "variable_set":
            name = self.node.name.lower() or "all"
            return name, [value(one) for one in self.node.args]
        name, arguments = self.call
        if name == "set_config" and arguments[1:] and arguments[0]:
            return arguments[0].lower(), arguments[1:2]
        return "", []

    @property
    def call(self) -> tuple[str, list[str]]:
        """The first function that a SELECT calls, with its constant arguments."""
        if self.kind != "select" or not self.node.target_list:
            return "", []
        found = self.node.target_list[0].res_target.val.func_call
        return "".join(names(found.funcname)[-1:]), [value(one) for one in found.args]

    @cached_property
    def roles(self) -> list[Mention]:
        """The roles that the statement names, except PUBLIC and CURRENT_USER."""
        wanted = (pg.ROLESPEC_CSTRING, pg.ROLESPEC_SESSION_USER)
        found = [(use, one) for use, one in self._role_specs() if one.roletype in wanted]
        ends = {one.start: one.end for one in self.tokens()} if found else {}
        return [
            Mention(use, restored(one.rolename), (one.location, ends[one.location]))
            for use, one in found
        ]

    def _role_specs(self) -> list[tuple[Use, Node]]:
        node = self.node
        match self.kind:
            case "alter_table":
                return [(Use.OWNER, one.alter_table_cmd.newowner) for one in node.cmds]
            case "alter_owner" | "create_schema":
                return [(Use.OWNER, getattr(node, "newowner", None) or node.authrole)]
            case "create_user_mapping" | "alter_user_mapping" | "drop_user_mapping":
                return [(Use.MAPPING, node.user)]
            case "create_policy" | "alter_policy":
                return [(Use.SUBJECT, one.role_spec) for one in node.roles]
            case "grant" | "alter_default_privileges":
                grant = node if self.kind == "grant" else node.action
                lists = options(getattr(node, "options", ()))
                owners = lists["roles"].arg.list.items if "roles" in lists else ()
                return [
                    *((Use.DEFAULTS, one.role_spec) for one in owners),
                    *((Use.GRANTEE, one.role_spec) for one in grant.grantees),
                ]
            case _:
                return []

    def edited(self, edits: Iterable[tuple[Span, str]]) -> Statement:
        """Return the statement with these spans replaced; itself if there are none."""
        if not (ordered := sorted(edits, reverse=True)):
            return self
        data = bytearray(self.text.encode(errors="surrogatepass"))
        for (start, end), text in ordered:
            data[start:end] = text.encode(errors="surrogatepass")
        return replace(self, text=data.decode(errors="surrogatepass"))


def restored(text: str) -> str:
    """Return a text of the tree as it was in the statement."""
    return text if text.isascii() else text.translate(RESTORED)


def value(node: Node) -> str:
    """Return the text of a constant or of a bare word; "" for any other expression."""
    match kind := node.WhichOneof("val" if isinstance(node, pg.A_Const) else "node"):
        case "a_const":
            return value(node.a_const)
        case "type_name":
            return ".".join(names(node.type_name.names))
        case "string" | "sval" | "float" | "fval" | "integer" | "ival":
            field = f"{kind[0]}val"
            return restored(str(getattr(getattr(node, kind), field)))
        case _:
            return ""


def names(nodes: Iterable[Node]) -> tuple[str, ...]:
    """Return the parts of a qualified name."""
    return tuple(value(one) for one in nodes)


def object_name(node: Node) -> tuple[str, ...]:
    """Return the name of an object of a GRANT or a COMMENT, with its schema if it is written."""
    if node.HasField("range_var"):
        return relation(node.range_var)
    return names(node.object_with_args.objname or node.list.items or [node])


def relation(node: Node) -> tuple[str, ...]:
    """Return the name of a table, with its schema if it is written."""
    return tuple(restored(one) for one in (node.schemaname, node.relname) if one)


def options(nodes: Iterable[Node]) -> dict[str, Node]:
    """Return a statement's options by name; each has its value in ``arg``."""
    return {one.def_elem.defname: one.def_elem for one in nodes}


def unquoted(word: str) -> str:
    """Return the name that a token stands for."""
    return restored(word[1:-1].replace('""', '"') if word.startswith('"') else word)
