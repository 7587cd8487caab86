"""The task that searches the audit trail."""

from __future__ import annotations

import io
import json as json_module
import sys
from typing import TYPE_CHECKING

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import task

from citadelle.base import program, terminal
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import printable
from citadelle.commands.shared import current_cluster, handle_errors
from citadelle.observe.trail_kinds import KINDS, LOGIN, REFUSAL

if TYPE_CHECKING:
    from citadelle.observe.trail import Answer


@task(
    help={
        "user": "Un seul rôle de PostgreSQL.",
        "since": "Depuis quand : 30min, 24h, 7j, 2026-01-31, hier 18 h.",
        "about": "Identifiant, adresse, ou tout texte de l'ordre et de ses paramètres.",
        "kind": f"Une seule sorte : {', '.join((*KINDS.values(), REFUSAL, LOGIN))}.",
        "json": "Écrire chaque ligne du journal en entier, en JSON.",
        "base": "Une seule base, même supprimée depuis.",
        "by": "Les sessions de superutilisateur d'un seul exploitant (« invoke psql »).",
        "until": "Jusqu'à quand ; un jour est compris en entier. Maintenant sinon.",
        "table": "Les lectures et les écritures d'une table (schema.table), partitions comprises.",
        "csv": "Écrire en CSV, pour un tableur.",
        "summary": "Résumer par compte.",
    }
)
def trace(
    _c: Context,
    user: str = "",
    since: str = "24h",
    about: str = "",
    kind: str = "",
    json: bool = False,
    base: str = "",
    by: str = "",
    until: str = "",
    table: str = "",
    csv: bool = False,
    summary: bool = False,
) -> None:
    """Dire qui a fait quoi dans les données, et qui a été refusé.

    Code 1 s'il manque une partie de la trace, qui est alors nommée.
    Exemple : invoke trace --table public.patients --kind lecture --since 7j --summary
    """
    from citadelle.observe import trail

    with handle_errors("rien n'a été changé"):
        if csv and json:
            raise CitadelleError("--csv et --json sont deux formats : choisissez l'un.")
        question = trail.Question(
            since=trail.parse_since(since),
            until=trail.parse_until(until),
            user=user,
            about=about,
            kind=kind,
            base=base,
            operator=by,
            table=trail.parse_table(table) if table else None,
        )
        answer = trail.Answer(current_cluster(), question)
        if csv:
            _write_csv(answer, summary=summary)
        else:
            _write_lines(answer, summary=summary, as_json=json)
        sys.stdout.flush()
        print(printable(answer.coverage()), file=sys.stderr)
        if answer.gaps:
            lines = ["Trace incomplète :", *(f"  {printable(str(gap))}" for gap in answer.gaps)]
            raise Exit(program.rewrite_commands("\n".join(lines)), code=1)
        print("Aucune partie de cette trace ne manque.", file=sys.stderr)


def _write_lines(answer: Answer, *, summary: bool, as_json: bool) -> None:
    from citadelle.observe.trail import formats

    if summary and as_json:
        accounts = formats.summarise(answer.events())
        lines = (json_module.dumps(account.as_json) for account in accounts)
    elif summary:
        lines = (str(account) for account in formats.summarise(answer.events()))
    elif as_json:
        lines = (terminal.exact_json(event.json) for event in answer.events())
    else:
        lines = (str(event) for event in answer.events())
    sys.stdout.writelines(f"{line}\n" for line in lines)


def _write_csv(answer: Answer, *, summary: bool) -> None:
    from citadelle.observe.trail import formats

    if summary:
        rows = formats.account_rows(formats.summarise(answer.events()), answer.question.kinds)
    else:
        rows = formats.event_rows(answer.events())
    # Without a byte order mark, Excel does not read a file as UTF-8.
    stream = io.TextIOWrapper(sys.stdout.buffer, encoding="utf-8", newline="")
    try:
        stream.write("\ufeff")
        formats.write_csv(stream, rows)
        formats.write_csv(stream, formats.gap_rows(answer.gaps))
    finally:
        stream.detach()
