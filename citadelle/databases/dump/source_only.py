"""Take out of a dump what must only run at its source: jobs, subscriptions, user mappings. Pure."""

from __future__ import annotations

from contextlib import closing

from citadelle.databases.dump import recognise
from citadelle.databases.dump.dump_text import Comment, Items
from citadelle.databases.dump.recognise import Privilege
from citadelle.databases.dump.statement import INSERT, Statement, relation, unquoted

JOBS = "les tâches de pg_cron"
SUBSCRIPTIONS = "les abonnements (SUBSCRIPTION)"
MAPPINGS = "les correspondances (USER MAPPING)"


def removed(items: Items, found: set[str]) -> Items:
    """Yield the other items, and add to ``found`` the French name of what is taken out."""
    what, own_schema = "", False
    with closing(items):
        for item in items:
            if isinstance(item, Statement):
                # An application may have a schema of that name; pg_dump never creates pg_cron's.
                own_schema |= item.creates and recognise.target(item) == ("SCHEMA", "cron")
                what = _kind(item) or (JOBS if not own_schema and _schema(item) == "cron" else "")
                found.update(filter(None, [what]))
            if isinstance(item, Comment) or not what:
                yield item


def _kind(one: Statement) -> str:
    kind, name = recognise.target(one)
    if one.kind.endswith("_subscription") or kind == "SUBSCRIPTION":
        return SUBSCRIPTIONS
    if one.kind.endswith("_user_mapping"):
        return MAPPINGS
    return JOBS if (kind, name) == ("EXTENSION", "pg_cron") else ""


def _schema(one: Statement) -> str:
    """Return the schema of a statement, for the kinds that pg_dump writes about an extension."""
    if one.kind in ("copy", "alter_table", "create_policy"):
        return "".join(relation(getattr(one.node, "relation", None) or one.node.table)[:-1])
    if privilege := Privilege.of(one):
        of_schema = privilege.default or privilege.kind == "SCHEMA"
        return "".join(privilege.name if of_schema else privilege.name[:-1])
    function, arguments = one.call
    insert = INSERT.match(one.text)
    name = insert[1] if insert else "".join(arguments[:1]) if function == "setval" else ""
    return unquoted(name.rpartition(".")[0])
