"""Controls on the listeners (TLS versions, suites, certificates, ports) and on DNS egress."""

from __future__ import annotations

import re
import ssl
from collections.abc import Iterable, Iterator
from ipaddress import ip_address

from cryptography.hazmat.primitives.serialization import Encoding

from citadelle.audit.control import Control, Finding
from citadelle.audit.inspection import probes
from citadelle.audit.inspection.probes import ClientCert, TlsEndpoint
from citadelle.audit.reads import (
    conclude,
    inside,
    inside_command,
    inside_or_empty,
    no_answer,
    on_each,
)
from citadelle.machines import dns
from citadelle.model.cluster import Cluster
from citadelle.model.network import dns_names, listeners
from citadelle.model.network.listeners import ClientAuth, Listener, Protocol, listeners_of
from citadelle.model.topology import Topology
from citadelle.model.topology.certificate_specs import certificates
from citadelle.model.topology.inventory import kind_of
from citadelle.pki import chains
from citadelle.pki.site import folder

ANSSI = "ANSSI SDE-NT-35 v1.2, "
# These are the TLS 1.3 suites (RFC 8446, B.4), without the two for constrained devices.
SUITES = {
    "TLS_AES_128_GCM_SHA256",
    "TLS_AES_256_GCM_SHA384",
    "TLS_CHACHA20_POLY1305_SHA256",
}
RULES = ("nft", "--stateless", "list", "ruleset")
# Each kind of node also listens on these loopback ports, which no network reaches.
LOOPBACK = {
    "etcd": ("etcd_client_port",),
    "pg": ("pg_port", "patroni_rest_port"),
    "pgbouncer": ("pgbouncer_port",),
    "watch": ("alerts_port",),
}

LIST_DNS_TABLE = ("nft", "list", "table", "inet", "citadelle_noms")


def _dns_egress(cluster: Cluster) -> Finding:
    """Check the addresses that the filter allows for each DNS name, and who may query the DNS."""
    found = {one.name: servers for one, servers in dns_names.resolving(cluster.topology).items()}
    if not found:
        return Finding(True, "aucun nom DNS : que des adresses", "invoke flows")
    seen: dict[str, None] = {}

    def faults(container: str) -> Iterator[str]:
        rules = inside(cluster, container, *LIST_DNS_TABLE)
        for number, server in enumerate(found[container]):
            if not (addresses := _set_addresses(rules, number)):
                yield f"{server.name} n'a pas d'adresse (« invoke logs --node {container} »)"
            for address in addresses:
                if not dns_names.is_allowed(cluster.settings, address):
                    yield f"{server.name} mène à {address}"
            seen[f"{server.name}:{server.port} → {', '.join(addresses)}"] = None
        # This lookup does not run as the resolver's user, so the filter must refuse it at once.
        lookup = ("sh", "-c", dns.LOOKUP, "ask", found[container][0].name)
        if inside_or_empty(cluster, container, *lookup).strip():
            yield "un autre compte que celui du résolveur interroge le DNS"

    wrong = on_each(found, faults)
    return conclude(
        wrong, "\n".join(seen), inside_command(cluster, next(iter(found)), *LIST_DNS_TABLE)
    )


def _set_addresses(rules: str, number: int) -> list[str]:
    """Return a server's addresses from nft's listing (see docker/pod/resolver.py)."""
    body = re.search(rf"set adresses{number} \{{([^}}]*)\}}", rules)
    return re.findall(r"\d+(?:\.\d+){3}", body[1]) if body else []


def _legacy_context(cluster: Cluster, endpoint: TlsEndpoint, suites: str = "ALL") -> ssl.SSLContext:
    """Return a context that offers only TLS 1.2 and older versions."""
    tls = probes.context(
        cluster, endpoint.listener, probes.client_cert(cluster.topology, endpoint.listener)
    )
    tls.minimum_version = ssl.TLSVersion.MINIMUM_SUPPORTED
    tls.maximum_version = ssl.TLSVersion.TLSv1_2
    # OpenSSL's level 1 would not offer 1.0 and 1.1.
    tls.set_ciphers(f"{suites}:@SECLEVEL=0")
    return tls


def _all(cluster: Cluster) -> tuple[TlsEndpoint, ...]:
    return probes.endpoints(cluster.topology)


def _command(cluster: Cluster, option: str) -> str:
    """Return the command with which an auditor repeats a handshake on the first endpoint."""
    first = _all(cluster)[0]
    return probes.tls_command(
        cluster, first, option, probes.client_cert(cluster.topology, first.listener)
    )


def _tls13(cluster: Cluster) -> Finding:
    seen = {endpoint: probes.negotiated(cluster, endpoint)[:2] for endpoint in _all(cluster)}
    faults = [
        f"{endpoint} : {version}, {suite}"
        for endpoint, (version, suite) in seen.items()
        if version != "TLSv1.3" or suite not in SUITES
    ]
    suites = ", ".join(sorted({suite for _, suite in seen.values()}))
    good = f"{len(seen)} ports : TLSv1.3 ; suites négociées : {suites}"
    return conclude(faults, good, _command(cluster, "-tls1_3"))


def _expected_alert(listener: Listener) -> str:
    """Return the alerts that may refuse TLS 1.2; pgBackRest 2.60 merely has no suite for it."""
    bare = listener.server_plane == "backup"
    return "PROTOCOL_VERSION|HANDSHAKE_FAILURE" if bare else "PROTOCOL_VERSION"


def _no_downgrade(cluster: Cluster) -> Finding:
    strict = (e for e in _all(cluster) if not listeners.accepts_tls12(cluster.settings, e.listener))
    found = {
        endpoint: probes.refusal(endpoint, _legacy_context(cluster, endpoint))
        for endpoint in strict
    }
    faults = [
        f"{endpoint} : {reason or 'accepté'}"
        for endpoint, reason in found.items()
        if not re.search(_expected_alert(endpoint.listener), reason)
    ]
    good = f"{len(found)} ports : TLS 1.2 et antérieurs refusés par une alerte TLS"
    if listeners.allows_tls12(cluster.settings):
        good += " ; celles des applications : voir TL-10"
    return conclude(faults, good, _command(cluster, "-tls1_2"))


def _old_clients(cluster: Cluster) -> Finding:
    """Where .env allows TLS 1.2, check that strong suites are accepted and all others refused."""
    if not listeners.allows_tls12(cluster.settings):
        return conclude([], "CLIENT_TLS_MIN=1.3 : aucun client en TLS 1.2", "grep TLS_MIN .env")
    found = [e for e in _all(cluster) if listeners.accepts_tls12(cluster.settings, e.listener)]
    # This also covers TLS 1.0 and 1.1, whose suites are all among the weak ones.
    weak = ":".join(("ALL", "COMPLEMENTOFALL", *(f"!{suite}" for suite in listeners.TLS12_SUITES)))

    def faults() -> Iterator[str]:
        for endpoint in found:
            if why := _handshake(
                endpoint, _legacy_context(cluster, endpoint, listeners.TLS12_CIPHERS)
            ):
                yield f"{endpoint} : TLS 1.2 refusé ({why})"
            why = _handshake(endpoint, _legacy_context(cluster, endpoint, weak))
            if "HANDSHAKE_FAILURE" not in why:
                yield f"{endpoint} : suite faible : {why or 'acceptée'}"

    good = (
        f"Choix de .env, CLIENT_TLS_MIN=1.2 : {len(found)} ports des applications acceptent "
        f"TLS 1.2, et refusent toute autre suite que {', '.join(listeners.TLS12_SUITES)}"
    )
    option = f"-tls1_2 -cipher '{weak}:@SECLEVEL=0'"
    return conclude(faults(), good, probes.tls_command(cluster, found[0], option, None))


def _handshake(endpoint: TlsEndpoint, tls: ssl.SSLContext) -> str:
    """Return the alert that fails a handshake, if any; before TLS 1.3, none can come later."""
    try:
        with probes.session(endpoint, tls):
            return ""
    except probes.UNANSWERED as error:
        raise no_answer(str(endpoint), str(error)) from error
    except ssl.SSLError as error:
        return error.reason or "TLS"


def _without_certificate(cluster: Cluster) -> Finding:
    found = probes.mutual(cluster.topology)
    contexts = {endpoint: probes.context(cluster, endpoint.listener, None) for endpoint in found}
    good = f"{len(found)} ports internes : alerte certificate_required"
    command = probes.tls_command(cluster, found[0], "-tls1_3", None)
    return conclude(_not_refused(contexts, "REQUIRED"), good, command)


def _client_certificates(topology: Topology) -> list[ClientCert]:
    """Return a valid client certificate for each listener that requires one."""
    shown = []
    for listener in listeners_of(topology):
        if listener.client_auth is not ClientAuth.REQUIRED:
            continue
        if certificate := probes.client_cert(topology, listener):
            shown.append(certificate)
    return shown


def _other_planes(cluster: Cluster) -> Finding:
    found = probes.mutual(cluster.topology)
    faults: list[str] = []
    candidates = _client_certificates(cluster.topology)
    for shown in candidates:
        elsewhere = [e for e in found if e.listener.client_plane != shown[0]]
        contexts = {
            endpoint: probes.context(cluster, endpoint.listener, shown) for endpoint in elsewhere
        }
        faults += _not_refused(contexts, "UNKNOWN_CA|BAD_CERTIFICATE")
    good = (
        f"{len(found)} ports × certificats des autres autorités : tous refusés par une alerte TLS"
    )
    foreign = next(shown for shown in candidates if shown[0] != found[0].listener.client_plane)
    return conclude(faults, good, probes.tls_command(cluster, found[0], "-tls1_3", foreign))


def _not_refused(contexts: dict[TlsEndpoint, ssl.SSLContext], reasons: str) -> Iterator[str]:
    """Yield the endpoints that did not refuse with one of these alerts."""
    for endpoint, tls in contexts.items():
        alert = probes.refusal(endpoint, tls)
        if not any(reason in alert for reason in reasons.split("|")):
            yield f"{endpoint} : {alert or 'accepté'}"


def _served_certificates(cluster: Cluster) -> Finding:
    inventory = {}
    for spec in certificates(cluster.topology):
        chain = chains.parse(folder.delivered(cluster.home, spec)[0])
        if chain:
            inventory[spec.plane, spec.name] = chain[0].public_bytes(Encoding.DER)

    def faults() -> Iterator[str]:
        for endpoint in _all(cluster):
            listener = endpoint.listener
            served = probes.negotiated(cluster, endpoint)[2]
            wanted = [
                (listener.server_plane, name)
                for name in listener.server_certificates(cluster.topology, endpoint.place.node)
            ]
            if served not in map(inventory.get, wanted):
                yield f"{endpoint} : certificat autre que celui de l'inventaire"

    good = f"{len(_all(cluster))} ports : celui de l'inventaire, vérifié"
    return conclude(faults(), good, _command(cluster, "-tls1_3 -showcerts"))


def _rejects_cleartext(cluster: Cluster) -> Finding:
    found = [e for e in _all(cluster) if e.listener.protocol is Protocol.TLS]

    def faults() -> Iterator[str]:
        for endpoint in found:
            answer = probes.answer_in_clear(cluster, endpoint, probes.HTTP_REQUEST)
            # etcd may answer in cleartext that it requires TLS, which is only an error.
            if answer and b" 400 " not in answer.partition(b"\r\n")[0]:
                yield f"{endpoint} : réponse en clair"

    place = found[0].place
    good = "etcd, API REST, tunnels, administration : une requête en clair n'a pas de réponse"
    return conclude(faults(), good, f"curl --include http://{place.host}:{place.port}/version")


def _ports(cluster: Cluster) -> Finding:
    wanted = expected_ports(cluster)

    def faults(name: str) -> Iterator[str]:
        found = probes.listening_ports(cluster, name)
        for address, port in sorted(found - wanted[name]):
            yield f"écoute sur {address}:{port}"
        # A missing port may mean that the table was not read, or is another namespace's.
        for address, port in sorted(wanted[name] - found):
            yield f"n'écoute pas sur {address}:{port}"

    good = f"{', '.join(wanted)} : les ports de docs/flux.md (TCP), rien d'autre"
    command = inside_command(cluster, cluster.etcd[0], "cat", "/proc/net/tcp")
    return conclude(on_each(wanted, faults), good, command)


def expected_ports(cluster: Cluster) -> dict[str, frozenset[tuple[str, int]]]:
    """Return exactly the addresses and ports that each node must listen on."""
    found = {node: set(_loopback(cluster, kind_of(node))) for node in cluster.topology.nodes}
    for listener in listeners_of(cluster.topology):
        for place in listener.listen_addresses(cluster.topology):
            # Published ports belong to the host, not to the node.
            if ip_address(place.host) in cluster.topology.subnets[listener.network]:
                found[place.node].add((place.host, place.port))
    return {name: frozenset(listen_addresses) for name, listen_addresses in found.items()}


def _loopback(cluster: Cluster, kind: str) -> Iterable[tuple[str, int]]:
    settings = cluster.settings
    return (("127.0.0.1", getattr(settings, port)) for port in LOOPBACK.get(kind, ()))


def _connection_limits(cluster: Cluster) -> Finding:
    """Check that the nftables rules in force limit the connections to each listener of a pod."""

    def faults(name: str) -> Iterator[str]:
        rules = inside_or_empty(cluster, name, *RULES)
        node = name.removesuffix("-net")
        for listener in (
            one for one in listeners_of(cluster.topology) if one.kind == kind_of(node)
        ):
            port = getattr(cluster.settings, listener.port.lower())
            if not re.search(rf"tcp dport {port} .*ct count over \d", rules):
                yield f"port {port} sans borne : un flot muet le fermerait aux autres"

    good = f"{', '.join(cluster.topology.pause_containers)} : chaque port est borné"
    return conclude(
        on_each(cluster.topology.pause_containers, faults),
        good,
        inside_command(cluster, cluster.topology.pause_containers[0], *RULES),
    )


CONTROLS = (
    Control("TL-01", "TLS 1.3 et chiffrement authentifié partout", (ANSSI + "R3",), _tls13),
    Control("TL-02", "Aucune version antérieure", (ANSSI + "R1", ANSSI + "R4"), _no_downgrade),
    Control("TL-03", "Ports internes : certificat exigé", (), _without_certificate),
    Control("TL-04", "Le certificat d'une autre autorité n'ouvre rien", (), _other_planes),
    Control("TL-05", "Chaque port sert le certificat prévu", (), _served_certificates),
    Control("TL-06", "Rien ne répond en clair", (), _rejects_cleartext),
    Control("TL-07", "Les ports TCP prévus, aucun de plus", (), _ports),
    Control("TL-08", "Un flot muet ne prend pas les places des autres", (), _connection_limits),
    Control("TL-09", "Un nom DNS n'ouvre de sortie que vers son serveur", (), _dns_egress),
    Control("TL-10", "TLS 1.2 : par choix seulement, et suites fortes", (), _old_clients),
)
