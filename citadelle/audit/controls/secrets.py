"""Controls on the secrets: each must be where credentials.py says, and nowhere else.

A finding names the variable and its location, never its value.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from citadelle.audit.control import Control, Finding
from citadelle.audit.inspection import confinement, volume_files
from citadelle.audit.inspection.privileges import Expected, expected_containers
from citadelle.audit.reads import conclude, nothing_read
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import decimal
from citadelle.base.workspace import SITE
from citadelle.clients import engine, streams
from citadelle.clients.oneoff.confined import owned
from citadelle.deploy import delivery, images, secret_scan
from citadelle.deploy.secret_scan import Haystack
from citadelle.model.cluster import Cluster
from citadelle.model.env import encryption, keyring, repository
from citadelle.model.env.keyring import Form
from citadelle.model.topology.certificate_specs import PLANES
from citadelle.model.topology.roles import UID, Role
from citadelle.shared.log_paths import JOURNAL, POSTGRESQL_LOG

CIS = "CIS Docker v1.3.1, 4.10"
OBJECTS = ("container", "image", "volume", "network")
HISTORY = ("log", "--all", "--patch", "--text", "--no-color", "--no-ext-diff")

# This script skips a process that has exited, and reports one whose files it cannot read.
READ_PROCESSES = (
    "for file in /proc/[0-9]*/environ /proc/[0-9]*/cmdline; do "
    'if cat "$file" 2>/dev/null; then echo "=== lu $file"; '
    'elif [ -e "$file" ]; then echo "=== caché $file"; fi; done'
)
MARKER = re.compile(r"=== (lu|caché) (\S+)")
# The services' standard output is in their keeper's journal, and not in the engine's log.
READ_JOURNAL = (
    "find",
    JOURNAL,
    "-type",
    "f",
    "-name",
    "*.json",
    "-exec",
    "cat",
    "{}",
    "+",
)


def _search(cluster: Cluster, what: Iterable[Haystack], kind: str, command: str) -> Finding:
    """Search for every secret and private key; raise CitadelleError if nothing was read."""
    found = secret_scan.search(what, secret_scan.of_cluster(cluster))
    if not found.size:
        raise nothing_read(cluster.name, kind)
    faults = [str(hit) for hit in found.hits]
    good = f"{found.places} {kind}, {decimal(found.size / 1e6)} Mo lus : aucun secret, aucune clé"
    return conclude(faults, good, command)


def _names(cluster: Cluster, kind: str) -> list[str]:
    """Return the names of the cluster's containers, images, volumes or networks.

    Images are listed by name, not by label: the label holds the fingerprint of a CA, and an image
    can outlive that CA.
    """
    names = _images(cluster) if kind == "image" else owned(cluster, kind)
    if not names:
        raise nothing_read(cluster.name, f"docker {kind} ls")
    return names


def _images(cluster: Cluster) -> list[str]:
    """Return the operator's images by name, then by ID those that run with other layers."""
    names = [*images.available(cluster.topology).values()]
    listed = {engine.images.get(name).layers for name in names}
    for running in confinement.running_images(cluster):
        if running.image.layers not in listed:
            listed.add(running.image.layers)
            names.append(running.identifier)
    return names


def _layers(cluster: Cluster) -> Finding:
    names = _names(cluster, "image")

    def files() -> Iterator[Haystack]:
        for machine in dict.fromkeys(map(engine.where, names)):
            own = [name for name in names if engine.where(name) == machine]
            with streams.command(engine.images.save_command(*own)) as stream:
                yield from secret_scan.archive(stream)

    command = f"docker save {' '.join(names)} | grep -a -F -f SECRETS"
    return _search(cluster, files(), f"fichiers et couches de {len(names)} images", command)


def _descriptions(cluster: Cluster) -> Finding:
    def texts() -> Iterator[Haystack]:
        for kind in OBJECTS:
            names = _names(cluster, kind)
            yield f"docker {kind} inspect", [engine.described(kind, *names).encode()]
        for name in _names(cluster, "image"):
            history = "\n".join(step.command for step in engine.images.history(name))
            yield f"docker image history {name}", [history.encode()]

    command = f"docker inspect {' '.join(_names(cluster, 'container'))} | grep -F -f SECRETS"
    return _search(cluster, texts(), "descriptions du moteur", command)


def _processes(cluster: Cluster) -> Finding:
    rows = expected_containers(cluster.topology)
    hidden: list[str] = []
    what = _process_environments(cluster, rows, hidden)
    command = f"docker exec {cluster.topology.container(rows[0].name)} sh -c '{READ_PROCESSES}'"
    finding = _search(cluster, what, "lectures de lignes de commande et d'environnements", command)
    if not finding.ok or not hidden:
        return finding
    seen = f"{finding.seen} (cachés par le noyau, même dedans : {', '.join(hidden)})"
    return Finding(True, seen, command)


def _logs(cluster: Cluster) -> Finding:
    names = [cluster.topology.container(row.name) for row in expected_containers(cluster.topology)]

    def texts() -> Iterator[Haystack]:
        for name in names:
            with streams.command(engine.containers.log_command(name), both=True) as stream:
                yield f"docker logs {name}", streams.blocks(stream)
        for node in cluster.pg:
            name = cluster.topology.container(node)
            argv = engine.stream_command(name, "sh", "-c", f"cat {POSTGRESQL_LOG}/*")
            with streams.command(argv) as stream:
                yield f"journal de {node}", streams.blocks(stream)
        for node in cluster.topology.keepers:
            name = cluster.topology.container(f"{node}-log")
            argv = engine.stream_command(name, *READ_JOURNAL, user=str(UID[Role.LOG]))
            with streams.command(argv) as stream:
                yield f"journaux gardés par {node}-log", streams.blocks(stream)

    return _search(cluster, texts(), "journaux", f"docker logs {names[0]} 2>&1")


def generated_files(cluster: Cluster, *roots: Path) -> Iterator[Path]:
    """Yield the files under these directories, except the cluster's keys and ``.env`` files."""
    own = (cluster.home.pki.resolve(), cluster.home.former_formats.resolve())
    seen = set()
    for root in roots:
        for path in sorted(root.rglob("*")):
            real = path.resolve()
            if any(map(real.is_relative_to, own)) or real == cluster.home.env_file.resolve():
                continue
            if real.is_file() and real not in seen:
                seen.add(real)
                yield path


def _reports(cluster: Cluster) -> Finding:
    roots = (SITE / "reports", SITE / "build", cluster.home.build)

    def texts() -> Iterator[Haystack]:
        for path in generated_files(cluster, *roots):
            # A file that was deleted since it was listed has nothing left to search.
            with suppress(FileNotFoundError), path.open("rb") as file:
                yield os.path.relpath(path, SITE), secret_scan.decompress(file)

    command = (
        "grep -r -a -F -f SECRETS reports build --exclude-dir=pki --exclude-dir=anciens-formats"
    )
    return _search(cluster, texts(), "fichiers de reports/ et build/", command)


def _history(cluster: Cluster) -> Finding:
    git = shutil.which("git")
    folders = [SITE] if (SITE / ".git").exists() else []
    if cluster.home.path not in folders and repository.is_tracked(cluster.home):
        folders.append(cluster.home.path)
    command = " ; ".join(shlex.join(["git", "-C", str(f), *HISTORY]) for f in folders or [SITE])
    if not folders:
        return Finding(True, "pas un dépôt git : aucun historique ici", command)
    if git is None:
        raise CitadelleError("git introuvable : l'historique du dépôt n'a pas été examiné.")

    def texts() -> Iterator[Haystack]:
        for folder in folders:
            with streams.command([git, "-C", str(folder), *HISTORY]) as stream:
                place = "historique git" + ("" if folder == SITE else f" de {folder}")
                yield place, streams.blocks(stream)

    return _search(cluster, texts(), "historique", command)


def encrypted(cluster: Cluster) -> Finding:
    """Decrypt every secret of the operator's disk, to show that each is under the current key."""
    home, command = cluster.home, "invoke secrets.list"
    ring = keyring.load(home)
    forms = encryption.read(home, ring).forms(home)
    if ring is None:
        fault = f"{len(forms)} secrets et clés en clair (« invoke secrets.encrypt »)"
        return Finding(False, fault, command)
    faults = [f"{name} : {form}" for name, form in forms.items() if form is not Form.CURRENT]
    faults += [f"{ring.resume} est inachevé"] if ring.pending else []
    faults += encryption.leftovers(home)
    names = ", ".join(map(str, ring.recipients))
    return conclude(faults, f"{len(forms)} secrets et clés chiffrés, pour {names}", command)


def _distribution(cluster: Cluster) -> Finding:
    canaries = secret_scan.of_settings(cluster.settings)
    found = volume_files.delivered(cluster)
    faults = (
        f
        for r in cluster.topology.consumers
        for f in volume_files.secret_faults(r, found[r.name], canaries)
    )
    good = f"{len(found)} volumes : chaque secret chez ses seuls détenteurs (credentials.py)"
    return conclude(faults, good, _volumes(cluster))


def _data(cluster: Cluster) -> Finding:
    faults = [str(hit) for hit in volume_files.secrets_in_data(cluster)]
    good = "données d'etcd et de PostgreSQL (fichiers de 64 Mio au plus) : aucun secret, aucune clé"
    return conclude(faults, good, _volumes(cluster))


def _modes(cluster: Cluster) -> Finding:
    found = volume_files.delivered(cluster)

    def faults() -> Iterator[str]:
        for r in cluster.topology.consumers:
            listed = {*delivery.files(cluster, r)}
            yield from volume_files.metadata_faults(r, found[r.name], listed)

    count = sum(len(content) for content in found.values())
    good = f"{count} fichiers et répertoires : 0400 et 0500, au compte qui les lit, tous attendus"
    return conclude(faults(), good, _volumes(cluster))


def _contents(cluster: Cluster) -> Finding:
    found = volume_files.delivered(cluster)

    def faults() -> Iterator[str]:
        for r in cluster.topology.consumers:
            expected = delivery.files(cluster, r)
            yield from volume_files.content_faults(r, found[r.name], expected)
        # These containers were created for other files than those that their volume now holds.
        for name in delivery.pending(cluster):
            yield f"{name} : démarré avec d'autres fichiers (« invoke up »)"

    good = f"{len(found)} volumes : ce que donnent le dépôt, .env et build/pki, lu par tous"
    return conclude(faults(), good, _volumes(cluster))


def _leaf_keys(cluster: Cluster) -> Finding:
    owners = volume_files.key_owners(cluster)
    faults = volume_files.key_faults(
        volume_files.delivered(cluster), volume_files.keys_of(cluster.home), owners
    )
    good = f"{len(owners)} clés privées, chacune dans le volume de son seul conteneur"
    return conclude(faults, good, _volumes(cluster))


def _authority_keys(cluster: Cluster) -> Finding:
    canaries = {f: n for f, n in secret_scan.of_keys(cluster.home).items() if n.endswith("/ca")}
    for plane in PLANES:
        if f"clé {plane}/ca" not in canaries.values():
            raise CitadelleError(
                f"La clé de l'autorité {plane} manque sur ce poste, et n'a pas pu être cherchée : "
                "voyez « invoke certs.check »."
            )
    volumes = volume_files.delivered(cluster).items()
    what = [(f"{name}:{f.path}", [f.content]) for name, found in volumes for f in found]
    hits = [*secret_scan.search(what, canaries).hits, *volume_files.secrets_in_data(cluster)]
    faults = [str(hit) for hit in hits if hit.name.endswith("/ca")]
    good = f"{len(set(canaries.values()))} autorités : aucune de leurs clés dans un volume"
    return conclude(faults, good, _volumes(cluster))


def _volumes(cluster: Cluster) -> str:
    """Return the command with which an auditor lists a volume."""
    volume = f"{cluster.name}_conf-{cluster.topology.consumers[0].name}"
    mount = f"--volume={volume}:/v:ro"
    return f"docker run --rm --network=none --user=0 {mount} IMAGE find /v -ls"


CONTROLS = (
    Control("SE-01", "Aucun secret dans une couche d'image", (CIS,), _layers),
    Control("SE-02", "Aucun secret dans ce que montre le moteur", (CIS,), _descriptions),
    Control("SE-03", "Aucun secret en ligne de commande ni en environnement", (), _processes),
    Control("SE-04", "Aucun secret dans les journaux", (), _logs),
    Control("SE-05", "Aucun secret dans les rapports et fichiers produits", (), _reports),
    Control("SE-06", "Aucun secret dans l'historique git", (), _history),
    Control("SE-07", "Chaque secret livré à ses seuls détenteurs", (), _distribution),
    Control(
        "SE-08",
        "Aucun secret dans les données d'etcd et de PostgreSQL (tables de 64 Mio au plus)",
        (),
        _data,
    ),
    Control("SE-09", "Fichiers livrés : modes, comptes, liste", (), _modes),
    Control("SE-10", "Chaque clé privée chez son seul conteneur", (), _leaf_keys),
    Control("SE-11", "Aucune clé d'autorité dans un conteneur", (), _authority_keys),
    Control("SE-12", "Fichiers livrés : leur contenu est celui du dépôt", (), _contents),
)


def _process_environments(
    cluster: Cluster, rows: Iterable[Expected], hidden: list[str]
) -> Iterator[Haystack]:
    """Yield the command lines and environments that the host and each container user can read.

    The files that no user of the container can read are appended to ``hidden``: the kernel protects
    those of a process that changed its uid (prctl(2), PR_SET_DUMPABLE).

    Raises:
        CitadelleError: when no user of a container can read the environment of its process 1.
    """
    with ThreadPoolExecutor() as pool:
        for row, texts in pool.map(lambda row: (row, _process_texts(cluster, row)), rows):
            yield from ((place, [text.encode()]) for place, text in texts.items())
            hidden += [f"{row.name}:{file}" for file in _unreadable(row.name, texts.values())]


def _process_texts(cluster: Cluster, row: Expected) -> dict[str, str]:
    """Return one container's command lines and environments, keyed by how they were read."""
    name = cluster.topology.container(row.name)
    found = {f"docker top {name}": engine.containers.processes(name)}
    for uid in sorted({uid for uid, _ in row.rights.processes}):
        text = engine.execute(name, "sh", "-c", READ_PROCESSES, user=str(uid))
        if "=== caché /proc/1/environ" in text:
            # The gid must match too, and docker/log/keep does not use the user's default group.
            text += engine.execute(name, "sh", "-c", READ_PROCESSES, user=f"{uid}:{uid}")
        found[f"/proc de {name} (uid {uid})"] = text
    return found


def _unreadable(name: str, texts: Iterable[str]) -> list[str]:
    """Return the files of /proc that no user of the container could read."""
    states: dict[str, set[str]] = {}
    for text in texts:
        for state, file in MARKER.findall(text):
            states.setdefault(file, set()).add(state)
    if "lu" not in states.get("/proc/1/environ", set()):
        raise CitadelleError(f"{name} : environnement du processus 1 illisible.")
    return sorted(file for file, seen in states.items() if "lu" not in seen)
