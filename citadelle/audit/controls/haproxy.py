"""Controls on HAProxy, both on the load balancers and in the pods' gateways."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator

import httpx

from citadelle.audit.control import Control, Finding
from citadelle.audit.inspection import versions
from citadelle.audit.inspection.probes import answer_in_clear, published_endpoint, startup
from citadelle.audit.reads import conclude, http_status, inside, inside_command, no_answer, on_each
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, https
from citadelle.clients.haproxy import ADMIN_SOCKET, SOCKET
from citadelle.deploy.images import freshness
from citadelle.model.cluster import Cluster
from citadelle.pki import clients_file

Faults = Callable[[str], Iterable[str]]
FILE = "/etc/citadelle/haproxy.cfg"
# The password is hashed with SHA-512 crypt (crypt(5)), so a stolen configuration does not reveal
# it.
HASHED = re.compile(r"user \S+ password \$6\$")
SERVER = "server"
DEFAULTS = ("ssl-default-bind-options", "ssl-default-server-options")
MINIMUM = "ssl-min-ver TLSv1.3"
# TLS version options of a single line (bind, server, default-server). They override the two
# defaults above (configuration manual, 5.1 and 5.2).
VERSIONS = re.compile(r"(?<!\S)(ssl-(?:min|max)-ver \S+|no-tlsv13|force-(?:ssl|tls)v\d+)(?!\S)")
# The first versions that fix crashes and HTTP/1 requests mistaken for HTTP/2 (CVE-2026-55203,
# 55204, 110353; Debian's changelog). For later versions, only the branch's end of life is checked.
FIXED, FIXED_BY_DEBIAN = (3, 0, 12), "3.0.11-1+deb13u5"
ON_THIS_MACHINE = ("unix@", "abns@", "127.0.0.1:")


def proxies(cluster: Cluster) -> tuple[str, ...]:
    """Return the load balancers and the gateways."""
    return (*cluster.haproxy, *cluster.topology.gateways)


def _config_lines(cluster: Cluster, name: str) -> list[str]:
    """Return the configuration without comments; `_not_reloaded` checks that it is in force."""
    text = inside(cluster, name, "cat", FILE)
    found = (re.sub(r"(^|\s)#.*", "", line).strip() for line in text.splitlines())
    return [line for line in found if line]


def _not_reloaded(cluster: Cluster, name: str) -> Iterator[str]:
    """Yield a fault if the file changed after the serving process read it.

    On a reload, HAProxy's master replaces its worker, but keeps the old one if the new file is
    invalid (management guide, 4). The socket belongs to the worker, whose start time is therefore
    when the file was read. Both times come from the kernel, in whole seconds.
    """
    changed = int(inside(cluster, name, "stat", "--format=%Z", FILE))
    output = inside(cluster, name, "sh", "-c", f"echo show info | socat - {SOCKET}")
    started = re.search(r"^Start_time_sec: (\d+)$", output, re.MULTILINE)
    if started is None:
        raise CitadelleError(f"{name} : HAProxy ne dit pas quand il a démarré")
    if changed > int(started.group(1)):
        yield "haproxy.cfg a changé depuis que le processus l'a lu (« invoke restart »)"


def _check_config(cluster: Cluster, faults: Faults, good: str, words: str) -> Finding:
    """Check every proxy's configuration file, and that it is the one in force."""
    found = on_each(proxies(cluster), lambda name: [*_not_reloaded(cluster, name), *faults(name)])
    command = inside_command(cluster, proxies(cluster)[0], "grep", "--extended-regexp", words, FILE)
    return conclude(found, f"{', '.join(proxies(cluster))} : {good}", command)


def _peers_verified(cluster: Cluster) -> Finding:
    admin = f":{cluster.settings.haproxy_admin_port}"

    def faults(name: str) -> Iterator[str]:
        # The administration page is exempt: people log in to it with a password.
        lines = [
            line for line in _tls_lines(cluster, name) if not _first_argument(line).endswith(admin)
        ]
        for line in lines:
            server = line.split()[0] == SERVER
            if "verify required" not in line or (server and "verifyhost" not in line):
                yield f"pair non vérifié : {line}"
        if not lines:
            yield "aucune ligne « ssl » dans haproxy.cfg"

    good = "verify required partout, verifyhost vers les serveurs"
    return _check_config(cluster, faults, good, "^ *(bind|server)")


def _tls_lines(cluster: Cluster, name: str) -> list[str]:
    lines = (line for line in _config_lines(cluster, name) if line.split()[0] in ("bind", SERVER))
    return [line for line in lines if "ssl" in line.split()]


def _first_argument(line: str) -> str:
    """Return the address of a ``bind`` line, or the name of a ``server`` line."""
    return [*line.split(), ""][1]


def _encrypted(cluster: Cluster) -> Finding:
    topology, port = cluster.topology, cluster.settings.pg_port

    def faults(name: str) -> Iterator[str]:
        servers = [
            words for line in _config_lines(cluster, name) if (words := line.split())[0] == SERVER
        ]
        # These get PgBouncer's own TLS, and refuse a connection without it (PG-01).
        nodes = cluster.pg if name in cluster.haproxy else ()
        passed = {f"{topology.seen(node, 'pg', name)}:{port}" for node in nodes}
        for words in servers:
            target = [*words, "", ""][2]
            if not (target.startswith(ON_THIS_MACHINE) or "ssl" in words or target in passed):
                yield f"en clair sur le réseau : {' '.join(words)}"
        if not servers:
            yield "aucune ligne « server » dans haproxy.cfg"

    good = "tout serveur hors de la machine est en TLS, le sien ou celui de PgBouncer"
    return _check_config(cluster, faults, good, "^ *server")


def _tls_minimum(cluster: Cluster) -> Finding:
    def faults(name: str) -> Iterator[str]:
        lines = _config_lines(cluster, name)
        for option in DEFAULTS:
            if not any(line.startswith(f"{option} ") and MINIMUM in line for line in lines):
                yield f"{option} sans « {MINIMUM} »"
        yield from (f"exception : {line}" for line in lines if _other_versions(line))

    good = f"{MINIMUM} dans les deux sens, aucune ligne n'en dit une autre"
    return _check_config(cluster, faults, good, "ssl-m(in|ax)-ver|no-tlsv|force-")


def _other_versions(line: str) -> list[str]:
    """Return a line's TLS version options, except the expected minimum of the two defaults."""
    allowed = (MINIMUM,) if line.startswith(DEFAULTS) else ()
    return [words for words in VERSIONS.findall(line) if words not in allowed]


def _stats_socket(cluster: Cluster) -> Finding:
    def faults(name: str) -> Iterator[str]:
        # Level "user" refuses this command, and it would change nothing if it ran.
        argv = (cluster.topology.container(name), "socat", "-", SOCKET)
        output = engine.execute(*argv, stdin=b"show env\n").strip()
        if not output:
            raise no_answer(name, "la socket des statistiques n'a rien rendu")
        if output != "Permission denied":
            yield "la socket des statistiques obéit au-delà de la lecture"
        for socket_ in (SOCKET, ADMIN_SOCKET):
            if (mode := inside(cluster, name, "stat", "--format=%a", socket_).strip()) != "600":
                yield f"{socket_} en mode {mode}"

    good = f"{', '.join(proxies(cluster))} : mode 600 ; « show env » : Permission denied"
    argv = ("sh", "-c", f"echo show env | socat - {SOCKET}")
    return conclude(
        on_each(proxies(cluster), faults),
        good,
        inside_command(cluster, proxies(cluster)[0], *argv),
    )


def _admin_page(cluster: Cluster) -> Finding:
    s = cluster.settings
    tls = https.context(cluster.home, "admin", None)
    right = (s.haproxy_admin_user, s.haproxy_admin_password.reveal())
    # The page must refuse anonymous requests, and a POST even with the password.
    tries = (
        ("GET", None, httpx.codes.UNAUTHORIZED),
        ("POST", right, httpx.codes.METHOD_NOT_ALLOWED),
    )

    def faults(node: str) -> Iterator[str]:
        point = cluster.topology.endpoint("admin", node)
        for method, auth, wanted in tries:
            answer = https.request(
                tls, method, point.host, point.port, "/", server_name=node, auth=auth
            )
            found = http_status(node, answer)
            if found != wanted:
                who = "avec" if auth else "sans"
                yield f"{method} {who} mot de passe : {found} (attendu : {wanted.value})"
        if not any(map(HASHED.match, _config_lines(cluster, node))):
            yield "mot de passe non haché dans la configuration"

    point = cluster.topology.endpoint("admin", cluster.haproxy[0])
    ca = clients_file(cluster.home, "admin").relative_to(cluster.home.path)
    good = "sans mot de passe : 401 ; POST avec : 405 ; mot de passe haché (SHA-512)"
    command = f"curl --include --cacert {ca} https://{point.host}:{point.port}/"
    return conclude(on_each(cluster.haproxy, faults), good, command)


def _rejects_cleartext(cluster: Cluster) -> Finding:
    s = cluster.settings
    packet = startup(s.app_user, s.app_database)

    def faults(node: str) -> Iterator[str]:
        for service in ("rw", "ro"):
            published = cluster.topology.endpoint(service, node)
            if answer_in_clear(cluster, published_endpoint(published), packet):
                yield f"{service} : réponse à un démarrage en clair"

    point = cluster.topology.endpoint("rw", cluster.haproxy[0])
    good = f"{', '.join(cluster.haproxy)} : un démarrage sans TLS est coupé sans réponse"
    command = f"psql 'host={point.host} port={point.port} user={s.app_user} sslmode=disable'"
    return conclude(on_each(cluster.haproxy, faults), good, command)


def _version(cluster: Cluster) -> Finding:
    def faults(name: str) -> Iterator[str]:
        output = inside(cluster, name, "haproxy", "-v")
        end = re.search(r"stop receiving fixes around Q\d (\d{4})", output)
        if "long-term supported" not in output or not end:
            yield "branche qui n'est pas suivie à long terme"
        elif int(end.group(1)) < freshness.today().year:
            yield f"branche abandonnée en {end.group(1)}"
        elif not versions.has_fixes(output, FIXED, FIXED_BY_DEBIAN):
            yield f"{output.split(' - ')[0]} (attendu : {FIXED_BY_DEBIAN})"

    output = next(iter(versions.reported(cluster, "HAProxy").values()))
    good = f"{output.split(' - ')[0]} : branche suivie à long terme, corrections reçues"
    return conclude(
        on_each(proxies(cluster), faults),
        good,
        inside_command(cluster, proxies(cluster)[0], "haproxy", "-v"),
    )


CONTROLS = (
    Control("HA-01", "Chaque pair prouve son nom par un certificat", (), _peers_verified),
    Control("HA-02", "Rien en clair vers une autre machine", (), _encrypted),
    Control("HA-03", "TLS 1.3 seulement, dans les deux sens", (), _tls_minimum),
    Control("HA-04", "Sockets privées, statistiques en lecture seule", (), _stats_socket),
    Control("HA-05", "Page d'administration fermée et en lecture seule", (), _admin_page),
    Control("HA-06", "Un démarrage en clair s'arrête à HAProxy", (), _rejects_cleartext),
    Control("HA-07", "HAProxy corrigé, sur une branche qui l'est encore", (), _version),
)
