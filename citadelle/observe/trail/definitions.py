"""Read the statements that give a table another name, or a new partition."""

from __future__ import annotations

from collections.abc import Iterator

import postgast
from postgast import pg_query_pb2 as pg

from citadelle.observe.trail.question import Name

# docker/extension/trail.c puts this in the place of each string.
REDACTED = "<REDACTED>"


def new_names(sql: str) -> Iterator[tuple[Name, str]]:
    """Yield a table, with a name that now gives some of its rows; its schema may be empty."""
    try:
        statements = postgast.parse(sql.replace(REDACTED, "''")).stmts
    except postgast.PgQueryError:  # the log has cut it
        return
    for raw in statements:
        for table, name in _links(raw.stmt):
            yield Name(table.schemaname, table.relname), name


def _links(node: pg.Node) -> Iterator[tuple[pg.RangeVar, str]]:
    """Look at each kind of statement; those that the node does not hold are empty."""
    if node.rename_stmt.rename_type == pg.OBJECT_TABLE:
        yield node.rename_stmt.relation, node.rename_stmt.newname
    if node.alter_object_schema_stmt.object_type == pg.OBJECT_TABLE:
        moved = node.alter_object_schema_stmt.relation
        yield moved, moved.relname
    for parent in node.create_stmt.inh_relations:
        yield parent.range_var, node.create_stmt.relation.relname
    altered = node.alter_table_stmt.relation
    for command in (one.alter_table_cmd for one in node.alter_table_stmt.cmds):
        argument = getattr(command, "def")
        if command.subtype == pg.AT_AttachPartition:
            yield altered, argument.partition_cmd.name.relname
        elif command.subtype == pg.AT_AddInherit:
            yield argument.range_var, altered.relname
