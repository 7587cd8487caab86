"""Write, in French, the summary of a comparison and its lists of names. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from citadelle.base.numbers import quantity

# A message lists at most this many names, then gives their total.
MAX_NAMES = 20


def roles_verdict(found: Collection[str]) -> str:
    """Return the summary of :func:`role_differences`."""
    head = "Rôles comparés à leur source (attributs, mot de passe, fin, limite, groupes, réglages)"
    return "\n  ".join((f"{head} : {quantity(len(found), 'différence')}.", *found))


def listed(names: Iterable[str]) -> str:
    """Return the first names, in order, with their total if some are left out."""
    found = sorted(names)
    return " ; ".join(found[:MAX_NAMES]) + (
        f"… ({len(found)} en tout)" if found[MAX_NAMES:] else ""
    )


def verdict(found: Collection[str], compared: str = "", unchecked: Iterable[str] = ()) -> str:
    """Return the summary that is printed at the end of a transfer."""
    head = f"Comparée à sa source ({compared or 'objets, lignes, encodage, tri, réglages, droits'})"
    left = (f"Non comparé : {one}." for one in unchecked)
    return "\n  ".join((f"{head} : {quantity(len(found), 'différence')}.", *found, *left))
