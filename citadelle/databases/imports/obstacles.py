"""Find, in the catalogs of both servers, what would stop the replication of a table.

The rules are those of PostgreSQL's apply worker (manual, 29.1, 29.2 and 29.10). The worker writes
as the table's owner, with an empty search_path. tests/databases/test_import_obstacles.py shows that
each obstacle stops a real subscription, and that its remedy works.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from citadelle.databases.comparison import MAX_NAMES
from citadelle.databases.imports import column_types
from citadelle.model.parsing.quoting import literal

RunSql = Callable[[str], str]
# The planner overestimates this query, and compiling it would take longer than running it.
TABLES = "SET jit = off;\n" + Path(__file__).with_name("tables.sql").read_text(encoding="utf-8")
# An amount travels as text, which each server writes and reads in its own lc_monetary.
AMOUNT = "SELECT json_build_array(current_setting('lc_monetary'), (-1234567.891)::money::text);"
SCRIPT = "docs/exemples/ancien_serveur.sql"
GIVE_KEY = "donnez-lui des deux côtés la même clé (PRIMARY KEY, ou REPLICA IDENTITY USING INDEX)"


@dataclass(frozen=True)
class Column:
    """A column; it is ``required`` if it is NOT NULL and has no default."""

    number: int
    type: str
    nullable: bool
    # The types in which its values are stored, and the labels of each enum among them.
    base: str
    labels: Mapping[str, list[str]]
    generated: bool
    required: bool
    comparable: bool
    has_money: bool


@dataclass(frozen=True)
class Table:
    """A table, as tables.sql describes it."""

    name: str
    oid: int
    owner: str
    partitioned: bool
    # The OIDs of its partitions.
    children: list[int]
    # Whether it is an UNLOGGED table of the application, which PostgreSQL cannot publish.
    unlogged: bool
    columns: Mapping[str, Column]
    # The columns by which a subscriber finds a row: the replica identity index, or the primary key.
    key: list[str]
    # Whether it has a usable replica identity, and whether that identity is FULL.
    identified: bool
    whole_rows: bool
    # Whether it is in the import's publication, and in any that publishes updates or deletions.
    imported: bool
    publishes_changes: bool
    # Whether row-level security applies to its owner.
    forces_policies: bool
    # The privileges that its owner lacks.
    revoked: list[str]
    # Tells whether each CHECK constraint, including those of its domains, is validated.
    checks: Mapping[str, bool]
    # The application's functions that run for each row, and have no search_path of their own.
    functions: list[str]
    # The triggers that replicated rows fire too.
    triggers: list[str]

    @property
    def replicated(self) -> list[str]:
        """The columns that are sent or received, which leaves out the generated ones."""
        return [name for name, column in self.columns.items() if not column.generated]

    @property
    def sent_identity(self) -> list[str]:
        """The columns that designate the row of an UPDATE or a DELETE that this table publishes."""
        if self.whole_rows:
            return self.replicated
        return [name for name in self.replicated if self.identified and name in self.key]


@dataclass
class Findings:
    """French sentences, each with its remedy: ``blocking`` refuses an import, ``risks`` warn."""

    blocking: list[str] = field(default_factory=list)
    risks: list[str] = field(default_factory=list)


def read_tables(run: RunSql) -> dict[tuple[str, str], Table]:
    """Return the tables by schema and name, since each version quotes different keywords."""
    tables = {}
    for line in run(TABLES).splitlines():
        row = json.loads(line)
        schema, name = row.pop("path")
        row["columns"] = {name: Column(**column) for name, column in row["columns"].items()}
        tables[schema, name] = Table(**row)
    return tables


def find(there: RunSql, here: RunSql, monetary: str = "") -> Findings:
    """Compare each table that the source publishes with the one that receives its rows.

    ``monetary`` is the lc_monetary that the database is about to get, if any.
    """
    found = Findings()
    targets = read_tables(here)
    sources = {path: table for path, table in read_tables(there).items() if table.imported}
    for path, source in sources.items():
        if (target := targets.get(path)) is None:
            found.blocking.append(f"{source.name} (absente) : créez ici cette table, vide.")
            continue
        blocking = (
            *_column_obstacles(source, target),
            *_type_obstacles(source, target),
            *_identity_obstacles(source, target),
            *_write_obstacles(source, target),
        )
        found.blocking += [f"{target.name} : {text}" for text in blocking]
        found.risks += [f"{target.name} : {text}" for text in _risks(target)]
    # Many tables may share a function.
    functions = {name for path in sources.keys() & targets for name in targets[path].functions}
    found.risks += [
        f"La fonction {name} s'exécutera sur chaque ligne, sans search_path. Si elle nomme un "
        f"objet sans son schéma, lancez ici : ALTER FUNCTION {name} SET search_path = SCHÉMA;"
        for name in sorted(functions)
    ]
    if any(column.has_money for table in sources.values() for column in table.columns.values()):
        found.blocking += _money_obstacles(there, here, monetary)
    return found


def abridged(sentences: list[str]) -> list[str]:
    """Return the first sentences, then their total if some are left out."""
    if len(sentences) <= MAX_NAMES:
        return sentences
    return [*sentences[:MAX_NAMES], f"… ({len(sentences)} en tout)"]


def _column_obstacles(source: Table, target: Table) -> Iterator[str]:
    for name in source.replicated:
        if name not in target.columns:
            yield f"la colonne {name} ({source.columns[name].type}) manque ici ; ajoutez-la."
        elif target.columns[name].generated:
            yield f"la colonne {name} n'est générée qu'ici ; retirez-lui son expression."
    for name, column in target.columns.items():
        if column.required and name not in source.replicated:
            yield f"la colonne {name} ne recevra aucune valeur ; donnez-lui ici un DEFAULT."


def _type_obstacles(source: Table, target: Table) -> Iterator[str]:
    """Yield the columns that would round, cut or refuse a value that the source may hold."""
    for name in source.replicated:
        before, after = source.columns[name], target.columns.get(name)
        if after is None:
            continue
        if not column_types.holds(after.base, before.base):
            yield (
                f"la colonne {name} est {after.base} ici, et ne garderait pas toute valeur de "
                f"{before.base} ; donnez-lui ici le type qu'elle a là-bas (ALTER TABLE … TYPE)."
            )
        elif any(set(labels) - set(after.labels[path]) for path, labels in before.labels.items()):
            yield (
                f"le type {after.type} de la colonne {name} n'a pas ici toutes ses valeurs ; "
                "ajoutez-les (ALTER TYPE … ADD VALUE)."
            )
        if before.nullable and not after.nullable:
            yield f"la colonne {name} n'est NOT NULL qu'ici ; retirez-lui cette contrainte."


def _identity_obstacles(source: Table, target: Table) -> Iterator[str]:
    """Yield why an UPDATE or a DELETE would not find its row."""
    if not source.identified:
        yield f"l'ancien serveur refuse d'en modifier les lignes ; rejouez-y {SCRIPT}."
    elif unsent := [name for name in target.key if name not in source.sent_identity]:
        yield f"l'ancien serveur ne désigne pas ses lignes par {', '.join(unsent)} ; {GIVE_KEY}."
    elif not target.key and not source.whole_rows:
        yield f"elle n'a pas ici sa clé ({', '.join(source.key)}) ; ajoutez-la."
    elif not target.key:
        for name in target.replicated:
            if not (column := target.columns[name]).comparable:
                yield (
                    f"elle n'a pas de clé, et sa colonne {name} ({column.type}) ne se compare pas, "
                    f"ce qui arrête tout UPDATE ou DELETE ; {GIVE_KEY}, ou changez ici ce type en "
                    "jsonb ou en text."
                )
    if target.publishes_changes and not target.identified:
        yield (
            "elle est publiée ici sans clé, et refuserait tout UPDATE ou DELETE ; lancez ici "
            f"ALTER TABLE {target.name} REPLICA IDENTITY FULL;"
        )


def _write_obstacles(source: Table, target: Table) -> Iterator[str]:
    """Yield why the table would refuse rows that the source holds."""
    if target.forces_policies:
        yield (
            "PostgreSQL ne réplique pas sous FORCE ROW LEVEL SECURITY ; jusqu'à la fin de "
            f"l'import, lancez ici ALTER TABLE {target.name} NO FORCE ROW LEVEL SECURITY;"
        )
    if "INSERT" in target.revoked:
        yield f"son propriétaire ne peut pas y écrire ; {_grant(target)}"
    for name, validated in source.checks.items():
        if not validated and name in target.checks:
            yield (
                f"la contrainte {name} est NOT VALID, mais la copie la vérifie sur chaque ligne ; "
                "validez-la sur l'ancien serveur (VALIDATE CONSTRAINT), ou supprimez-la ici "
                "jusqu'à la fin de l'import."
            )


def _risks(target: Table) -> Iterator[str]:
    """Yield what stops the replication only for some rows or some statements."""
    if target.revoked and "INSERT" not in target.revoked:
        yield (
            "son propriétaire n'y a pas tous les droits, et un ordre qu'il ne peut pas rejouer "
            f"arrêtera la réplication ; {_grant(target)}"
        )
    for name in target.triggers:
        yield (
            f"le déclencheur {name} s'exécute aussi sur les lignes répliquées ; s'il écrit, "
            "désactivez-le ici jusqu'à la fin de l'import."
        )


def _grant(table: Table) -> str:
    statement = f"GRANT {', '.join(table.revoked)} ON {table.name} TO {table.owner};"
    return f"jusqu'à la fin de l'import, lancez ici {statement}"


def _money_obstacles(there: RunSql, here: RunSql, monetary: str) -> Iterator[str]:
    source_locale, written = json.loads(there(AMOUNT))
    setting = f"SET lc_monetary = {literal(monetary)};" if monetary else ""
    locale, expected = json.loads(here(setting + AMOUNT))
    if written != expected:
        # Every server has the C locale, which writes amounts as C.UTF-8 does.
        locale = "C" if locale.startswith("C.") else locale
        yield (
            f"Les montants (money) partiraient en {source_locale}, et seraient lus en {locale} ; "
            "lancez là-bas ALTER ROLE citadelle IN DATABASE NOM SET lc_monetary = "
            f"'{locale}';"
        )
