"""Reload the delivered files without a restart, then verify that each component took them.

A new certificate is verified by a TLS handshake with each listener of the container.
"""

from __future__ import annotations

import ssl
from collections.abc import Callable, Collection, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from functools import partial

from cryptography.hazmat.primitives.serialization import Encoding

from citadelle.apply.plan import desired, diff, parameters, planner
from citadelle.apply.plan.actions import Action
from citadelle.apply.record import applied
from citadelle.apply.state import observed
from citadelle.base import shell
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import console
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, haproxy, https, pgbouncer, postgres
from citadelle.clients.postgres import SSL_REQUEST
from citadelle.clients.prometheus import Prometheus
from citadelle.deploy import containers, delivery, reloadable
from citadelle.model.cluster import Cluster
from citadelle.model.network import pools
from citadelle.model.network.listeners import Protocol, listeners_of
from citadelle.model.topology.certificate_specs import certificates
from citadelle.model.topology.roles import Container, Role
from citadelle.pki import chains
from citadelle.pki.site import folder

WORKERS = 4
# Patroni handles a signal between two HA loops, which are at most PATRONI_LOOP_WAIT seconds apart.
SECONDS, POLL_SECONDS = 120, 0.1
CONFIG_DIRECTORY = "/etc/citadelle"
# The errors that PostgreSQL finds in its configuration files (manual, 52.7 and 52.10).
ERRORS = """
SELECT 'pg_hba.conf, ligne ' || line_number || ' : ' || error FROM pg_hba_file_rules
WHERE error IS NOT NULL
UNION ALL SELECT coalesce(name, sourcefile) || ' : ' || error FROM pg_file_settings
WHERE error IS NOT NULL AND NOT EXISTS
  (SELECT FROM pg_settings s WHERE lower(s.name) = lower(pg_file_settings.name)
   AND context = 'postmaster');
"""
RELOAD = "SELECT clock_timestamp(), pg_reload_conf();"
SET_CERTIFICATE = shell.load(__file__, "set_certificate.sh", admin_socket=haproxy.ADMIN_SOCKET)

# This runs inside the pod. A TLS 1.3 server sends its certificate before it asks for the client's.
ON_LOOPBACK = "import ssl, sys; print(ssl.get_server_certificate(('127.0.0.1', sys.argv[1])))"


def run(cluster: Cluster, actions: Sequence[Action]) -> None:
    """Reload several containers in parallel, and record the files whose reload was verified.

    Raises:
        CitadelleError: for the first container that rejected a file or kept the old one; the others
            are still reloaded.
    """
    known = {container.name: container for container in cluster.topology.containers}
    there = delivery.listing(
        cluster, containers.observe(cluster)[0], [one.target for one in actions]
    )
    # Reload the packet filters first: the old rules may block the checks of the other containers.
    first = [one for one in actions if one.target in cluster.topology.pause_containers]
    done: dict[str, float] = {}

    def one(action: Action) -> None:
        container = known[action.target]
        if reload := RELOADS.get(container.role):
            reload(cluster, container, action.files)
        if any(map(reloadable.is_leaf, action.files)):
            missing = partial(outdated_listener, cluster, container)
            advice = f"Voir « invoke logs --node {container.name} », puis relancez."
            wait_until(missing, "Nouveau certificat", SECONDS, advice, poll=POLL_SECONDS)
        files = there[container.name]
        done.update({f"{container.name}/{path}": files[path].ctime for path in action.files})

    try:
        for batch in (first, [action for action in actions if action not in first]):
            with ThreadPoolExecutor(WORKERS) as pool:
                list(pool.map(one, batch))
    finally:
        applied.note_reloaded(cluster, done)


def wait_dynamic_configuration(cluster: Cluster) -> None:
    """Wait until each Patroni has applied the dynamic parameters that need no restart."""
    wanted = desired.of(cluster)
    nodes = cluster.topology.present(cluster.pg)

    def missing() -> str | None:
        late = (
            node for node in nodes if parameters.awaited(wanted, observed.server(cluster, node))
        )
        return ", ".join(late) or None

    wait_until(missing, "Paramètres partagés", SECONDS)


def _postgresql(cluster: Cluster, container: Container, files: Collection[str]) -> None:
    if "tls/rest-server.crt" in files:
        send_sighup(cluster, container)
    ask = partial(postgres.run_sql, cluster.topology, container.name)
    if wrong := ask(ERRORS).strip():
        raise CitadelleError(
            f"{container.name} : {wrong}. Ce qui est en vigueur reste, mais PostgreSQL ne "
            "redémarrerait pas : corrigez .env (PG_HBA_EXTRA, PG_SETTINGS), puis « invoke up »."
        )
    asked = ask(RELOAD).partition("|")[0]

    def missing() -> str | None:
        loaded = ask(f"SELECT pg_conf_load_time() >= '{asked}';").strip() == "t"
        return None if loaded else "pas encore relue"

    wait_until(missing, f"Configuration de {container.name}", SECONDS, poll=POLL_SECONDS)


def send_sighup(cluster: Cluster, container: Container, _files: Collection[str] = ()) -> None:
    """Send SIGHUP to a container's first process."""
    # Not with `docker kill`: after any signal, the engine no longer restarts the container.
    engine.execute(cluster.topology.container(container.name), "sh", "-c", "kill -HUP 1")


def _haproxy(cluster: Cluster, container: Container, files: Collection[str]) -> None:
    """Replace certificates through the runtime API: a new process would end the open sessions."""
    paths = [f"{CONFIG_DIRECTORY}/{path}" for path in files]
    name = cluster.topology.container(container.name)
    output = engine.execute(name, "sh", "-c", SET_CERTIFICATE, "sh", *paths)
    if output.count("Success!") != len(paths):
        raise CitadelleError(
            f"{container.name} refuse ses certificats ({' '.join(output.split())}) : "
            f"« invoke roll --node {container.node} » le redémarre avec eux."
        )


def reconnect(cluster: Cluster) -> None:
    """Have the poolers replace each server connection once it is free, to get the new settings."""
    for pooler in cluster.topology.present(cluster.pgbouncer):
        try:
            with pgbouncer.closing_console(cluster, pooler) as console:
                pgbouncer.reconnect(console)
        except CitadelleError:  # its console may still have the former password
            with ignoring(CitadelleError):  # a pooler that is down has no connection
                pgbouncer.send_locally(cluster.topology, pooler, "RECONNECT")


def _pooler(cluster: Cluster, container: Container, _files: Collection[str]) -> None:
    pgbouncer.send_locally(cluster.topology, container.name, "RELOAD")
    entries = pools.entries(cluster.topology)
    wanted = {one.name: (one.port, one.most, one.session) for one in entries}
    with pgbouncer.closing_console(cluster, container.name) as connection:
        if pgbouncer.served_databases(connection) != wanted:
            raise CitadelleError(
                f"{container.name} n'a pas pris databases.ini : « invoke logs --node "
                f"{container.name} » dit pourquoi."
            )


def load_filters(cluster: Cluster, pause_containers: Collection[str]) -> None:
    """Load the packet filters of these pods; each load is atomic, so no packet goes unfiltered."""

    def load(name: str) -> None:
        path = f"{CONFIG_DIRECTORY}/{reloadable.FILTER}"
        engine.execute(cluster.topology.container(name), "nft", "--file", path)

    with ThreadPoolExecutor(WORKERS) as pool:
        list(pool.map(load, pause_containers))


def _filter(cluster: Cluster, container: Container, _files: Collection[str]) -> None:
    load_filters(cluster, [container.name])


def _prometheus(cluster: Cluster, container: Container, files: Collection[str]) -> None:
    rules = [f"{CONFIG_DIRECTORY}/{path}" for path in reloadable.FILES[Role.WATCH] if path in files]
    if not rules:
        return
    name = cluster.topology.container(container.name)
    prometheus = Prometheus(cluster, node=container.node)
    written = max(map(int, engine.execute(name, "stat", "--format=%Z", *rules).split()))

    def missing() -> str | None:
        answer = prometheus.ask("/api/v1/status/runtimeinfo")
        if not answer.is_error:
            output = answer.json()["data"]
            loaded_at = datetime.fromisoformat(output["lastConfigTime"]).timestamp()
            if loaded_at >= written and output["reloadConfigSuccess"]:
                return None
        return "anciennes règles"

    # A Prometheus that is still starting would be killed by the signal.
    prometheus.wait_ready()
    send_sighup(cluster, container)
    wait_until(missing, f"Règles de {container.name}", SECONDS, poll=POLL_SECONDS)


# The other roles read their certificates for each connection.
RELOADS: dict[Role, Callable[[Cluster, Container, Collection[str]], None]] = {
    Role.PG: _postgresql,
    Role.GATEWAY: _haproxy,
    Role.HAPROXY: _haproxy,
    Role.PGBOUNCER: _pooler,
    Role.HOLDER: _filter,
    Role.GUARD: _filter,
    Role.AGENT: send_sighup,
    Role.BACKUP: send_sighup,
    Role.WATCH: _prometheus,
}


def outdated_listener(cluster: Cluster, container: Container) -> str | None:
    """Name, in French, a listener that does not present its certificate of build/pki, if any."""
    specs = {(spec.plane, spec.name): spec for spec in certificates(cluster.topology)}
    try:
        for port, plane, name, shown in _handshakes(cluster, container):
            issued, _ = folder.delivered(cluster.home, specs[plane, name])
            if shown != chains.parse(issued)[0].public_bytes(Encoding.DER):
                return f"{container.name} montre l'ancien sur son port {port}"
    except OSError as error:
        return f"{container.name} : {error}"
    return None


def _handshakes(cluster: Cluster, container: Container) -> Iterator[tuple[int, str, str, bytes]]:
    """Yield each port with its certificate's plane and name, and the certificate it presents."""
    topology, node = cluster.topology, container.node
    for listener in listeners_of(topology):
        if listener.guard is container.role and node in topology.of(listener.kind):
            port = getattr(cluster.settings, listener.port.lower())
            shown = _peer_certificate(
                topology.inside(node, listener.network), port, listener.protocol
            )
            yield port, listener.server_plane, listener.server_name(node), shown
    # A loopback listener is queried from a container of its pod that has Python.
    inner = {
        Role.PG: (node, cluster.settings.patroni_rest_port, "rest"),
        Role.ALERTS: (f"{node}-net", cluster.settings.alerts_port, "admin"),
    }
    if container.role in inner:
        beside, port, plane = inner[container.role]
        output = engine.execute(
            topology.container(beside), "python3", "-Ic", ON_LOOPBACK, str(port)
        )
        yield port, plane, f"loopback.{node}", ssl.PEM_cert_to_DER_cert(output.strip())


def _peer_certificate(address: str, port: int, protocol: Protocol) -> bytes:
    # No verification, so that an expired certificate can be read: no data is sent, and the caller
    # compares the certificate byte for byte.
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    with https.connection(address, port, https.TIMEOUT_SECONDS) as raw:
        if protocol is Protocol.POSTGRES:
            raw.sendall(SSL_REQUEST)
            raw.recv(1)
        with tls.wrap_socket(raw) as link:
            return link.getpeercert(binary_form=True) or b""


def reload_files(cluster: Cluster) -> None:
    """Reload the delivered files that running containers can take without a restart."""
    found = planner.make(cluster)
    if actions := [*diff.reloads(found.desired, found.observed)]:
        run(cluster, actions)
        console.print(f"  Rechargés sans redémarrage : {planner.targets(actions)}")
