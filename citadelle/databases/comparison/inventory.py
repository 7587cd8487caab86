"""Compare the inventories of a database and of its source, and describe the differences. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from citadelle.base.numbers import count, quantity
from citadelle.databases.comparison.summaries import listed
from citadelle.model.catalog.secret_settings import masked, may_hold_key
from citadelle.model.parsing import locales

# The settings of the database itself are kept under this name of a role.
EVERYBODY = ""
# A message shows this for a setting that has no value of its own.
DEFAULT = "(défaut)"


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
    """Return a database's encoding, sort order and character classes, by their French labels."""
    values = {
        "Encodage": options.get("ENCODING", ""),
        "Ordre de tri": _sort_order(options),
        "LC_CTYPE": _libc_locale(options, "LC_CTYPE"),
    }
    return {label: value for label, value in values.items() if value}


def _libc_locale(options: Mapping[str, str], category: str) -> str:
    """Return the locale of a category, as it is spelled here if the image has it."""
    name = options.get(category, options.get("LOCALE", ""))
    return locales.libc(name, options.get("ENCODING", "")) or name


def _sort_order(options: Mapping[str, str]) -> str:
    """Return the locale that sorts text, with its provider and its rules if they matter."""
    provider = options.get("LOCALE_PROVIDER", "libc")
    locale = _libc_locale(options, "LC_COLLATE")
    if provider != "libc":
        locale = options.get(f"{provider.upper()}_LOCALE", locale)
    if locale in ("", "C", "C.UTF-8"):
        return locale
    rules = options.get("ICU_RULES", "")
    return f"{locale} ({provider}) {rules}".strip()


def locale_differences(source: Mapping[str, str], result: Mapping[str, str]) -> Iterator[str]:
    """Yield the encoding and locale differences, or a notice that the source states none."""
    before = normalized_locale(source)
    after = normalized_locale(result)
    if not before:
        taken = ", ".join(after.values())
        yield f"Sans --create, un fichier SQL ne dit ni encodage ni locale ; ici : {taken}."
    for label, value in before.items():
        if after.get(label) != value:
            yield f"{label} : {after.get(label)} au lieu de {value}."


def collation_differences(names: Iterable[str], encoding: str) -> Iterator[str]:
    """Yield a message for each collation of the source that an ICU collation replaces here."""
    for name in sorted(names):
        replacement = locales.collation(name, encoding)
        if replacement != name and not locales.libc(name, encoding):
            yield f"Collation : {replacement} au lieu de {name}."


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
    yield from _owner_differences(source, result)
    _, application_here = application
    ignored_roles = {application_here, *ours}
    yield from _privilege_differences("en moins", source.rights - result.rights, ignored_roles)
    yield from _privilege_differences("en plus", result.rights - source.rights, ignored_roles)
    yield from setting_differences(source, result, application)
    for table, expected_rows in source.rows.items():
        rows = result.rows.get(table, expected_rows)
        if rows != expected_rows:
            yield f"Lignes de {table} : {count(rows)} au lieu de {count(expected_rows)}."


def _owner_differences(source: Inventory, result: Inventory) -> Iterator[str]:
    """Yield how many objects have passed from each role to each other one."""
    transfers: Counter[str] = Counter()
    for name, old_owner in source.objects.items():
        new_owner = result.objects.get(name)
        if old_owner and new_owner and new_owner != old_owner:
            transfers[f"{old_owner} à {new_owner}"] += 1
    for transfer, objects in transfers.items():
        yield f"De {transfer} : {quantity(objects, 'objet')}."


def _privilege_differences(
    change: str, rights: set[tuple[str, str]], ignored_roles: set[str]
) -> Iterator[str]:
    """Yield one line for each role that has lost, or gained, these privileges."""
    grantees = {grantee for grantee, _ in rights}
    for role in sorted(grantees - ignored_roles):
        privileges = [privilege for grantee, privilege in rights if grantee == role]
        yield f"Pour {role}, {change} : {listed(privileges)}."


def setting_differences(
    source: Inventory, result: Inventory, application: tuple[str, str]
) -> Iterator[str]:
    """Yield the settings that a role's sessions do not have as at the source.

    Every setting is compared for the application. For another role, only those that it had of its
    own are, so that a setting of the database is reported once.
    """
    application_there, application_here = application
    before = source.settings_of(application_there)
    after = result.settings_of(application_here)
    yield from _changed_settings(application_here, before, after, result.secret)
    for role in sorted(source.settings.keys() - {EVERYBODY, application_there}):
        before = source.settings[role]
        in_effect = result.settings_of(role)
        after = {name: value for name, value in in_effect.items() if name in before}
        yield from _changed_settings(role, before, after, result.secret)


def _changed_settings(
    role: str, before: Mapping[str, str], after: Mapping[str, str], secrets: Collection[str]
) -> Iterator[str]:
    for name in sorted(before.keys() | after.keys()):
        old = before.get(name, DEFAULT)
        new = after.get(name, DEFAULT)
        if old == new:
            continue
        if name in secrets or may_hold_key(name, old) or may_hold_key(name, new):
            old = _hidden(old)
            new = _hidden(new)
        yield f"Réglage {name} de {role} : {new} au lieu de {old}."


def _hidden(value: str) -> str:
    return value if value == DEFAULT else masked(value)


def role_differences(
    source: Mapping[str, Mapping[str, str]], result: Mapping[str, Mapping[str, str]]
) -> Iterator[str]:
    """Yield how each role differs from its source; a role maps French labels to their values."""
    for role, before in source.items():
        after = result.get(role)
        if after is None:
            yield f"Rôle {role} : absent ici."
            continue
        for label in {**before, **after}:
            old = before.get(label) or "(rien)"
            new = after.get(label) or "(rien)"
            if old != new:
                yield f"Rôle {role}, {label} : {new} au lieu de {old}."
