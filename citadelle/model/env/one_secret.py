"""Show or replace one secret, named by its variable or by its file, encrypted or not."""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from dotenv import dotenv_values

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.model import env
from citadelle.model.env import (
    encrypted_values,
    env_file,
    env_lines,
    env_secrets,
    keyring,
    migration,
    private_files,
)
from citadelle.model.env.env_lines import Lines
from citadelle.model.env.keyring import Form
from citadelle.model.parsing import backup_keys
from citadelle.model.parsing.backup_keys import CURRENT, OTHERS
from citadelle.model.parsing.variables import Secret
from citadelle.model.settings import FIELDS
from citadelle.model.topology.credentials import IRREPLACEABLE, salted

VARIABLES = (*encrypted_values.VARIABLES, encrypted_values.MIRROR)


def file_of(home: Home, name: str) -> Path | None:
    """Return the secret file with this name, or None for a secret variable.

    Raises:
        CitadelleError: when it is neither. The name is not quoted, as it may be a mistyped secret.
    """
    if name in VARIABLES:
        return None
    path = Path(os.path.normpath(home.path / name))
    if not private_files.is_secret(home, path):
        raise CitadelleError(
            "Ce nom n'est pas celui d'un secret. Donnez une clé de build/pki, un fichier de "
            f"build/copie ou de build/reglages, ou l'une de ces variables : {', '.join(VARIABLES)}."
        )
    return path


def show(home: Home, name: str) -> bytes:
    """Return a file, or a value as components receive it. Other secrets may be damaged."""
    if path := file_of(home, name):
        return private_files.decrypt(home, keyring.load(home), path, path.read_bytes())[0]
    try:
        value = FIELDS[name].metadata["parse"](_value(home, name))
    except ValueError as problem:
        raise CitadelleError(f".env : {name} : {problem}") from None
    return f"{value if isinstance(value, str) else value.reveal() if value else ''}\n".encode()


def _value(home: Home, name: str) -> str:
    lines = env_file.read(home.env_file)
    if name not in lines.values:
        folder = migration.read(home)
        if name in folder.drawn:
            raise CitadelleError(f"{name} n'existe pas encore : lancez « invoke env ».")
        return folder.values.get(name, env_file.defaults()[name])
    ring = keyring.load(home)
    own_line = Lines({name: lines.values[name]}, lines.numbers)
    values = env_secrets.decrypt(home, ring, own_line)
    env_secrets.refuse_clear(ring, own_line, values)
    return values[name][0]


def set_value(home: Home, name: str, value: str, *, force: bool = False) -> None:
    """Set a secret variable; this also repairs a line that is damaged, missing or in clear.

    Raises:
        CitadelleError: for an invalid value, or, without ``force``, for one that would overwrite
            the only copy of an irreplaceable secret. Nothing was changed then.
    """
    try:
        FIELDS[name].metadata["parse"](value)
    except ValueError as problem:
        raise CitadelleError(f"{name} : {problem}. Rien n'a été écrit.") from None
    if encrypted_values.is_encrypted(value):
        raise CitadelleError(f"{name} : c'est une valeur chiffrée ; donnez le secret lui-même.")
    env_lines.format_line(name, value)  # `secrets.decrypt` must be able to write it
    ring = keyring.load(home)
    lines = env_file.read(home.env_file)
    readable = {}
    for variable, stored in lines.values.items():
        with suppress(ValueError):  # each damaged line is repaired by a command of its own
            old, form = encrypted_values.decrypt(ring, variable, stored) if ring else (stored, None)
            if form is not Form.CLEAR or variable == name:
                readable[variable] = old
    if ring is None:
        env_secrets.clear_values(home, lines)  # the keyring may be missing
    precious = name in IRREPLACEABLE and env_secrets.in_use(home, name)
    if precious and readable.get(name, value) not in ("", value) and not force:
        raise CitadelleError(
            f"{name} ne se remplace pas ainsi : {IRREPLACEABLE[name]}. Rien n'a été écrit. Pour "
            "remettre la valeur que le cluster connaît, ajoutez --force."
        )
    values = readable | {name: value}
    if values.keys() >= {*lines.values, *env_secrets.NO_DEFAULT}:
        converted = migration.convert(home, lines, values).values
        env_file.parse(env_file.with_defaults(converted), lines.numbers)
    env.store(home, ring, {name: value} | _kept_backup_keys(home, readable, name, value, force))


def _kept_backup_keys(
    home: Home, before: Mapping[str, str], name: str, value: str, force: bool
) -> dict[str, str]:
    """Return what else to write so that no backup key in use is lost, or raise CitadelleError."""
    others = backup_keys.split(Secret(before.get(OTHERS, "")))
    if name == OTHERS:
        new = backup_keys.split(Secret(value))
        for stanza, key in others.items():
            if stanza not in new or (new[stanza] != key and not force):
                raise CitadelleError(
                    f"{OTHERS} perdrait la clé de {stanza} : rien n'a été écrit. « invoke up » "
                    "retire une clé quand son dépôt a expiré ; --force ne sert qu'à en corriger "
                    "une."
                )
    if name != CURRENT:
        return {}
    parse = FIELDS[name].metadata["parse"]
    try:
        old_key = parse(before.get(name, ""))
        new_key = parse(value)
    except ValueError:  # the line is being repaired
        return {}
    old_stanza = backup_keys.stanza(old_key)
    new_stanza = backup_keys.stanza(new_key)
    recorded = dotenv_values(home.compose_env)
    in_use = recorded.get(name) == salted(old_key.reveal(), recorded.get("CLUSTER_NAME") or "")
    erases_current = in_use and new_stanza <= old_stanza
    erases_other = new_stanza in others and others[new_stanza] != new_key
    if new_key != old_key and (erases_current or erases_other):
        raise CitadelleError(
            f"Cette valeur effacerait une clé que le cluster emploie : rien n'a été écrit. Pour "
            f"changer {name}, lancez « invoke rotate --backup-key ». Si ce cluster n'existe plus, "
            "supprimez d'abord build/compose.env."
        )
    if new_stanza == old_stanza:
        return {}
    keys = others | {old_stanza: old_key, new_stanza: new_key}
    return backup_keys.as_variables(keys, new_stanza)


def set_file(home: Home, path: Path, content: bytes) -> None:
    """Replace one of rclone's files, or a setting; Citadelle makes the other files itself."""
    if path.parent not in private_files.free_form(home):
        raise CitadelleError(
            "Seuls les fichiers de build/copie et de build/reglages se remplacent ainsi ; pour une "
            "clé de certificat, voyez « invoke rotate »."
        )
    if not content.strip():
        raise CitadelleError("L'entrée standard est vide : rien n'a été écrit.")
    if private_files.ARMOR in content:
        raise CitadelleError("Ce fichier est déjà chiffré : donnez son contenu en clair.")
    private_files.write(home, path, content)
