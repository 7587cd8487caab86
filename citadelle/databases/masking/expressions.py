"""Examine the SQL of a rule with PostgreSQL's parser, without running it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import Any

import postgast
from google.protobuf.json_format import MessageToDict
from google.protobuf.message import DecodeError


def is_expression(sql: str) -> bool:
    """Tell whether SQL parses between parentheses, and never closes them itself."""
    try:
        postgast.parse(f"SELECT ({sql}\n)")
        tokens = [sql.encode()[one.start : one.end] for one in postgast.scan(sql).tokens]
    # protobuf cannot decode a tree of more than about fifty nested operators.
    except (postgast.PgQueryError, DecodeError, ValueError):
        return False
    depth = 0
    for token in tokens:
        depth += {b"(": 1, b")": -1}.get(token, 0)
        if depth < 0:
            return False
    return "\0" not in sql


def bare_name(sql: str) -> str:
    """Return the name of a column or of a table if the expression is nothing else, or ''."""
    reference = _tree(sql).get("column_ref")
    return _parts(reference)[-1] if reference else ""


def is_constant(sql: str) -> bool:
    """Tell whether an expression is a literal other than NULL."""
    constant = _tree(sql).get("a_const")
    return bool(constant and not constant.get("isnull"))


def names(sql: str, table: str) -> set[str]:
    """Return what an expression reads outside its subqueries, without its own table's prefix."""
    return set(_names(_tree(sql), table))


def used_names(sql: str, table: str) -> set[str]:
    """Return the same names, except those that only the conditions of a CASE read."""
    tree = _tree(sql)
    conditions = [branch["expr"] for branch in _nodes(tree, "case_when")]
    return set(Counter(_names(tree, table)) - Counter(_names(conditions, table)))


def selected(sql: str) -> set[tuple[str, str]]:
    """For a subquery that selects one bare column, return that name with each of its tables."""
    select = _tree(sql).get("sub_link", {}).get("subselect", {}).get("select_stmt", {})
    targets = [target["res_target"]["val"] for target in select.get("target_list", [])]
    columns = [_parts(target["column_ref"]) for target in targets if "column_ref" in target]
    tables = _nodes(select.get("from_clause", []), "range_var")
    return {(table["relname"], parts[-1]) for table in tables for parts in columns if parts}


def _tree(sql: str) -> dict[str, Any]:
    select = postgast.parse(f"SELECT ({sql}\n)").stmts[0].stmt.select_stmt
    value = select.target_list[0].res_target.val
    return dict(MessageToDict(value, preserving_proto_field_name=True))


def _names(tree: object, table: str) -> Iterator[str]:
    for parts in map(_parts, _nodes(tree, "column_ref")):
        yield parts[-1] if table in parts[-2:] else ".".join(parts)


def _nodes(tree: object, kind: str) -> Iterator[dict[str, Any]]:
    """Yield the nodes of one kind, outside any subquery."""
    if isinstance(tree, list):
        for child in tree:
            yield from _nodes(child, kind)
    elif isinstance(tree, dict):
        if kind in tree:
            yield tree[kind]
        elif "select_stmt" not in tree:
            yield from _nodes(list(tree.values()), kind)


def _parts(reference: dict[str, Any]) -> list[str]:
    return [field["string"]["sval"] for field in reference["fields"] if "string" in field]
