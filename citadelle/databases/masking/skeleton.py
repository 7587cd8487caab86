"""Write a mask's draft, add to a mask the columns that it lacks, and accept its suggestions.

A suggestion is a comment after `todo`, so that it never counts as a rule.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from fnmatch import fnmatchcase

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import printable
from citadelle.databases.masking import mask_file
from citadelle.databases.masking.mask_file import Entry, Mask
from citadelle.databases.masking.plan import Field, Plan
from citadelle.databases.masking.rules import UNDECIDED, Action, Rule
from citadelle.databases.masking.suggestions import Suggestions, spelled
from citadelle.databases.masking.tables import Name, Table, shown

HEADER = """\
# Masque de « invoke db.dump --mask » (docs/recette.md). Remplacez chaque todo par une règle, ou relisez
# les règles proposées, puis acceptez-les par « invoke db.mask BASE --accept TABLE ».
#   keep                 la valeur est gardée
#   empty                elle devient NULL, ou vide si la colonne est NOT NULL
#   key                  elle devient une autre clé, la même des deux côtés d'une clé étrangère
#   {shift: patient_id}  la date recule d'un nombre de jours propre à cette personne
#   last_name, first_name, full_name, address, city, postal_code, nir, iban, phone, email
#                        elle devient une valeur française vraisemblable
#   label                elle devient douze lettres sans rapport avec elle
#   {sql: "expression"}  elle est calculée à partir de la ligne d'origine
# « schéma.table: empty » vide toute la table.
"""  # noqa: E501  # the file's own lines
SUGGESTED = re.compile(r"todo(?P<comment>\s+#.*?)\s;\sproposé\s:\s(?P<rule>.*\S)")
DRAFTED = re.compile(r"(?P<start>.*?\stodo\s+#.*?)(?:\s;\sproposé\s:\s(?P<rule>.*\S))?\s*")


def completed(mask: Mask, tables: Sequence[Table]) -> tuple[Mask, int]:
    """Return the mask with a line for each missing column, and their number.

    The operator's lines and comments stay as they are.
    """
    plan = Plan(mask, "", tables)
    suggestions = Suggestions(plan)
    lines = [f"{line}\n" for line in (mask.text or HEADER).removesuffix("\n").split("\n")]
    expected, additions, added = dict(mask.entries), [], 0
    for table in plan.roots.values():
        entry = plan.entry(table)
        missing = [one for one in plan.fields_of(table) if one.column.name not in entry.columns]
        if entry.whole != UNDECIDED or not missing:
            continue
        added += len(missing)
        undecided = {field.column.name: UNDECIDED for field in missing}
        expected[table.name] = Entry(columns=entry.columns | undecided)
        additions.append(f"{_key(shown(table.name))}:\n{_lines(suggestions, missing, 2)}")
        if entry.line:
            lines[entry.line - 1] += _lines(suggestions, missing, entry.indent)
        else:
            lines.append(f"\n{additions[-1]}")
    with ignoring(CitadelleError):
        new = _with_text(mask, "".join(lines))
        if new.entries == expected:
            return new, added
    raise CitadelleError(
        f"{mask.path} n'a pas une ligne par colonne, et n'a pas été modifié. Ajoutez-y :\n"
        + "".join(additions)
    )


def kept_columns(table: Table) -> str:
    """Return the lines that keep each column that a table has today."""
    lines = [f"  {_key(column.name)}: {Action.KEEP}" for column in table.dumped]
    return "\n".join([f"{_key(shown(table.name))}:", *lines])


def with_persons(mask: Mask, tables: Sequence[Table], name: str) -> Mask:
    """Return the mask with a last line that names its table of persons."""
    rest = re.sub(rf"(?m)^{mask_file.PERSONS} *: +[^\s#].*\n?", "", mask.text or HEADER).rstrip()
    named = mask_file.parse(mask.path, f"{rest}\n\n{mask_file.PERSONS}: {_key(name)}\n")
    if Plan(named, "", tables).persons is None:
        raise CitadelleError(
            f"--persons : « {name} » n'est pas une table dont la clé primaire a une seule colonne. "
            "Écrivez son nom comme dans le masque, ou donnez vous-même shift aux dates."
        )
    return named


def refreshed(mask: Mask, tables: Sequence[Table]) -> Mask:
    """Return the mask with the suggestions that follow from its present rules."""
    lines = mask.text.split("\n")
    for index, drafted, rule in drafted_lines(mask, tables):
        lines[index] = drafted["start"] + _suggestion(rule)
    return _with_text(mask, "\n".join(lines))


def drafted_lines(
    mask: Mask, tables: Sequence[Table]
) -> Iterator[tuple[int, re.Match[str], Rule | None]]:
    """Yield the index of each undecided line of a draft, its parts, and the rule to suggest."""
    plan = Plan(mask, "", tables)
    suggestions = Suggestions(plan)
    lines = mask.text.split("\n")
    for field in plan.fields.values():
        number = plan.entry(field.table).undecided_lines.get(field.column.name)
        if number and (drafted := DRAFTED.fullmatch(lines[number - 1])):
            yield number - 1, drafted, suggestions.rule(field)


def _with_text(mask: Mask, text: str) -> Mask:
    return mask if text == mask.text else mask_file.parse(mask.path, text)


def _suggestion(rule: Rule | None) -> str:
    return printable(f" ; proposé : {spelled(rule)}") if rule else ""


def accepted(mask: Mask, patterns: str) -> tuple[Mask, int]:
    """Turn into rules the suggestions that the file has for some tables; return their number."""
    lines, count = mask.text.split("\n"), 0
    for pattern in map(str.strip, patterns.split(",")):
        entries = [entry for name, entry in mask.entries.items() if _is_named(name, pattern)]
        if not entries:
            raise CitadelleError(
                f"--accept : {mask.path} n'a pas de table « {pattern} ». Nommez-en une, ou "
                "écrivez '*' pour toutes."
            )
        for number in (number for entry in entries for number in entry.undecided_lines.values()):
            lines[number - 1], replaced = SUGGESTED.subn(r"\g<rule>\g<comment>", lines[number - 1])
            count += replaced
    return _with_text(mask, "\n".join(lines)), count


def _is_named(name: Name, pattern: str) -> bool:
    spellings = (shown(name), shown(name).removeprefix("public."))
    return any(one == pattern or fnmatchcase(one, pattern) for one in spellings)


def _lines(suggestions: Suggestions, fields: Iterable[Field], indent: int) -> str:
    lines = []
    for field in fields:
        column = field.column
        comment = f"{column.type}, NOT NULL" if column.required else column.type
        comment += _suggestion(suggestions.rule(field))
        lines.append(f"{' ' * indent}{_key(column.name)}: {Action.TODO}  # {printable(comment)}\n")
    return "".join(lines)


def _key(name: str) -> str:
    simple = re.fullmatch(r"\w[\w.$-]*", name)
    return name if simple else printable(json.dumps(name, ensure_ascii=False))
