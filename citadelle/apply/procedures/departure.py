"""Replace all that a departed operator knew and that needs nobody outside, and list the rest.

The nodes restart no more often than with `rotate --all`. build/depart.json records the steps that
are done, so that the same command resumes, from any clone.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import asdict, dataclass, field

from citadelle import pki
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.procedures import backup_key, rotation
from citadelle.apply.procedures.rotation import EXTERNAL_PLANES, INTERNAL_PLANES
from citadelle.apply.record import conflicts
from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import console
from citadelle.base.workspace import Home
from citadelle.databases.masking.job import KEY_FILE
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.env import keyring, private_files
from citadelle.model.topology import credentials
from citadelle.model.topology.certificate_specs import PLANES
from citadelle.pki import ca_rotation
from citadelle.pki.ca_rotation import Stage

# The operators' own accounts: no application stops when they change.
TEAM_PASSWORDS = (
    "MONITORING_PASSWORD",
    "PGBOUNCER_STATS_PASSWORD",
    "HAPROXY_ADMIN_PASSWORD",
    "WATCH_PASSWORD",
)
DURATION = (
    "Chaque nœud redémarre trois fois au plus : comptez dix minutes, plus une sauvegarde complète."
)


@dataclass
class Progress:
    """What the departed operator knew when the command began, and the steps done since."""

    stanza: str
    # The next CA of these external planes already existed.
    known_planes: list[str]
    done: list[str] = field(default_factory=list)

    def save(self, home: Home) -> None:
        """Write the record."""
        files.replace(home.departure, json.dumps(asdict(self)).encode())


def run(cluster: Cluster, operation: OperationContext) -> None:
    """Carry out the steps that are not done yet."""
    home = cluster.home
    console.print(DURATION)
    progress = _resumed(home) if home.departure.exists() else _begin(cluster, operation)
    steps = {
        "passwords": rotation.change_passwords,
        "secrets": _draw_secrets,
        "authorities": _replace_authorities,
    }
    for name, step in steps.items():
        if name not in progress.done:
            step(Cluster.load(home), operation)
            progress.done.append(name)
            progress.save(home)
    # The key comes last, because the repository gives it to any node with a trusted certificate.
    cluster = Cluster.load(home)
    unchanged = cluster.topology.backup and cluster.settings.backup_stanza == progress.stanza
    if unchanged or backup_key.unfinished(cluster):
        backup_key.rotate(cluster, operation.steps)
    operation.notes += [
        f"L'autorité {plane} était déjà en cours de remplacement : terminez-le, puis recommencez."
        for plane in progress.known_planes
    ]
    home.departure.unlink()


def _resumed(home: Home) -> Progress:
    try:
        return Progress(**json.loads(home.departure.read_bytes()))
    except (ValueError, TypeError):
        raise CitadelleError(
            f"{home.departure} est abîmé : supprimez-le, et la commande reprendra du début."
        ) from None


def _begin(cluster: Cluster, operation: OperationContext) -> Progress:
    """Finish the rotations under way, whose new secrets the departed operator may know."""
    home = cluster.home
    if (ring := keyring.load(home)) and ring.pending:
        raise CitadelleError(f"{ring.resume} a été interrompu : relancez-le d'abord.")
    if home.rotation.exists():
        rotation.rotate_passwords(cluster, operation)
    conflicts.refuse_older(cluster := Cluster.load(home))
    if backup_key.unfinished(cluster):
        backup_key.rotate(cluster, operation.steps)
    _replace_authorities(cluster := Cluster.load(home), operation)
    known = [one for one in EXTERNAL_PLANES if ca_rotation.stage(home, one) is not Stage.ALONE]
    progress = Progress(cluster.settings.backup_stanza, known)
    progress.save(home)
    return progress


def _draw_secrets(cluster: Cluster, _: OperationContext) -> None:
    """Write all that the first rolling restart can bring, the next external CAs included."""
    env.change(cluster.home, {name: env.generate_secret() for name in TEAM_PASSWORDS})
    pki.renew(cluster)
    for plane in PLANES:
        if ca_rotation.stage(cluster.home, plane) is Stage.ALONE:
            ca_rotation.announce(cluster, plane)


def _replace_authorities(cluster: Cluster, operation: OperationContext) -> None:
    begun = [p for p in INTERNAL_PLANES if ca_rotation.stage(cluster.home, p) is not Stage.ALONE]
    rotation.rotate_authorities(cluster, begun, operation)


def needs_people(cluster: Cluster) -> Iterator[tuple[str, str]]:
    """Yield, in French, each secret that somebody outside must follow, and how to replace it."""
    home, s = cluster.home, cluster.settings
    yield "APP_PASSWORD", "invoke secrets.set APP_PASSWORD --random up"
    yield "Les mots de passe des autres applications", "invoke db.password RÔLE"
    for plane, who in EXTERNAL_PLANES.items():
        yield (
            f"L'autorité {plane}, pour {who}",
            f"distribuez {pki.clients_file(home, plane)}, puis deux fois : invoke rotate "
            f"--authority {plane}",
        )
    for name in (name for name in credentials.EXTERNAL_SECRETS if name in s.secrets()):
        yield name, f"changez-le sur son serveur, puis : invoke secrets.set {name} up"
    if "@" in s.debian_mirror:
        yield "DEBIAN_MIRROR", "changez son mot de passe, puis : invoke secrets.set DEBIAN_MIRROR"
    yield from _known_files(home)


def _known_files(home: Home) -> Iterator[tuple[str, str]]:
    if any(home.pki.glob("site-*/wanted.crt")):
        yield "Les clés que le site a signées", "docs/certificats.md, puis faites-les révoquer"
    for path in private_files.every(home):
        name = str(path.relative_to(home.path))
        if path.parent == home.mirror:
            yield name, f"changez l'accès au second dépôt, puis : invoke secrets.set {name} up"
        elif path == home.secret_settings / KEY_FILE:
            yield name, "supprimez ce fichier : le prochain dump aura d'autres pseudonymes"
        elif path.parent == home.secret_settings:
            yield name, f"changez cette clé de l'application, puis : invoke secrets.set {name} up"
        elif path == home.signing_key:
            yield "La clé des bundles", f"supprimez {name}, puis : invoke airgap.export"
