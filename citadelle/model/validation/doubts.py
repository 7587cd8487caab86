"""Find the values that earlier releases accepted, but that cannot be what the operator meant.

`status` warns of them. They are refused only if the cluster does not run with them yet
(`applied.refuse_doubtful`).
"""

from __future__ import annotations

from collections.abc import Iterator

from citadelle.model.catalog import refusal
from citadelle.model.parsing import mailboxes, pg_settings
from citadelle.model.parsing.pg_settings import CONTROL
from citadelle.model.parsing.variables import Secret
from citadelle.model.settings import FIELDS, KINDS, Settings


def warnings(s: Settings) -> Iterator[str]:
    """Yield every doubt, in French."""
    yield from (problem for _, _, problem in of_addresses(s))
    yield from (problem for _, problem in of_names(s))
    yield from (problem for _, problem in of_numbers(s))
    for name, field in FIELDS.items():
        value = getattr(s, name.lower())
        text = value.reveal() if isinstance(value, Secret) else value
        if field.metadata["verbatim"] and isinstance(text, str) and CONTROL.search(text):
            yield (
                f".env : {name} contient une tabulation ou un saut de ligne : vérifiez cette "
                "valeur, et redonnez-la sur une seule ligne"
            )


def of_addresses(s: Settings) -> Iterator[tuple[str, str, str]]:
    """Yield each email address that Alertmanager rejects: its variable, itself, and a message."""
    for name in (name for name, kind in KINDS.items() if kind == "mailboxes"):
        for address in filter(mailboxes.has_misplaced_dot, getattr(s, name.lower())):
            problem = f"« {address} » a un point de trop, et Alertmanager la refuse : corrigez-la"
            yield name, address, f".env : {name} : {problem}"


def of_names(s: Settings) -> Iterator[tuple[str, str]]:
    """Yield each database or role that looks like several, as the record of inputs names it."""
    for kind, name, line in s.declared.joined:
        problem = (
            f"« {name} » est lu comme un seul nom. Écrivez chaque nom sur sa ligne, suivi de "
            "« : », ou mettez ce nom entre guillemets"
        )
        yield f"{kind} {name}", refusal(line, problem)


def of_numbers(s: Settings) -> Iterator[tuple[str, str]]:
    """Yield each setting whose dot may separate thousands, with the input that holds it."""
    for name, value in s.pg_settings:
        if problem := pg_settings.doubt(name, value):
            yield "PG_SETTINGS", f".env : PG_SETTINGS, {problem}"
    owners = [(f"base {one.name}", one.line, one.settings) for one in s.declared.databases]
    owners += [(f"rôle {one.name}, settings", one.line, one.settings) for one in s.declared.roles]
    for key, line, settings in owners:
        for name, value in settings:
            if problem := pg_settings.doubt(name, value):
                yield key, refusal(line, problem)
