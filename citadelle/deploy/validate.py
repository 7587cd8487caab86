"""Each configuration, checked by the component that will read it, before it is delivered.

The files come by the validator's standard input to a tmpfs of its own: what is refused never
lies where a container that restarts would read it.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from citadelle.base.errors import CitadelleError
from citadelle.clients.confined import Confined, Tmpfs
from citadelle.deploy import delivery, images, render
from citadelle.model.cluster import Cluster
from citadelle.model.settings import tuning
from citadelle.model.topology.roles import Container, Role, reader

PLACE = "/etc/citadelle"
# Each takes a processor of this machine for a second or two.
AT_ONCE = 3
# The component's own validator; etcd and PgBouncer have none.
HAPROXY = ("haproxy", "-c", "-f", f"{PLACE}/haproxy.cfg")
VALIDATORS = {
    Role.PG: ("patroni", "--validate-config", "--ignore-listen-port", f"{PLACE}/patroni.yml"),
    Role.GATEWAY: HAPROXY,
    Role.HAPROXY: HAPROXY,
}
# PostgreSQL starts with the settings on its standard input, and ends: in initdb's first step, which
# takes a tenth of the time. Its memory is not the cluster's, which runs beside it. A module's
# settings are only read by a whole server, which then only warns of those that it does not take.
START = r"""
cd /tmp
cat > base.conf
set -- -c config_file=/tmp/base.conf "$@"
small='-c shared_buffers=16MB -c huge_pages=off'
refused() { grep -E 'WARNING|FATAL|PANIC|HINT|DETAIL|LOG: .*parameter' log >&2; exit 1; }
mkdir -m 700 boot
mkdir -p boot/{global,base/1,pg_multixact/{members,offsets},pg_logical/{snapshots,mappings}} \
    boot/pg_{wal,xact,subtrans,notify,replslot,twophase,tblspc,stat,dynshmem,serial,commit_ts}
touch boot/postgresql.auto.conf
basename "${0%/bin}" | tee boot/PG_VERSION > boot/base/1/PG_VERSION
"$0/postgres" --boot -F -X 16777216 -D boot "$@" $small < /dev/null 2> log || refused
set -- "$@" -c shared_preload_libraries=pg_stat_statements
if grep -q '^pg_stat_statements\.' base.conf; then
    "$0/initdb" --pgdata=data --auth=peer --no-sync > said
    "$0/postgres" --single -D data "$@" $small template1 < /dev/null > said 2> log || refused
    if grep -q WARNING log; then refused; fi
fi
"""
# Then how many huge pages one PostgreSQL needs, and how many the machine has.
PAGES = f"""{START}
"$0/postgres" -C shared_memory_size_in_huge_pages -D boot "$@" 2> log || refused
sed -n 's/^HugePages_Total: *//p' /proc/meminfo
"""
IMAGES = {Role.PG: "pg", Role.GATEWAY: "haproxy", Role.HAPROXY: "haproxy"}


def proxies(cluster: Cluster, names: Iterable[str]) -> None:
    """Check load balancers and gateways; raise CitadelleError with HAProxy's own words."""
    _check_all(cluster, _of(cluster, names, Role.GATEWAY, Role.HAPROXY))


def patroni(cluster: Cluster, names: Iterable[str]) -> None:
    """Check Patroni's files from inside the pod: its validator wants to reach etcd."""
    containers = _of(cluster, names, Role.PG)
    if containers:
        settings(cluster)
    _check_all(cluster, containers)


def settings(cluster: Cluster) -> None:
    """Have an empty PostgreSQL start with what .env sets: the cluster's would not, else."""
    chosen = dict(cluster.settings.pg_settings)
    if not chosen:
        return
    try:
        _empty(cluster, images.name(cluster.topology, "pg"), START)
    except CitadelleError as error:
        raise CitadelleError(f".env : PG_SETTINGS, refusé par PostgreSQL : {error}") from None
    if chosen.get("huge_pages", "try").lower() in ("on", "true", "yes", "1"):
        _huge_pages(cluster)


def _huge_pages(cluster: Cluster) -> None:
    """Refuse to require huge pages that a machine has not set aside: its nodes would not start."""
    topology = cluster.topology
    for machine in dict.fromkeys(map(topology.machine, cluster.pg)):
        nodes = [node for node in cluster.pg if topology.machine(node) == machine]
        image = topology.there(images.name(topology, "pg"), nodes[0])
        each, *there = map(int, _empty(cluster, image, PAGES).split())
        if (needed := each * len(nodes)) > sum(there):
            raise CitadelleError(
                f".env : PG_SETTINGS, huge_pages=on : {machine.name} a {sum(there)} grandes pages, "
                f"il en faut {needed} (« sysctl vm.nr_hugepages={needed} », à garder dans "
                "/etc/sysctl.d) ; ou huge_pages=try."
            )


def _empty(cluster: Cluster, image: str, script: str) -> str:
    """Run a script beside an empty PostgreSQL that has the settings of the cluster's."""
    s, uid = cluster.settings, reader(Role.PG)
    [node] = _of(cluster, cluster.pg[:1], Role.PG)
    text = render.files(cluster.topology, node, "")["postgresql.base.conf"]
    shared = tuning.shared(s) | {"max_connections": s.pg_max_connections}
    options = [f"-c{name}={value}" for name, value in shared.items()]
    machine = Confined(image, user=uid, mounts=[Tmpfs(owner=uid)])
    return machine.run("bash", "-euc", script, s.pg_bin, *options, stdin=text.encode())


def _of(cluster: Cluster, names: Iterable[str], *roles: Role) -> list[Container]:
    wanted = set(names)
    return [c for c in cluster.topology.containers if c.name in wanted and c.role in roles]


def _check_all(cluster: Cluster, containers: Iterable[Container]) -> None:
    """Check some at once; the first that is refused is told once all have ended."""
    with ThreadPoolExecutor(AT_ONCE) as pool:
        list(pool.map(partial(_check, cluster), containers))


def _check(cluster: Cluster, container: Container) -> None:
    name = images.name(cluster.topology, IMAGES[container.role])
    image = cluster.topology.there(name, container.node)
    holder = cluster.topology.container(f"{container.node}-net")
    network = f"container:{holder}" if container.role is Role.PG else "none"
    program = VALIDATORS[container.role]
    # The account that compose.yaml gives the container: it must be able to read the files.
    uid = reader(container.role)
    places = (Tmpfs("/run/haproxy"), Tmpfs(PLACE, uid))
    # Its directories are read-only, and an account 0 without rights cannot write there: they are
    # made first, and left as they are.
    unpack = f"mkdir {PLACE}/tls && tar -x -C {PLACE} --strip-components=1 --no-overwrite-dir"
    script, files = f"{unpack} && exec {shlex.join(program)}", delivery.tar(cluster, [container])
    try:
        Confined(image, network, uid, mounts=places).run("sh", "-c", script, stdin=files)
    except CitadelleError as error:
        raise CitadelleError(
            f"Configuration de {container.name} refusée par {program[0]} : {error}\n"
            "Rien n'en a été livré. Corrigez config/ ou .env, puis relancez « invoke up »."
        ) from None
