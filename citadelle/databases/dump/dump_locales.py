"""Translate the locales of another server's dump: those of its collations, and of its amounts."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from itertools import takewhile

from postgast import pg_query_pb2 as pg

from citadelle.base.errors import CitadelleError
from citadelle.databases.dump.dump_text import Item, Rows
from citadelle.databases.dump.statement import (
    MAX_CHARACTERS,
    Node,
    Span,
    Statement,
    names,
    options,
    relation,
    restored,
    unquoted,
    value,
)
from citadelle.model.parsing import locales
from citadelle.model.parsing.quoting import identifier, literal

# How each locale of the image writes an amount. PostgreSQL skips the signs that it knows wherever
# they stand, so that it reads « 12,50 $ » as 1250.00 in the C locale.
AMOUNTS = {
    **dict.fromkeys(("C", "en_US"), r"\$[\d,]+\.\d\d\b"),
    "en_GB": r"£[\d,]+\.\d\d\b",
    "fr_CA": r"\d,\d\d\s?\$",
    **dict.fromkeys(("fr_FR", "fr_LU", "fr_BE"), r"\d,\d\d\s?(?:€|EUR)"),
    "fr_CH": r"CHF",
}
CURRENCY = re.compile(r"[$€£]|EUR|CHF")
MONEY_REMEDY = (
    "ces montants (money) sont écrits pour une locale que l'image n'a pas : refaites le dump par "
    "« PGOPTIONS='-c lc_monetary=C' pg_dump … »"
)


def created_collation(one: Statement) -> str:
    """Return the name of the collation that a statement creates, or ""."""
    creates = one.kind == "define" and one.node.kind == pg.OBJECT_COLLATION
    return names(one.node.defnames)[-1] if creates else ""


def used_collations(statement: Statement, own: Collection[str]) -> Iterator[tuple[str, Span]]:
    """Yield each system collation that a statement uses; the dump itself creates the ``own``."""
    if statement.kind in ("psql", "insert", "large_object"):
        return
    if "collat" not in statement.text.lower():
        return
    option_starts = _collation_options(statement)
    tokens = statement.tokens()
    words = [token.word for token in tokens]
    for rank, token in enumerate(tokens):
        is_keyword = token.word == "collate" and words[rank - 1] not in ("as", ".")
        if not is_keyword and token.start not in option_starts:
            continue
        schema_rank, name_rank = _name_ranks(words, rank)
        if name_rank >= len(tokens):
            continue
        name_token = tokens[name_rank]
        name = unquoted(name_token.word)
        if schema_rank is None:
            # Without a schema, a plain word such as fr can only be the application's.
            is_system = name not in own and re.search("[-_.]", name) is not None
        else:
            is_system = unquoted(words[schema_rank]) == "pg_catalog"
        if is_system:
            yield name, (name_token.start, name_token.end)


def _collation_options(statement: Statement) -> set[int]:
    """Return where the options that name a collation start, in a range or a copied collation."""
    if created_collation(statement):
        given = options(statement.node.definition)
    elif statement.kind == "create_range":
        given = options(statement.node.params)
    else:
        return set()
    return {option.location for name, option in given.items() if name in ("collation", "from")}


def _name_ranks(words: list[str], rank: int) -> tuple[int | None, int]:
    """Return the ranks of the schema, if any, and of the name after a keyword or an option."""
    if words[rank] in ("collate", "collation", "from"):
        rank += 1
    if words[rank : rank + 1] == ["="]:
        rank += 1
    if words[rank + 1 : rank + 2] == ["."]:
        return rank, rank + 2
    return None, rank


def with_collations(one: Statement, encoding: str, own: Collection[str]) -> Statement:
    """Return the statement with the source's locales replaced by the image's."""
    edits = [
        (span, identifier(here))
        for name, span in used_collations(one, own)
        if (here := locales.collation(name, encoding)) != name
    ]
    if name := libc_locale(one):
        tokens = one.tokens()
        start = next(token.end for token in tokens if token.word == "(")
        span = start, [token.start for token in tokens if token.word == ")"][-1]
        if not locales.libc(name, encoding):
            return one.edited([(span, f"provider = icu, locale = {literal(locales.icu(name))}")])
        for key, found in options(one.node.definition).items():
            if key in ("locale", "lc_collate", "lc_ctype"):
                here = locales.libc(value(found.arg), encoding) or value(found.arg)
                last = [token for token in tokens if token.start >= found.location][2]
                edits.append(((last.start, last.end), literal(here)))
    return one.edited(edits)


def libc_locale(one: Statement) -> str:
    """Return the sort order of the libc collation that a statement creates, or ""."""
    listed = options(one.node.definition if created_collation(one) else ())
    found = {key: value(option.arg) for key, option in listed.items()}
    libc = found.get("provider", "libc").lower() == "libc"
    return found.get("locale", found.get("lc_collate", "")) if libc else ""


def first_amount(items: Iterable[Item]) -> str:
    """Return the first value of type money that a dump writes with its currency, or ""."""
    return next((one for one in _Amounts().of(items) if CURRENCY.search(one)), "")


def monetary_locale(amount: str, likely: Iterable[str], encoding: str) -> str:
    """Return the lc_monetary that reads this amount right, one of the ``likely`` if it can be.

    Raises:
        CitadelleError: if no locale of the image writes amounts in that way.
    """
    for name in (*likely, *AMOUNTS):
        here = locales.libc(name, encoding)
        if here and re.search(AMOUNTS[here.partition(".")[0]], amount):
            return here
    raise CitadelleError(f"Rien n'est chargé, car {MONEY_REMEDY}.")


class _Amounts:
    """Finds the values of type money, in the rows and in the constants of the definitions."""

    def __init__(self) -> None:
        self.types = {"money"}
        # The columns of each table or composite type, and whether each holds an amount.
        self.columns: dict[tuple[str, ...], dict[str, bool]] = {}

    def of(self, items: Iterable[Item]) -> Iterator[str]:
        ranks: list[int] = []
        codec = ""
        for item in items:
            if isinstance(item, Rows):
                for line in item.data.split(b"\n") if ranks else ():
                    fields = line.decode(codec, "replace").split("\t")
                    yield from (fields[rank] for rank in ranks if rank < len(fields))
            elif isinstance(item, Statement) and item.kind == "copy":
                ranks, codec = self._ranks(item.node.relation, names(item.node.attlist)), item.codec
            elif isinstance(item, Statement):
                yield from self._insert(item) if item.kind == "insert" else self._definition(item)

    def _ranks(self, table: object, listed: tuple[str, ...]) -> list[int]:
        known = self.columns.get(relation(table), {})
        return [rank for rank, name in enumerate(listed or known) if known.get(name)]

    def _insert(self, statement: Statement) -> Iterator[str]:
        text = statement.text
        if not CURRENCY.search(text):
            return
        # A statement of many rows has one on each line, and is too long to be parsed.
        if len(text) > MAX_CHARACTERS:
            text = text[:MAX_CHARACTERS].rpartition(",\n\t(")[0]
        tokens = replace(statement, text=text).tokens()
        head = [*takewhile(lambda token: token.word != "values", tokens)]
        words = " ".join(restored(token.word) for token in head)
        explained = replace(statement, text=f"EXPLAIN {words} VALUES (1);").node
        if not explained:
            return
        insert = explained.query.insert_stmt
        columns = tuple(column.res_target.name for column in insert.cols)
        amount_ranks = self._ranks(insert.relation, columns)
        rank = 0
        for token in tokens[len(head) :]:
            if token.word == "(":
                rank = 0
            elif token.word == ",":
                rank += 1
            if rank in amount_ranks:
                yield token.word

    def _columns(
        self, table: tuple[str, ...], parents: Iterable[tuple[str, ...]], listed: Iterable[Node]
    ) -> None:
        found = self.columns[table] = {}
        for parent in parents:
            found |= self.columns.get(parent, {})
        for column in (each.column_def for each in listed if each.column_def.type_name.names):
            found[column.colname] = names(column.type_name.names)[-1] in self.types
        self.types.update(table[-1:] if any(found.values()) else ())

    def _definition(self, one: Statement) -> Iterator[str]:
        node = one.node
        if one.kind == "create_domain" and names(node.type_name.names)[-1] in self.types:
            self.types.add(names(node.domainname)[-1])
        elif one.kind == "create_range":
            given = {k: value(v.arg).rpartition(".")[2] for k, v in options(node.params).items()}
            if given.get("subtype") in self.types:
                self.types |= {names(node.type_name)[-1], given.get("multirange_type_name", "")}
        elif one.kind == "composite_type":
            self._columns(relation(node.typevar), (), node.coldeflist)
        elif one.kind == "create":
            parents = (relation(parent.range_var) for parent in node.inh_relations)
            self._columns(
                relation(node.relation), (names(node.of_typename.names), *parents), node.table_elts
            )
        if "money" in one.text:
            words = [token.word for token in one.tokens()]
            triples = zip(words, words[1:], words[2:], strict=False)
            yield from (a for a, cast, b in triples if cast == "::" and unquoted(b) == "money")
