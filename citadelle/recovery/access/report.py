"""Say in French what going back in time does to each database and each account."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

from citadelle.apply.record import applied
from citadelle.backup import repository
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import console, plain, printable
from citadelle.databases import state
from citadelle.model.cluster import Cluster
from citadelle.model.settings import Settings
from citadelle.recovery.access.comparison import NEW_ROLE, Comparison
from citadelle.recovery.access.snapshot import Account, Snapshot

NEW_PASSWORD = "« invoke db.password NOM » en donne un nouveau"  # noqa: S105  # advice
History = Sequence[Mapping[str, Any]]


def show(lines: Iterable[str]) -> None:
    """Print lines without wrapping, so that their commands can be copied."""
    for line in lines:
        console.print(plain(printable(line)), soft_wrap=True, emoji=False)


def forecast(
    cluster: Cluster, moment: datetime, today: Snapshot | None, *, old_passwords: bool = False
) -> list[str]:
    """Say what can be known before the data are restored, from the history of changes."""
    s = cluster.settings
    history: History = ()
    with ignoring(CitadelleError):
        history = record.history if (record := applied.read(cluster)) else ()
    lines = _grouped("Bases, d'après les changements appliqués :", expected(s, history, moment))
    accounts = _expected_accounts(s, today, old_passwords=old_passwords)
    lines += _grouped("Comptes, avec les verrous, profils et réseaux d'aujourd'hui :", accounts)
    if today is None and not old_passwords:
        lines.append(
            "Aucun PostgreSQL ne donne les mots de passe d'aujourd'hui. Si le cluster n'est "
            "qu'arrêté, lancez d'abord « invoke up » pour les garder."
        )
    elif today and not old_passwords:
        at = repository.format_time(datetime.fromtimestamp(today.at, UTC), s)
        lines.append(f"Les mots de passe d'aujourd'hui sont ceux du {at}.")
    return lines


def expected(s: Settings, history: History, moment: datetime) -> Iterator[tuple[str, str]]:
    """Yield each database with its expected fate."""
    later = [one for one in history if datetime.fromisoformat(one["when"]) > moment]
    reaches_moment = len(later) < len(history)
    for name, own in _changes_by_database(s, later).items():
        was_declared = not own or bool(own[0]["old"])
        if name not in s.databases:
            if was_declared:
                yield name, "retirée depuis, elle sera présente et fermée"
        elif not was_declared:
            yield name, "déclarée depuis, elle sera absente, et ne sera pas recréée vide"
        elif not all(change["new"] for change in own):
            yield name, "supprimée puis recréée depuis, c'est l'ancienne qui reviendra"
        elif reaches_moment:
            yield name, "les données reviendront à cet instant"
        else:
            yield name, "elle reviendra si elle existait, ce que l'historique ne dit pas"


def _changes_by_database(s: Settings, later: History) -> dict[str, list[Mapping[str, str]]]:
    changes: dict[str, list[Mapping[str, str]]] = {name: [] for name in s.databases}
    for change in (change for entry in later for change in entry["changes"]):
        kind, _, name = change["name"].partition(" ")
        is_whole_entry = (change["old"] or change["new"]).startswith("databases.yml")
        if kind == state.DATABASE and is_whole_entry and name != s.app_database:
            changes.setdefault(name, []).append(change)
    return changes


def _expected_accounts(
    s: Settings, today: Snapshot | None, *, old_passwords: bool
) -> Iterator[tuple[str, str]]:
    known = today.accounts if today else {}
    for role in s.catalog.roles:
        for name in (one for one in s.catalog.accounts(role) if one == role.name or one in known):
            is_current = name in known and not old_passwords
            if not role.login:
                yield name, "verrouillé"
            elif today and is_current and not known[name].login and role.name not in today.closed:
                yield name, "sans connexion, comme aujourd'hui"
            else:
                yield name, _password(s, name, is_current=is_current)


def _password(s: Settings, name: str, *, is_current: bool) -> str:
    if name == s.app_user:
        return "mot de passe de .env"
    if name in s.catalog.ldap_accounts:
        return "mot de passe de l'annuaire"
    if is_current:
        return "mot de passe d'aujourd'hui"
    return f"mot de passe d'alors, même s'il a été remplacé depuis ; {NEW_PASSWORD}"


def outcome(change: Comparison) -> list[str]:
    """Say what has become of each database and account, from the restored data."""
    today = change.today.databases if change.today else {}
    names = sorted({*change.s.databases, *change.then.databases, *today})
    databases = ((name, _database(change, name)) for name in names)
    return [*_grouped("Bases :", databases), *_grouped("Comptes :", _accounts(change))]


def _database(change: Comparison, name: str) -> str:
    today = change.today
    if name in change.absent:
        remedy = state.vanished_remedy(name, change.absent[name])
        return f"absente, car elle n'existait pas alors ; {remedy}"
    if name not in change.then.databases:
        is_declared = name in change.s.databases
        return "créée vide, pour la première fois" if is_declared else "absente, et non déclarée"
    if name in change.returned:
        return (
            "présente et fermée, car elle n'est plus déclarée ; déclarez-la dans databases.yml "
            f"pour la rouvrir, ou supprimez-la par « invoke db.drop {shlex.quote(name)} »"
        )
    text, oid = "les données sont celles de cet instant", change.then.databases[name]
    for key, value in change.different.get(name, {}).items():
        text += f", avec {key}: {value} et non la valeur de databases.yml"
    if today and today.timeline > 0 and today.databases.get(name, oid) != oid:
        command = state.restore_command(name, today.timeline)
        text += f" ; une autre avait pris sa place, que « {command} » ramène"
    return text


def _accounts(change: Comparison) -> Iterator[tuple[str, str]]:
    today = change.today.accounts if change.today else {}
    declared = {role.name for role in change.s.catalog.roles if not role.group}
    existing = {*change.then.accounts, *declared, *change.created_accounts}
    for name in sorted(existing):
        then = change.then.accounts.get(name, NEW_ROLE)
        wanted = change.wanted(name, then)
        if wanted.login:
            is_current = name in today and not change.old_passwords
            yield name, _password(change.s, name, is_current=is_current)
        elif name in change.declared and (wanted.verifier or change.uses_directory(name)):
            yield name, "verrouillé"
        elif name in declared:
            yield name, f"sans mot de passe ; {NEW_PASSWORD}"
        elif then.login:
            yield name, "fermé, car il a été supprimé, retiré ou verrouillé depuis"
    for name in sorted(today.keys() - existing):
        if today[name].login:
            yield name, "absent, car il a été créé depuis, hors de databases.yml"


def withdrawn(change: Comparison, specs: Mapping[state.Key, state.Spec]) -> list[str]:
    """Name the groups and the powers that accounts had at the restored instant, and do not keep."""
    fates = []
    for name, then in sorted(change.then.accounts.items()):
        declared = specs.get((state.ROLE, name), {}).get("member_of", ())
        groups = {*change.revoked_groups(name)} - {*declared}
        powers = {*then.powers} - {*change.wanted(name, then).powers}
        if names := sorted(groups | powers):
            fates.append((name, f"ne retrouve pas {', '.join(names)}"))
    return _grouped("Droits retirés depuis cet instant :", fates) if fates else []


def lost(today: Snapshot, after: Snapshot) -> list[str]:
    """Name the groups and the powers that accounts had before the restore, and no longer have."""
    fates = []
    for name in sorted(today.accounts.keys() & after.accounts.keys()):
        if names := sorted(_rights(today.accounts[name]) - _rights(after.accounts[name])):
            fates.append((name, f"n'a plus {', '.join(names)}"))
    return _grouped("Droits perdus par ce retour en arrière :", fates) if fates else []


def _rights(account: Account) -> set[str]:
    rights = {*account.groups, *account.powers}
    return rights | {"LOGIN"} if account.login else rights


def _grouped(heading: str, fates: Iterable[tuple[str, str]]) -> list[str]:
    """Return one line for each fate, with the names that share it."""
    names: dict[str, list[str]] = {}
    for name, fate in fates:
        names.setdefault(fate, []).append(f"« {name} »")
    return [heading, *(f"  {', '.join(own)} : {fate}." for fate, own in names.items())]
