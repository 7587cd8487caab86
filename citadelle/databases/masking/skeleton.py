"""Write a mask's skeleton, or add to a mask the tables and columns that it lacks."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Sequence
from contextlib import suppress

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import printable
from citadelle.databases.masking import mask_file
from citadelle.databases.masking.mask_file import UNDECIDED, Action, Entry, Mask
from citadelle.databases.masking.tables import Column, Table, shown

HEADER = """\
# Masque de « invoke db.dump --mask » (docs/recette.md). Remplacez chaque todo par une règle :
#   keep                 la valeur est gardée
#   empty                elle devient NULL, ou vide si la colonne est NOT NULL
#   substitute           elle devient un pseudonyme du même type, le même dans toutes les tables
#   {sql: "expression"}  elle est calculée à partir de la ligne d'origine
# « schéma.table: keep » ou « schéma.table: empty » vaut pour toute la table, colonnes futures comprises.
"""  # noqa: E501  # the file's own lines


def completed(mask: Mask, tables: Sequence[Table]) -> tuple[Mask, int]:
    """Return the mask with a line for each missing column, and their number.

    The operator's lines and comments stay as they are.
    """
    lines = [f"{line}\n" for line in (mask.text or HEADER).removesuffix("\n").split("\n")]
    expected, added = dict(mask.entries), dict[str, list[Column]]()
    for table in (one for one in tables if not one.is_partition):
        entry = mask.entries.get(table.name, Entry())
        missing = [one for one in table.dumped if one.name not in entry.columns]
        if entry.whole != UNDECIDED or not missing:
            continue
        added[name := shown(table.name)] = missing
        expected[table.name] = Entry(columns=entry.columns | {c.name: UNDECIDED for c in missing})
        if entry.line:
            lines[entry.line - 1] += _lines(missing, entry.indent)
        else:
            lines.append(f"\n{_key(name)}:\n{_lines(missing, entry.indent)}")
    with suppress(CitadelleError):
        if (new := mask_file.parse(mask.path, "".join(lines))).entries == expected:
            return new, sum(map(len, added.values()))
    listed = "".join(f"{_key(name)}:\n{_lines(columns, 2)}" for name, columns in added.items())
    raise CitadelleError(
        f"{mask.path} n'a pas une ligne par colonne, et n'a pas été modifié. Ajoutez-y :\n{listed}"
    )


def _lines(columns: Iterable[Column], indent: int) -> str:
    return "".join(
        f"{' ' * indent}{_key(one.name)}: {Action.TODO}  # {printable(one.type)}"
        f"{', NOT NULL' * one.required}\n"
        for one in columns
    )


def _key(name: str) -> str:
    simple = re.fullmatch(r"\w[\w.$-]*", name)
    return name if simple else printable(json.dumps(name, ensure_ascii=False))
