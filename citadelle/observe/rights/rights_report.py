"""Write the privilege review as an HTML page, as JSON, and as CSV for a spreadsheet."""

from __future__ import annotations

import codecs
import csv
import io
import re
from collections.abc import Iterator, Sequence
from dataclasses import asdict, astuple
from datetime import UTC, datetime
from pathlib import Path

from citadelle.base import files, pages
from citadelle.base.numbers import quantity
from citadelle.observe.rights import Account

STEM = "droits"
COLUMNS = (
    *("compte", "attributs", "groupes", "fin du mot de passe (UTC)"),
    *("base", "depuis", "objet", "schéma", "nom", "droits"),
)
# A spreadsheet would convert these values: formulas, numbers, dates and booleans.
CONVERTED = re.compile(
    r"(?i)[\W\d]|(true|false|vrai|faux)\Z|(jan|f[eé][bv]|mar|a[pv]r|ma[iy]|ju[iln]|a[ou]|sep|oct"
    r"|nov|d[eé]c)[^\W\d]*[-./ ]*\d+\Z"
)
# A spreadsheet that is set to another separator would start a cell, and a formula, here.
INNER_FORMULA = re.compile(r"(?<=[,;\t\r\n])(?=[\s\"]*[-=+@])")


def write(folder: Path, cluster: str, node: str, accounts: Sequence[Account]) -> list[Path]:
    """Write the review as HTML, JSON and CSV, and return the paths of the page and the CSV."""
    bases = {access.database for one in accounts for access in one.accesses}
    summary = f"{quantity(len(accounts), 'compte')}, {quantity(len(bases), 'base')}."
    head = pages.Head("revue des droits", datetime.now(UTC), None, summary, cluster)
    page = pages.render("observe/rights/rights.html.j2", head, node=node, accounts=accounts)
    files.replace(sheet := folder / f"{STEM}.csv", as_csv(accounts))
    return [pages.write(folder, STEM, page, [*map(asdict, accounts)]), sheet]


def as_csv(accounts: Sequence[Account]) -> bytes:
    """Return the CSV in the form that a French spreadsheet opens: semicolons, UTF-8 with a BOM."""
    text = io.StringIO()
    rows = ([*map(escape_cell, row)] for row in (COLUMNS, *_csv_rows(accounts)))
    csv.writer(text, delimiter=";", quoting=csv.QUOTE_ALL).writerows(rows)
    return codecs.BOM_UTF8 + text.getvalue().encode()


def _csv_rows(accounts: Sequence[Account]) -> Iterator[tuple[str, ...]]:
    for one in accounts:
        who = (one.name, ", ".join(one.powers), ", ".join(one.groups), one.until)
        if not one.accesses:
            yield (*who, *[""] * (len(COLUMNS) - len(who)))
        for access in one.accesses:
            where = (access.database, " | ".join(access.sources) or "nulle part")
            yield from ((*who, *where, *astuple(right)) for right in access.rights)


def escape_cell(text: str) -> str:
    """Put an apostrophe before anything that a spreadsheet would evaluate or convert."""
    return ("'" if CONVERTED.match(text) else "") + INNER_FORMULA.sub("'", text)
