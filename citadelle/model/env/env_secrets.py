"""Decrypt the secrets of ``.env``, and refuse one that is lost or wrongly left in clear."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from pathlib import Path

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.model.env import encrypted_values, env_lines, keyring
from citadelle.model.env.env_lines import Lines
from citadelle.model.env.keyring import Form, Keyring
from citadelle.model.settings import FIELDS, KINDS
from citadelle.model.topology.credentials import CREDENTIALS, IRREPLACEABLE

SECRETS = tuple(name for name in FIELDS if KINDS[name] == "secret")
# CLUSTER_NAME has no default, because `up` would then start a second, empty cluster.
NO_DEFAULT = ("CLUSTER_NAME", *SECRETS)
# These secrets are in use once the backup plane has its CA; the others, once the server plane has.
BACKUP_PLANE_SECRETS = ("BACKUP_KEY", "WATCH_PASSWORD")


def clear_values(home: Home, found: Lines) -> dict[str, str]:
    """Return the variables with their secrets decrypted.

    Raises:
        CitadelleError: naming each line whose secret is unreadable, or is not encrypted as it must.
    """
    ring = keyring.load(home)
    values = decrypt(home, ring, found)
    refuse_clear(ring, found, values)
    env_lines.refuse(
        [
            f"ligne {found.numbers[name]} : {name} est {form} : lancez « invoke secrets.encrypt » "
            "avant tout commit."
            for name, (_, form) in values.items()
            if ring and not ring.accepts(form)
        ]
    )
    return {name: value for name, (value, _) in values.items()}


def refuse_clear(
    ring: Keyring | None, found: Lines, values: Mapping[str, tuple[str, Form]]
) -> None:
    """Raise CitadelleError for a secret in clear among encrypted ones.

    Nothing tells a typed value from the tail of a ciphertext, or from one that a stranger pushed,
    so only `secrets.set` may replace it.
    """
    env_lines.refuse(
        [
            f"ligne {found.numbers[name]} : {name} est en clair, ou c'est le reste d'une valeur "
            f"chiffrée. Avant tout commit, donnez sa vraie valeur à « invoke secrets.set {name} », "
            "ou reprenez la ligne de git ou du coffre."
            for name, (_, form) in values.items()
            if ring and form is Form.CLEAR and not ring.accepts(form)
        ]
    )


def decrypt(home: Home, ring: Keyring | None, found: Lines) -> dict[str, tuple[str, Form]]:
    """Return each variable's value and stored form; raise CitadelleError if one is unreadable."""
    values, problems = {}, []
    for name, stored in found.values.items():
        place = f"ligne {found.numbers[name]} : {name}"
        if ring is None and encrypted_values.is_encrypted(stored):
            raise keyring.missing(home, f".env : {place}")
        try:
            values[name] = (
                encrypted_values.decrypt(ring, name, stored) if ring else (stored, Form.CLEAR)
            )
        except ValueError as problem:
            problems.append(
                f"{place} : {problem} ; rien n'est régénéré. Reprenez la ligne de git (« git log "
                f"-p .env ») ou du coffre, ou redonnez sa valeur à « invoke secrets.set {name} »."
            )
    env_lines.refuse(problems)
    return values


def in_use(home: Home, variable: str) -> bool:
    """Tell whether a cluster may already use a variable, that is, whether its CA exists.

    Encrypted secrets always count as in use, since a clone may lack the CA.
    """
    plane = "backup" if variable in BACKUP_PLANE_SECRETS else "server"
    return home.keyring.exists() or (home.pki / plane / "ca.crt").is_file()


def refuse_lost(env_file: Path, missing: Collection[str]) -> None:
    """Raise CitadelleError if a missing variable has no default and may already be in use."""
    home = Home(env_file.parent)
    if lost := [name for name in NO_DEFAULT if name in missing and in_use(home, name)]:
        replaceable = {*lost} <= {c.secret for c in CREDENTIALS} - IRREPLACEABLE.keys()
        other = ", ou écrivez vous-même une nouvelle valeur" if replaceable else ""
        raise CitadelleError(
            f".env : il manque {', '.join(lost)}, que le cluster utilise déjà ; rien n'est "
            "régénéré. Reprenez la ligne d'une copie de .env ou du coffre (« invoke vault.import "
            f"FICHIER » dans un clone neuf){other}."
        )
