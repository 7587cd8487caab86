"""Find the sequences that run out of values, or that are behind their table after a copy."""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path

from citadelle.base.numbers import count, quantity
from citadelle.databases.every_database import Answers
from citadelle.model.finding import Code, Finding, Severity, grade
from citadelle.model.parsing.quoting import literal
from citadelle.observe.doctor_advice import Facts, Row
from citadelle.observe.remedies import as_owner
from citadelle.shared import thresholds

SCRIPT = Path(__file__).with_suffix(".sql").read_text(encoding="utf-8")
# A session keeps about 12 kB for each table that it has opened, so it reads only one of these
# ranges of sequences.
RANGES = """
    SELECT min(seqrelid)::int8 AS first, max(seqrelid)::int8 AS last
    FROM (SELECT seqrelid, row_number() OVER (ORDER BY seqrelid) / 2000 AS batch FROM pg_sequence)
        AS numbered GROUP BY batch ORDER BY batch"""
LAST_OID = 2**32 - 1
# Insertions fail at once if the first value that is taken comes within this many.
NEAR_VALUES = 1000
# A sequence that has no bound of its own stops at that of its type.
TYPE_BOUNDS = {bound for bits in (15, 31, 63) for bound in (2**bits - 1, -(2**bits))}
# These are PostgreSQL's SQLSTATEs; its messages may quote a row.
ERRORS = {
    "55P03": "table verrouillée",
    "42501": "droit refusé à son propriétaire, ou FORCE ROW LEVEL SECURITY",
}


def script(first: int = 0, last: int = LAST_OID) -> str:
    """Return SCRIPT for the sequences in this range of OIDs."""
    return f"\n\\set first {first:d}\n\\set last {last:d}\n{SCRIPT}"


def visits(ranges: list[Row]) -> Iterator[tuple[list[str], str]]:
    """Yield databases and the script to run in each; together they cover the rows of RANGES."""
    ranges_in = Counter(row["base"] for row in ranges)
    small = [name for name, total in ranges_in.items() if total == 1]
    if small:
        yield small, script()
    for row in ranges:
        if row["base"] not in small:
            yield [row["base"]], script(row["first"], row["last"])


def facts_of(readings: Iterable[Answers]) -> Facts:
    """Return the keys that SCRIPT found ahead of their sequence, and those that it did not read."""
    found: Facts = {"keys_ahead": [], "keys_unread": []}
    for answers in readings:
        for name, output in answers.outputs.items():
            for line in filter(None, output.split("\n")):
                row = json.loads(line) | {"base": name}
                if "error" in row:
                    reason = ERRORS.get(row["error"], f"SQLSTATE {row['error']}")
                    found["keys_unread"].append(row | {"reason": reason})
                else:
                    found["keys_ahead"].append(row)
        for one in answers.unread:
            found["keys_unread"].append({"base": one.name, "root": "", "reason": one.reason})
    return found


def late_sequences(facts: Facts) -> Iterator[Finding]:
    """Name each sequence once, even if it feeds several tables or partitions."""
    declared = {row["name"] for row in facts["databases"] if row["declared"]}
    keys: dict[tuple[str, str], list[Row]] = defaultdict(list)
    for row in facts["keys_ahead"]:
        keys[row["base"], row["sequence"]].append(row)
    for (base, sequence), rows in keys.items():
        row = max(rows, key=lambda one: one["furthest"] * one["step"])
        free = min((one["nearest"] - one["upcoming"]) // one["step"] for one in rows)
        # A sample holds only some of the values that are taken.
        is_urgent = free <= NEAR_VALUES or not row["is_indexed"]
        reason = "Les insertions qui tombent sur un numéro déjà pris échouent (duplicate key)."
        if not is_urgent:
            reason = f"Dans {count(free)} numéros, une insertion échouera (duplicate key)."
        is_owned = base in declared and not row["is_superuser"]
        yield Finding(
            Code.LATE_SEQUENCE,
            f"Base {base} : la séquence {sequence} va donner {count(row['upcoming'])}, alors que "
            f"{row['root']}.{row['column']} contient déjà {count(row['furthest'])}",
            base,
            f"Des lignes ont été copiées avec leur clé. {reason}",
            as_owner(_setval(row), base, declared=is_owned),
            graded=Severity.URGENT if is_urgent else Severity.WARNING,
        )


def _setval(row: Row) -> str:
    """Return SQL that never moves the sequence back, whenever it is run."""
    sequence, column = literal(row["sequence"]), row["column"]
    if row["step"] > 0:
        value, within = f"greatest(max({column}), nextval({sequence}))", "<="
    else:
        value, within = f"least(min({column}), nextval({sequence}))", ">="
    sql = f"SELECT setval({sequence}, {value}::bigint) FROM {row['root']}"  # noqa: S608  # quoted
    if row["bound"] not in TYPE_BOUNDS:
        sql += f" WHERE {column} {within} {row['bound']}"
    return sql


def unchecked_sequences(facts: Facts) -> Iterator[Finding]:
    """Say which tables were not compared with their sequences."""
    tables: dict[tuple[str, str], set[str]] = defaultdict(set)
    for row in facts["keys_unread"]:
        tables[row["base"], row["reason"]].add(row["root"])
    for (base, reason), names in tables.items():
        what = min(names) or "ses tables"
        if len(names) > 1:
            what += f" et de {quantity(len(names) - 1, 'autre table')}"
        yield Finding(
            Code.UNEXAMINED,
            f"Base {base} : les clés de {what} n'ont pas été lues ({reason})",
            base,
            "Une séquence en retard sur ces clés ne serait pas nommée ici.",
            "si des insertions y échouent (duplicate key), comparez la plus grande clé à sa "
            "séquence",
            graded=Severity.NOTICE,
        )


def exhausted_sequences(facts: Facts) -> Iterator[Finding]:
    """Name the sequences and the integer columns that are running out of values."""
    # A serial column overflows together with its sequence: one piece of advice is enough.
    narrow = {(r["base"], r["name"], r["used"]) for r in facts["sequences"] if r["column"]}
    sequences = {
        (r["base"], r["name"], r["used"]): r for r in facts["sequences"] if not r["column"]
    }
    for row in facts["sequences"]:
        severity = grade(100 * row["used"], thresholds.SEQUENCE_PERCENT)
        if severity is None:
            continue
        source = f"séquence {row['name']}" if row["name"] else "clé étrangère"
        numbers, remedy = (
            "des numéros",
            as_owner(row["widen"], row["base"], declared=row["declared"]),
        )
        if row["column"]:
            numbers += f" de la colonne {row['column']}"
            statements = [row["widen"]]
            if sequence := sequences.get((row["base"], row["name"], row["used"])):
                statements.append(sequence["widen"])
            remedy = "passez la colonne en bigint, ce qui bloque la table pendant sa réécriture : "
            remedy += as_owner("; ".join(statements), row["base"], declared=row["declared"])
        elif (row["base"], row["name"], row["used"]) in narrow:
            continue
        yield Finding(
            Code.EXHAUSTED_SEQUENCE,
            f"Base {row['base']}, {source} : {int(100 * row['used'])} % {numbers} sont pris",
            row["base"],
            "Au dernier, toute insertion échoue.",
            remedy,
            graded=severity,
        )
