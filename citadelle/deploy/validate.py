"""Validate each configuration with the component that will read it, before it is delivered.

The files reach the validator's own tmpfs through its standard input, so a rejected file is never
where a restarting container would read it.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from citadelle.base import shell
from citadelle.base.errors import CitadelleError
from citadelle.clients.oneoff.confined import Confined, Tmpfs
from citadelle.deploy import delivery, images, render
from citadelle.deploy.images import packages
from citadelle.model.cluster import Cluster
from citadelle.model.settings import preload, tuning
from citadelle.model.topology.roles import Container, Role, files_uid

PLACE = "/etc/citadelle"
# Each validator keeps a processor of this machine busy for a second or two.
AT_ONCE = 3
# The component's own validator; etcd and PgBouncer have none.
HAPROXY = ("haproxy", "-c", "-f", f"{PLACE}/haproxy.cfg")
VALIDATORS = {
    Role.PG: ("patroni", "--validate-config", "--ignore-listen-port", f"{PLACE}/patroni.yml"),
    Role.GATEWAY: HAPROXY,
    Role.HAPROXY: HAPROXY,
}
START = shell.load(__file__, "trial_start.sh")
PAGES = START + shell.load(__file__, "trial_huge_pages.sh")
SERVE = shell.load(__file__, "trial_serve.sh")
IMAGES = {Role.PG: "pg", Role.GATEWAY: "haproxy", Role.HAPROXY: "haproxy"}


def proxies(cluster: Cluster, names: Iterable[str]) -> None:
    """Check load balancers and gateways; raise CitadelleError with HAProxy's own message."""
    _check_all(cluster, _of(cluster, names, Role.GATEWAY, Role.HAPROXY))


def patroni(cluster: Cluster, names: Iterable[str]) -> None:
    """Check Patroni's files from inside the pod, as its validator must reach every etcd member."""
    containers = _of(cluster, names, Role.PG)
    if containers:
        settings(cluster)
    if cluster.topology.present(cluster.etcd) == cluster.etcd:
        _check_all(cluster, containers)


def settings(cluster: Cluster) -> None:
    """Check that an empty PostgreSQL starts with PG_SETTINGS and PG_PRELOAD, before a node does."""
    chosen = dict(cluster.settings.pg_settings)
    if cluster.settings.pg_preload:
        libraries(cluster, images.name(cluster.topology, "pg"))
    if not chosen:
        return
    try:
        _run_trial(cluster, images.name(cluster.topology, "pg"), START)
    except CitadelleError as error:
        raise CitadelleError(f".env : PG_SETTINGS, refusé par PostgreSQL : {error}") from None
    if chosen.get("huge_pages", "try").lower() in ("on", "true", "yes", "1"):
        _huge_pages(cluster)


def libraries(cluster: Cluster, image: str) -> None:
    """Refuse a library of PG_PRELOAD that the image lacks, or with which PostgreSQL fails."""
    s = cluster.settings
    present = packages.library_names(image, s.pg_major)
    for name in (name for name in s.pg_preload if name not in present):
        line = preload.package_line(s, name)
        advice = f"Écrivez {line}" if line else "Vérifiez son nom, et son paquet dans PG_EXTENSIONS"
        raise CitadelleError(
            f".env : PG_PRELOAD, l'image de PostgreSQL {s.pg_major} n'a pas la bibliothèque "
            f"{name}. Aucun nœud n'a été touché. {advice}, puis relancez."
        )
    try:
        _run_trial(cluster, image, SERVE, preload.on_nodes(s), ",".join(preload.on_copies(s)))
    except CitadelleError as error:
        raise CitadelleError(
            f".env : PG_PRELOAD et PG_SETTINGS, refusés par un PostgreSQL d'essai : {error}\n"
            "Aucun nœud n'a été touché. Corrigez-les, puis relancez."
        ) from None


def _huge_pages(cluster: Cluster) -> None:
    """Refuse huge_pages=on if a machine has reserved too few: its nodes would not start."""
    topology = cluster.topology
    for machine in dict.fromkeys(map(topology.machine, topology.present(cluster.pg))):
        nodes = [node for node in cluster.pg if topology.machine(node) == machine]
        image = topology.there(images.name(topology, "pg"), nodes[0])
        each, *there = map(int, _run_trial(cluster, image, PAGES).split())
        if (needed := each * len(nodes)) > sum(there):
            raise CitadelleError(
                f".env : PG_SETTINGS, huge_pages=on : {machine.name} a {sum(there)} grandes pages, "
                f"il en faut {needed} (« sysctl vm.nr_hugepages={needed} », à garder dans "
                "/etc/sysctl.d) ; ou huge_pages=try."
            )


def _run_trial(cluster: Cluster, image: str, script: str, *arguments: str) -> str:
    """Run a script in a temporary PostgreSQL container, passing it the cluster's settings."""
    s, uid = cluster.settings, files_uid(Role.PG)
    [node] = _of(cluster, cluster.pg[:1], Role.PG)
    text = render.files(cluster.topology, node, "")["postgresql.base.conf"]
    shared = tuning.shared(s) | {"max_connections": s.pg_max_connections}
    options = [f"-c{name}={value}" for name, value in shared.items()]
    machine = Confined(image, user=uid, mounts=[Tmpfs(owner=uid)])
    return machine.run("bash", "-euc", script, s.pg_bin, *arguments, *options, stdin=text.encode())


def _of(cluster: Cluster, names: Iterable[str], *roles: Role) -> list[Container]:
    wanted = set(names)
    return [c for c in cluster.topology.containers if c.name in wanted and c.role in roles]


def _check_all(cluster: Cluster, containers: Iterable[Container]) -> None:
    """Check containers in parallel; the first error is raised once all checks have ended."""
    with ThreadPoolExecutor(AT_ONCE) as pool:
        list(pool.map(partial(_check, cluster), containers))


def _check(cluster: Cluster, container: Container) -> None:
    name = images.name(cluster.topology, IMAGES[container.role])
    image = cluster.topology.there(name, container.node)
    pause = cluster.topology.container(f"{container.node}-net")
    network = f"container:{pause}" if container.role is Role.PG else "none"
    program = VALIDATORS[container.role]
    # The account that compose.yaml gives the container: it must be able to read the files.
    uid = files_uid(container.role)
    mounts = (Tmpfs("/run/haproxy"), Tmpfs(PLACE, uid))
    # The archive's directories are read-only, and UID 0 without capabilities cannot write in them,
    # so they are created first and tar leaves their modes alone.
    unpack = f"mkdir {PLACE}/tls && tar -x -C {PLACE} --strip-components=1 --no-overwrite-dir"
    script, files = f"{unpack} && exec {shlex.join(program)}", delivery.tar(cluster, [container])
    try:
        Confined(image, network, uid, mounts=mounts).run("sh", "-c", script, stdin=files)
    except CitadelleError as error:
        raise CitadelleError(
            f"Configuration de {container.name} refusée par {program[0]} : {error}\n"
            "Rien n'en a été livré. Corrigez config/ ou .env, puis relancez « invoke up »."
        ) from None
