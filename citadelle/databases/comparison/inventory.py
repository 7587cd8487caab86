"""Compare the inventories of a database and of its source, and describe the differences. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from citadelle.base.numbers import count, quantity
from citadelle.databases.comparison.summaries import listed
from citadelle.model.catalog.secret_settings import masked, may_hold_key
from citadelle.model.parsing import locales

EVERYBODY, DEFAULT = "", "(défaut)"


@dataclass
class Inventory:
    """The description of a database. ``options`` are the CREATE DATABASE options, if known."""

    options: dict[str, str] = field(default_factory=dict)
    # Maps each object to its owner.
    objects: dict[str, str] = field(default_factory=dict)
    # Pairs of a grantee and a privilege.
    rights: set[tuple[str, str]] = field(default_factory=set)
    # Maps each role to its settings.
    settings: dict[str, dict[str, str]] = field(default_factory=dict)
    rows: dict[str, int] = field(default_factory=dict)
    # The settings that are declared as secrets.
    secret: set[str] = field(default_factory=set)

    def settings_of(self, role: str) -> dict[str, str]:
        """Return the settings in effect in a role's sessions."""
        return self.settings.get(EVERYBODY, {}) | self.settings.get(role, {})


def normalized_locale(options: Mapping[str, str]) -> dict[str, str]:
    """Return a database's encoding, sort order and character classes, in normalized form."""
    encoding, provider = options.get("ENCODING", ""), options.get("LOCALE_PROVIDER", "libc")
    collate, ctype = (
        options.get(key, options.get("LOCALE", "")) for key in ("LC_COLLATE", "LC_CTYPE")
    )
    collate, ctype = (locales.libc(name, encoding) or name for name in (collate, ctype))
    if provider != "libc":
        collate = options.get(f"{provider.upper()}_LOCALE", collate)
    if collate not in ("", "C", "C.UTF-8"):
        collate = f"{collate} ({provider}) {options.get('ICU_RULES', '')}".strip()
    found = {"Encodage": encoding, "Ordre de tri": collate, "LC_CTYPE": ctype}
    return {name: value for name, value in found.items() if value}


def locale_differences(source: Mapping[str, str], result: Mapping[str, str]) -> Iterator[str]:
    """Yield the encoding and locale differences, or a notice that the source states none."""
    before, after = normalized_locale(source), normalized_locale(result)
    if not before:
        taken = ", ".join(after.values())
        yield f"Sans --create, un fichier SQL ne dit ni encodage ni locale ; ici : {taken}."
    for name, value in before.items():
        if after.get(name) != value:
            yield f"{name} : {after.get(name)} au lieu de {value}."


def collation_differences(names: Iterable[str], encoding: str) -> Iterator[str]:
    """Yield a message for each collation of the source that an ICU collation replaces here."""
    for name in sorted(names):
        if (here := locales.collation(name, encoding)) != name and not locales.libc(name, encoding):
            yield f"Collation : {here} au lieu de {name}."


def differences(
    source: Inventory, result: Inventory, application: tuple[str, str], ours: Collection[str] = ()
) -> Iterator[str]:
    """Yield every difference between a database and its source.

    ``application`` is the application's role at the source, then here. The privileges of the roles
    in ``ours`` are ignored.
    """
    yield from locale_differences(source.options, result.options)
    if absent := source.objects.keys() - result.objects.keys():
        yield f"Absents ici : {listed(absent)}."
    moved: dict[str, list[str]] = {}
    for name, owner in source.objects.items():
        if owner and (now := result.objects.get(name) or owner) != owner:
            moved.setdefault(f"{owner} à {now}", []).append(name)
    yield from (f"De {how} : {quantity(len(names), 'objet')}." for how, names in moved.items())
    skipped = {application[1], *ours}
    yield from _rights("en moins", source.rights - result.rights, skipped)
    yield from _rights("en plus", result.rights - source.rights, skipped)
    yield from setting_differences(source, result, application)
    for table, rows in source.rows.items():
        if (here := result.rows.get(table, rows)) != rows:
            yield f"Lignes de {table} : {count(here)} au lieu de {count(rows)}."


def _rights(how: str, rights: set[tuple[str, str]], skipped: set[str]) -> Iterator[str]:
    for role in sorted({role for role, _ in rights} - skipped):
        yield f"Pour {role}, {how} : {listed(what for who, what in rights if who == role)}."


def setting_differences(
    source: Inventory, result: Inventory, application: tuple[str, str]
) -> Iterator[str]:
    """Yield the settings that a role's sessions do not have as at the source."""
    others = sorted(source.settings.keys() - {EVERYBODY, application[0]})
    for there, here in (application, *((role, role) for role in others)):
        before, after = source.settings_of(there), result.settings_of(here)
        for name in sorted(before | after if there == application[0] else source.settings[there]):
            old, new = (found.get(name, DEFAULT) for found in (before, after))
            if old != new:
                if name in result.secret or may_hold_key(name, old) or may_hold_key(name, new):
                    old, new = (one if one == DEFAULT else masked(one) for one in (old, new))
                yield f"Réglage {name} de {here} : {new} au lieu de {old}."


def role_differences(
    source: Mapping[str, Mapping[str, str]], result: Mapping[str, Mapping[str, str]]
) -> Iterator[str]:
    """Yield how each role differs from its source; a role maps French labels to their values."""
    for role, before in source.items():
        if (after := result.get(role)) is None:
            yield f"Rôle {role} : absent ici."
            continue
        for label in {**before, **after}:
            old, new = (found.get(label) or "(rien)" for found in (before, after))
            if old != new:
                yield f"Rôle {role}, {label} : {new} au lieu de {old}."
