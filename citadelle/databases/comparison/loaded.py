"""Read a loaded database back, and compare it with the dump that it came from."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from contextlib import closing
from dataclasses import dataclass, field

from citadelle.base.numbers import size
from citadelle.databases.comparison import dumps, inventory
from citadelle.databases.comparison.dumps import LARGE_OBJECTS, Contents
from citadelle.databases.comparison.summaries import listed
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
    if source.checksums is None:
        contents = Contents(checksums=None)
        options = ["--create", "--schema-only"]
        filter_file = ""
    else:
        contents = Contents(checksums={})
        too_large = source.over_budget()
        options = ["--create", "--filter=-"]
        if LARGE_OBJECTS in too_large:
            options.append("--no-large-objects")
        # Only the name of a table has a schema.
        filter_file = "".join(_exclusion(name) for name in too_large if len(name) > 1)
    reading = Reading(Survey(contents=contents))
    stdin = filter_file.encode(dump_text.codec_of(encoding), "surrogateescape")
    with closing(database.dump(*options, stdin=stdin)) as sql:
        for item in dump_text.read(sql):
            reading.add(item)
    reading.found.inventory.settings.setdefault(inventory.EVERYBODY, {}).update(later)
    return reading.found.contents


def _exclusion(table: tuple[str, ...]) -> str:
    """Return the line of pg_dump's filter file that leaves out the rows of a table."""
    pattern = ".".join(map(identifier, table))
    escaped = pattern.replace("\\", "\\\\").replace("\n", "\\n")
    return f"exclude table_data {escaped}\n"


def compare(
    source: Survey,
    result: Contents,
    application: tuple[str, str],
    ours: Collection[str],
    translated: Callable[[Statement], Statement],
) -> Verdict:
    """Compare a whole pg_dump with its result; see `inventory.differences` for the roles."""
    before = source.contents
    verdict = Verdict()
    verdict.differences += inventory.differences(
        before.inventory, result.inventory, application, ours
    )
    if source.appended:
        verdict.unchecked.append("les définitions, que le SQL ajouté après le dump a pu changer")
    else:
        _compare_definitions(before, result, translated, verdict)
    if before.checksums is None:
        _note_unchecked_rows(before, verdict)
    else:
        _compare_rows(before, result, verdict)
    return verdict


def _compare_definitions(
    before: Contents,
    result: Contents,
    translated: Callable[[Statement], Statement],
    verdict: Verdict,
) -> None:
    if not before.definitions and result.definitions:
        verdict.unchecked.append("les définitions, car ce fichier n'a pas les en-têtes de pg_dump")
        return
    changed = dumps.changed_definitions(before, result, translated)
    if not changed:
        return
    if before.versions == result.versions:
        verdict.differences.append(f"Définitions différentes : {listed(changed)}.")
    else:
        verdict.unchecked.append(
            f"ces définitions, que PostgreSQL {result.versions[0]} écrit autrement que la source : "
            + listed(changed)
        )


def _note_unchecked_rows(before: Contents, verdict: Verdict) -> None:
    verdict.unchecked.append("le contenu des lignes, dont seul le nombre est vérifié, par COPY")
    if before.refreshed:
        views = listed(before.refreshed)
        verdict.unchecked.append(f"les vues matérialisées, recalculées : {views}")


def _compare_rows(before: Contents, result: Contents, verdict: Verdict) -> None:
    if extra := result.inventory.objects.keys() - before.inventory.objects.keys():
        verdict.differences.append(f"En plus ici : {listed(extra)}.")
    verdict.differences += dumps.changed_rows(before, result)
    if too_large := before.over_budget():
        tables = listed(".".join(name) for name in too_large)
        budget = size(dumps.CHECKSUM_BYTES)
        verdict.unchecked.append(f"au-delà de {budget} relus, le contenu de {tables}")
