"""Ways to break a guarantee on the cluster's copy, each with its audit control and its repair."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from citadelle import pki
from citadelle.audit.controls.dcs import LEASES
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, postgres
from citadelle.clients.etcd import Etcd
from citadelle.clients.etcd_users import PATRONI_ROLE, READWRITE
from citadelle.clients.oneoff import namespace
from citadelle.clients.oneoff.confined import WRITE_ANY
from citadelle.clients.patroni import Patroni
from citadelle.deploy import compose, images, render
from citadelle.lab.faults.processes import reload_haproxy
from citadelle.model.cluster import Cluster
from citadelle.model.topology.roles import TOOLS, Role
from tests.confined import Confined
from tests.laboratory import CONTAINERS, HAPROXY, PG

POD, BALANCER = PG[0], HAPROXY[1]
# A free port on the pod's address. Listening on 0.0.0.0 would be the same fault.
LISTENER_PORT = 8080
START_SECONDS = 30.0


@dataclass(frozen=True)
class Break:
    """One broken guarantee, with the identifiers of the ``controls`` that must fail."""

    name: str
    controls: tuple[str, ...]
    broken: Callable[[Cluster], contextlib.AbstractContextManager[None]]


def _in_volume(copy: Cluster, container: str, script: str, stdin: bytes = b"") -> str:
    """Run a script as root on the delivered files of a container."""
    volume = f"--volume={copy.name}_conf-{container}:/v"
    image = images.name(copy.topology, "pod")
    root = Confined(image, user=0, rights=WRITE_ANY, options=[volume])
    return root.run("sh", "-euc", script, stdin=stdin)


@contextlib.contextmanager
def _edited(copy: Cluster, container: str, file: str, script: str) -> Iterator[None]:
    """Change one delivered file for a moment; ``script`` edits ``$file``."""
    saved = f"cp -p /v/{file} /v/.avant"
    _in_volume(copy, container, f"{saved}; file=/v/{file}; {script}")
    try:
        yield
    finally:
        _in_volume(copy, container, f"cat /v/.avant > /v/{file}; rm /v/.avant")


def _reload(copy: Cluster) -> None:
    postgres.run_sql(copy.topology, POD, "SELECT pg_reload_conf();")


@contextlib.contextmanager
def _hba_line(copy: Cluster, line: str) -> Iterator[None]:
    try:
        with _edited(copy, POD, "pg_hba.conf", f"sed -i '1i {line}' $file"):
            _reload(copy)
            yield
    finally:
        # The file is restored; without this, the server would keep the line in its memory.
        _reload(copy)


def open_pg_hba(copy: Cluster) -> contextlib.AbstractContextManager[None]:
    """Put a line before all others that lets anybody in without TLS or password."""
    return _hba_line(copy, "host all all 0.0.0.0/0 trust")


def superuser_by_network(copy: Cluster) -> contextlib.AbstractContextManager[None]:
    """Let the superuser in from the network, with a password and TLS."""
    user = copy.settings.postgres_user
    return _hba_line(copy, f"hostssl all {user} 0.0.0.0/0 scram-sha-256")


@contextlib.contextmanager
def verify_none(copy: Cluster) -> Iterator[None]:
    """Turn off a load balancer's verification of the pods' certificates, and reload it."""
    container = copy.topology.container(BALANCER)
    script = "sed -i 's/verify required/verify none/' $file"
    with _edited(copy, BALANCER, "haproxy.cfg", script):
        reload_haproxy(container)
        yield
    # Without a reload, the restored file would be newer than the process, which the audit reports.
    reload_haproxy(container)


@contextlib.contextmanager
def clear_listener(copy: Cluster) -> Iterator[None]:
    """Open a port in clear inside a pod."""
    container, address = copy.topology.container(POD), str(copy.topology.address(POD, "pg"))
    serve = ("python3", "-m", "http.server", "--bind", address, str(LISTENER_PORT))
    engine.cli.docker("exec", "--detach", container, *serve, "--directory=/tmp")
    opened = f"exec 3<>/dev/tcp/{address}/{LISTENER_PORT}"

    def missing() -> str | None:
        said = engine.execute(container, "bash", "-c", f"({opened}) 2>&1 && echo ouvert; :")
        return None if "ouvert" in said else said.strip()

    wait_until(missing, "Port en clair", START_SECONDS)
    try:
        yield
    finally:
        engine.execute(container, "pkill", "--full", "http.server")


@contextlib.contextmanager
def no_packet_filter(copy: Cluster) -> Iterator[None]:
    """Remove the packet filter that limits connections to a pod."""
    holder, image = namespace.owner(copy.topology, POD), namespace.image(copy.topology)
    container = next(c for c in CONTAINERS if c.role is Role.HOLDER and c.node == POD)
    rules = render.files(copy.topology, container, pki.fingerprint(copy.home))["nftables.conf"]
    namespace.run(holder, image, "nft", "delete table inet citadelle")
    try:
        yield
    finally:
        namespace.run(holder, image, "nft", "--file", "-", stdin=rules)


@contextlib.contextmanager
def secret_in_a_log(copy: Cluster) -> Iterator[None]:
    """Write a password to a container's log, from which it cannot be removed."""
    secret = copy.settings.app_password.reveal()
    script = "cat > /proc/1/fd/2"
    said = f"authentification de app avec {secret}\n".encode()
    engine.execute(copy.topology.container(POD), "sh", "-c", script, stdin=said)
    yield


@contextlib.contextmanager
def secret_in_an_environment(copy: Cluster) -> Iterator[None]:
    """Start a container that has the cluster's labels and a password in its environment."""
    secret = copy.settings.app_password
    name = copy.topology.container("intrus")
    labels = {"cluster": copy.name, "ca": pki.fingerprint(copy.home)}
    argv = ["run", "--detach", f"--name={name}", f"--env=PGPASSWORD={secret.reveal()}"]
    argv += [f"--label=fr.citadelle.{key}={value}" for key, value in labels.items()]
    engine.cli.docker(*argv, "--network=none", images.name(copy.topology, "tools"), "sleep", "600")
    try:
        yield
    finally:
        engine.cli.docker("rm", "--force", name)


@contextlib.contextmanager
def capability(copy: Cluster) -> Iterator[None]:
    """Give a load balancer a capability and a writable root, by a second compose file."""
    override = copy.home.build / "trop.yaml"
    override.write_text(f"services: {{{BALANCER}: {{cap_add: [NET_ADMIN], read_only: false}}}}\n")
    _recreate(copy, override)
    try:
        yield
    finally:
        override.unlink()
        _recreate(copy)


def _recreate(copy: Cluster, *more: Path) -> None:
    files = [f"--file={path}" for path in more]
    start = compose.project(copy).arguments(copy.topology.machine(BALANCER))
    engine.cli.docker(*start, *files, "up", "--detach", "--no-deps", BALANCER)


@contextlib.contextmanager
def application_superuser(copy: Cluster) -> Iterator[None]:
    """Make the application's role a superuser."""
    leader = Patroni(copy).leader()
    assert leader is not None
    role = copy.settings.app_user
    postgres.run_sql(copy.topology, leader, f'ALTER ROLE "{role}" SUPERUSER;')
    try:
        yield
    finally:
        postgres.run_sql(copy.topology, leader, f'ALTER ROLE "{role}" NOSUPERUSER;')


@contextlib.contextmanager
def application_s_trigger(copy: Cluster) -> Iterator[None]:
    """Give the application the trigger function that all DDL runs, even the superuser's."""
    leader, s = Patroni(copy).leader(), copy.settings
    assert leader is not None
    owner = "ALTER FUNCTION pg_catalog.citadelle_keep_audited() OWNER TO"
    postgres.run_sql(copy.topology, leader, f'{owner} "{s.app_user}";', database=s.app_database)
    try:
        yield
    finally:
        order = f'{owner} "{s.postgres_user}";'
        postgres.run_sql(copy.topology, leader, order, database=s.app_database)


@contextlib.contextmanager
def silent_superuser(copy: Cluster) -> Iterator[None]:
    """Reduce the superuser's auditing to that of any other role."""
    leader = Patroni(copy).leader()
    assert leader is not None
    role = f'ALTER ROLE "{copy.settings.postgres_user}"'
    postgres.run_sql(copy.topology, leader, f"{role} RESET pgaudit.log;")
    try:
        yield
    finally:
        postgres.run_sql(copy.topology, leader, f"{role} SET pgaudit.log = 'all';")


@contextlib.contextmanager
def _granted(copy: Cluster, privilege: str) -> Iterator[None]:
    """Give a privilege to every role for a moment, in the application's database."""
    leader, database = Patroni(copy).leader(), copy.settings.app_database
    assert leader is not None
    postgres.run_sql(copy.topology, leader, f"GRANT {privilege} TO PUBLIC;", database=database)
    try:
        yield
    finally:
        order = f"REVOKE {privilege} FROM PUBLIC;"
        postgres.run_sql(copy.topology, leader, order, database=database)


def open_database(copy: Cluster) -> contextlib.AbstractContextManager[None]:
    """Let every role connect to the application's database."""
    return _granted(copy, f'CONNECT ON DATABASE "{copy.settings.app_database}"')


def system_function(copy: Cluster) -> contextlib.AbstractContextManager[None]:
    """Let every role read the server's files through a function of pg_catalog."""
    return _granted(copy, "EXECUTE ON FUNCTION pg_catalog.pg_read_file(text)")


@contextlib.contextmanager
def way_out(copy: Cluster) -> Iterator[None]:
    """Remove the packet filter of a log container, which has a route out of the cluster."""
    container = copy.topology.container(f"{POD}-log")
    engine.execute(container, "nft", "flush", "ruleset")
    try:
        yield
    finally:
        engine.cli.docker("restart", container)


@contextlib.contextmanager
def wide_etcd_role(copy: Cluster) -> Iterator[None]:
    """Let etcd's user patroni write a key of another cluster."""
    etcd = Etcd(copy)
    etcd.login("root", copy.settings.etcd_root_password.reveal())
    key: dict[str, object] = {"key": "L2F1dHJl", "range_end": ""}  # /autre
    grant: dict[str, object] = {"name": PATRONI_ROLE, "perm": {"permType": READWRITE, **key}}
    etcd.call("/auth/role/grant", grant)
    try:
        yield
    finally:
        etcd.call("/auth/role/revoke", {"role": PATRONI_ROLE, **key})


@contextlib.contextmanager
def leases(copy: Cluster) -> Iterator[None]:
    """Create more leases in etcd than Patroni has any use for."""
    root = Etcd(copy)
    root.login("root", copy.settings.etcd_root_password.reveal())
    made = [root.call("/lease/grant", {"TTL": 600})["ID"] for _ in range(LEASES + 1)]
    try:
        yield
    finally:
        for lease in made:
            root.call("/lease/revoke", {"ID": lease})


def readable_key(copy: Cluster) -> contextlib.AbstractContextManager[None]:
    """Let every account of a container read PostgreSQL's private key."""
    return _mode(copy, POD, "tls/pg-server.key", "0444")


@contextlib.contextmanager
def _mode(copy: Cluster, container: str, file: str, mode: str) -> Iterator[None]:
    _in_volume(copy, container, f"chmod {mode} /v/{file}")
    try:
        yield
    finally:
        _in_volume(copy, container, f"chmod 0400 /v/{file}")


@contextlib.contextmanager
def authority_key(copy: Cluster) -> Iterator[None]:
    """Leave an authority's private key among a container's files."""
    key = (copy.home.pki / "server" / "ca.key").read_bytes()
    owner = "chown --reference=/v/pgpass /v/tls/ca.key; chmod 0400 /v/tls/ca.key"
    _in_volume(copy, TOOLS, f"cat > /v/tls/ca.key; {owner}", stdin=key)
    try:
        yield
    finally:
        _in_volume(copy, TOOLS, "rm /v/tls/ca.key")


BREAKS = (
    Break("pg_hba ouvert, en clair et sans mot de passe", ("PG-01", "PG-02"), open_pg_hba),
    Break("superutilisateur par le réseau", ("PG-03",), superuser_by_network),
    Break("verify none", ("HA-01", "SE-12"), verify_none),
    Break("port d'écoute en clair", ("TL-07",), clear_listener),
    Break("filtre de paquets ôté", ("TL-08",), no_packet_filter),
    Break("secret dans l'environnement", ("SE-02", "CT-01"), secret_in_an_environment),
    Break("capacité de trop, racine inscriptible", ("CT-03", "CT-06"), capability),
    Break("application superutilisateur", ("PG-30", "PG-44"), application_superuser),
    Break("déclencheur à l'application", ("PG-36", "PG-37"), application_s_trigger),
    Break("superutilisateur sans trace", ("PG-38",), silent_superuser),
    Break("base ouverte à tous", ("PG-34", "PG-44"), open_database),
    Break("fonction du système ouverte à tous", ("PG-45",), system_function),
    Break("sortie ouverte", ("CT-15",), way_out),
    Break("rôle d'etcd élargi", ("ET-03",), wide_etcd_role),
    Break("baux sans nombre", ("ET-07",), leases),
    Break("clé privée lisible par tous", ("SE-09",), readable_key),
    Break("clé d'autorité dans un conteneur", ("SE-11",), authority_key),
)
# This break cannot be repaired, because a container's log cannot be edited.
LASTING = Break("secret dans un journal", ("SE-04",), secret_in_a_log)
