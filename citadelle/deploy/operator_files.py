"""Write the files used on the operator's machine: libpq's service file and the renewal timer."""

from __future__ import annotations

import shlex
import sys
from pathlib import Path

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization

from citadelle import pki
from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import HOME_VARIABLE, ROOT, Home
from citadelle.deploy import render
from citadelle.model.cluster import Cluster
from citadelle.model.env import identity, keyring
from citadelle.model.network.connection_strings import ENTRIES, Target

_UNCHECKED = "{key} n'a pas pu être essayée d'ici : lancez le service une fois pour le faire."


def write_pg_service(cluster: Cluster) -> Path:
    """Write libpq's service file, for ``psql service=citadelle``; it contains no password."""
    authority = pki.clients_file(cluster.home)
    path = cluster.home.pki / "server" / "pg_service.conf"
    s = cluster.settings
    targets = {
        entry: Target.of(cluster.topology, entry, s.app_database, s.app_user, str(authority))
        for entry in ENTRIES
    }
    text = render.template(
        "clients/pg_service.conf.j2", s=s, targets=targets, path=shlex.quote(str(path))
    )
    files.replace(path, text.encode(), 0o644)
    return path


def write_renewal(
    cluster: Cluster, folder: Path, key: Path | None = None, ssh_key: Path | None = None
) -> list[Path]:
    """Write the systemd service and timer that renew certificates, and return their paths.

    ``key`` is the timer's own identity, which it needs if the secrets are encrypted.
    ``ssh_key`` is the key with which it logs in to the servers.
    """
    values = {
        "ssh_key": str(ssh_key or "").replace("%", "%%"),
        "identity": str(key or "").replace("%", "%%"),
        "cluster": cluster.name,
        # The owner of .env, not the caller: under sudo, root would run another account's files.
        "user": cluster.home.env_file.stat().st_uid,
        "home": _quoted(f"{HOME_VARIABLE}={cluster.home.path}"),
        "root": str(ROOT).replace("%", "%%"),
        "python": _quoted(sys.executable),
    }
    paths = [folder / f"{cluster.name}-certs.{kind}" for kind in ("service", "timer")]
    try:
        for path in paths:
            text = render.template(f"systemd/certs{path.suffix}.j2", **values)
            files.replace(path, text.encode(), 0o644)
    except PermissionError:
        raise CitadelleError(
            f"{folder} : accès refusé. « invoke certs.timer --to build », puis copiez-y les deux "
            "fichiers avec sudo."
        ) from None
    return paths


def check_timer_identity(home: Home, key: Path | None) -> str | None:
    """Refuse an identity that the timer could not use; return a warning if it was not checked."""
    if key is None:
        if keyring.exists(home):
            raise CitadelleError(
                "Les secrets sont chiffrés, et le timer a besoin de sa propre clé privée : "
                "--identity FICHIER (docs/secrets.md)."
            )
        return None
    ring = keyring.require(home)
    _check_key_path("--identity", key, home)
    unchecked = _UNCHECKED.format(key=key)
    try:
        key.stat()
        if key.suffix == ".cred":  # only systemd opens it
            return unchecked
        holder = ring.holder(identity.unattended(key))
    except PermissionError:
        return unchecked
    if holder is None:
        raise CitadelleError(
            f"{key} n'ouvre pas les secrets : donnez d'abord sa clé publique à « invoke "
            "secrets.add --recipient CLÉ »."
        )
    if holder == keyring.operator(home):
        raise CitadelleError(
            f"{key} est votre propre clé : le timer doit avoir la sienne, pour que l'historique "
            "vous distingue (docs/secrets.md)."
        )
    return None


def check_timer_ssh_key(cluster: Cluster, key: Path | None) -> str | None:
    """Refuse an SSH key that the timer could not use; return a warning if it may lack one."""
    if key is None:
        if not any(machine.ssh for machine in cluster.topology.machines):
            return None
        return (
            "Le timer n'a ni votre agent SSH ni votre phrase de passe : donnez-lui sa propre clé "
            "par --ssh-key FICHIER (docs/production.md#6-renouveler-les-certificats)."
        )
    _check_key_path("--ssh-key", key, cluster.home)
    try:
        key.stat()
        if key.suffix == ".cred":  # only systemd opens it
            return _UNCHECKED.format(key=key)
        serialization.load_ssh_private_key(key.read_bytes(), password=None)
    except PermissionError:
        return _UNCHECKED.format(key=key)
    except (TypeError, ValueError, UnsupportedAlgorithm):
        raise CitadelleError(
            f"--ssh-key : {key} n'est pas une clé privée d'OpenSSH sans phrase de passe. "
            "Créez-en une par « ssh-keygen -t ed25519 -N '' -f FICHIER »."
        ) from None
    return None


def _check_key_path(option: str, key: Path, home: Home) -> None:
    if not str(key).isprintable() or "\\" in str(key) or key.is_relative_to(home.path):
        raise CitadelleError(
            f"{option} : donnez un chemin sans « \\ », hors du dossier du cluster, que git garde."
        )


def _quoted(text: str) -> str:
    """Quote one word for a unit file (systemd.syntax(7); % starts a specifier)."""
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%") + '"'
