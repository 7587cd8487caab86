"""Keep the backup keys from being lost: refuse files that lack one, and warn of an unsaved one."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from hashlib import sha256

from citadelle.backup import vault
from citadelle.backup.repository import Repository, observe
from citadelle.base import shell
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, pgbackrest
from citadelle.clients.oneoff.confined import Confined, Volume, owned
from citadelle.deploy import delivery
from citadelle.model.cluster import Cluster
from citadelle.model.env import env_file, keyring, repository
from citadelle.model.parsing import backup_keys
from citadelle.model.settings import Settings
from citadelle.shared.repository_layout import STANZA

ROTATE = "« invoke rotate --backup-key »"
IN_USE = shell.load(__file__, "keys_in_use.sh")


def refuse_dropped(cluster: Cluster, image: str) -> None:
    """Raise CitadelleError if .env lacks a key that the repository uses, or goes back to one.

    This reads the repository's volumes, so it holds with --force, and while the cluster is down.
    """
    topology, s = cluster.topology, cluster.settings
    for node in topology.present(topology.backup):
        conf, data = (delivery.volume(topology, v) for v in (f"conf-{node}-jobs", f"backup-{node}"))
        if not {conf, data} <= {*owned(cluster, "volume", [conf.machine])}:
            continue
        for name, digest, _ in map(str.split, _in_use(topology.there(image, node), conf, data)):
            if (
                name not in s.backup_keys
                or name > s.backup_stanza
                or _altered(cluster, name, digest)
            ):
                raise CitadelleError(
                    f"Le dépôt des sauvegardes emploie la clé de {name}, que ces fichiers lui "
                    f"retireraient : ils datent sans doute d'avant {ROTATE}. Faites « git pull », "
                    "ou prenez un coffre plus récent (docs/sauvegardes.md). Rien n'a été touché."
                )


def _in_use(image: str, conf: str, data: str) -> list[str]:
    """Return the lines of IN_USE; a repository without its disk must not keep PostgreSQL down."""
    mounts = [Volume(conf, "/conf", read_only=True), Volume(data, "/backup", read_only=True)]
    reader = partial(Confined, image, user=0, rights=["DAC_OVERRIDE"])
    try:
        return reader(mounts=mounts).run("sh", "-c", IN_USE).splitlines()
    except engine.UnmountedDiskError:
        return reader(mounts=mounts[:1]).run("sh", "-c", IN_USE).splitlines()


def _altered(cluster: Cluster, name: str, digest: str) -> bool:
    """Tell whether .env has another value for a former key, unless the delivered one is wrong."""
    line = f"{cluster.settings.backup_keys[name].reveal()}\n"
    if name == cluster.settings.backup_stanza or sha256(line.encode()).hexdigest() == digest:
        return False
    found = observe(cluster.topology, seconds=pgbackrest.READ_SECONDS)
    return not (found and name in found.locked)


def unfinished(s: Settings, found: Repository) -> bool:
    """Tell whether a rotation has drawn its key, and has not verified its first backup yet."""
    newest = max(s.backup_keys)
    return newest > min(s.backup_stanza, found.stanza) or newest in found.rotating


def warnings(cluster: Cluster, found: Repository | None) -> Iterator[str]:
    """Yield, in French, an unfinished rotation, and a new key that only this workstation has."""
    if found and unfinished(cluster.settings, found):
        yield f"Le remplacement de la clé des sauvegardes est inachevé : {ROTATE} le termine."
    home, stanza = cluster.home, cluster.settings.backup_stanza
    if stanza in (STANZA, vault.backup_stanza(home)):
        return
    stored = env_file.read(home.env_file).values[backup_keys.CURRENT]
    if not repository.is_pushed(home, stored):
        push = ", ou « git commit » et « git push »" if keyring.exists(home) else ""
        yield (
            "La nouvelle clé des sauvegardes n'est dans aucun coffre : si elle est perdue, rien de "
            f"récent ne se restaure. Lancez {vault.COMMAND}{push}."
        )
