"""Write, in French, the summary of a comparison and its lists of names. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from citadelle.base.numbers import quantity

# A message lists at most this many names, then gives their total.
MAX_NAMES = 20


def roles_verdict(differences: Collection[str]) -> str:
    """Return the summary of `inventory.role_differences`."""
    head = "Rôles comparés à leur source (attributs, mot de passe, fin, limite, groupes, réglages)"
    return _summary(head, differences)


def listed(names: Iterable[str]) -> str:
    """Return the first names, in order, with their total if some are left out."""
    ordered = sorted(names)
    text = " ; ".join(ordered[:MAX_NAMES])
    if len(ordered) > MAX_NAMES:
        text += f"… ({len(ordered)} en tout)"
    return text


def verdict(differences: Collection[str], compared: str = "", unchecked: Iterable[str] = ()) -> str:
    """Return the summary that is printed at the end of a transfer."""
    compared = compared or "objets, lignes, encodage, tri, réglages, droits"
    return _summary(f"Comparée à sa source ({compared})", differences, unchecked)


def _summary(head: str, differences: Collection[str], unchecked: Iterable[str] = ()) -> str:
    lines = [f"{head} : {quantity(len(differences), 'différence')}.", *differences]
    lines += [f"Non comparé : {subject}." for subject in unchecked]
    return "\n  ".join(lines)
