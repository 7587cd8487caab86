"""Read a loaded database back, and compare it with the dump that it came from."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from contextlib import closing
from dataclasses import dataclass, field

from citadelle.base.numbers import size
from citadelle.databases import comparison
from citadelle.databases.comparison import dumps, listed
from citadelle.databases.comparison.dumps import LARGE_OBJECTS, Contents
from citadelle.databases.dump import dump_text
from citadelle.databases.dump.dump_survey import Reading, Survey
from citadelle.databases.dump.source import Source
from citadelle.databases.dump.statement import Statement
from citadelle.model.parsing.quoting import identifier

COMPARED = "objets, définitions, {}, encodage, tri, réglages, droits"


@dataclass
class Verdict:
    """The differences that were found, and what was not compared, in French."""

    differences: list[str] = field(default_factory=list)
    unchecked: list[str] = field(default_factory=list)


def read_back(
    database: Source, source: Contents, encoding: str, later: Mapping[str, str]
) -> Contents:
    """Dump the result, with the rows that have a checksum; ``later`` are settings still to come."""
    options, excluded = ["--create", "--schema-only"], ""
    if source.checksums is not None:
        large = source.over_budget()
        options = ["--create", "--filter=-", *["--no-large-objects"] * (LARGE_OBJECTS in large)]
        patterns = (".".join(map(identifier, name)) for name in large if name[1:])
        escaped = (one.replace("\\", "\\\\").replace("\n", "\\n") for one in patterns)
        excluded = "".join(f"exclude table_data {one}\n" for one in escaped)
    reading = Reading(Survey(contents=Contents(None if source.checksums is None else {})))
    stdin = excluded.encode(dump_text.codec_of(encoding), "surrogateescape")
    with closing(database.dump(*options, stdin=stdin)) as sql:
        for item in dump_text.read(sql):
            reading.add(item)
    reading.found.inventory.settings.setdefault(comparison.EVERYBODY, {}).update(later)
    return reading.found.contents


def compare(
    source: Survey,
    result: Contents,
    application: tuple[str, str],
    ours: Collection[str],
    translated: Callable[[Statement], Statement],
) -> Verdict:
    """Compare a whole pg_dump with its result; see `comparison.differences` for the roles."""
    before, found = source.contents, Verdict()
    found.differences += comparison.differences(
        before.inventory, result.inventory, application, ours
    )
    changed = [] if source.appended else dumps.changed_definitions(before, result, translated)
    if source.appended:
        found.unchecked.append("les définitions, que le SQL ajouté après le dump a pu changer")
    elif not before.definitions and result.definitions:
        found.unchecked.append("les définitions, car ce fichier n'a pas les en-têtes de pg_dump")
    elif changed and before.versions != result.versions:
        found.unchecked.append(
            f"ces définitions, que PostgreSQL {result.versions[0]} écrit autrement que la source : "
            + listed(changed)
        )
    elif changed:
        found.differences.append(f"Définitions différentes : {listed(changed)}.")
    _compare_rows(before, result, found)
    return found


def _compare_rows(before: Contents, result: Contents, found: Verdict) -> None:
    if before.checksums is None:
        found.unchecked.append("le contenu des lignes, dont seul le nombre est vérifié, par COPY")
        if before.refreshed:
            found.unchecked.append(
                f"les vues matérialisées, recalculées : {listed(before.refreshed)}"
            )
        return
    if extra := result.inventory.objects.keys() - before.inventory.objects.keys():
        found.differences.append(f"En plus ici : {listed(extra)}.")
    found.differences += dumps.changed_rows(before, result)
    if large := before.over_budget():
        found.unchecked.append(
            f"au-delà de {size(dumps.CHECKSUM_BYTES)} relus, le contenu de "
            + listed(map(".".join, large))
        )
