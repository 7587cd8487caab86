"""Test the audit's live TLS probes against deliberately misconfigured local listeners."""

from __future__ import annotations

import contextlib
import re
import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from dataclasses import replace

import pytest

from citadelle.audit import reads
from citadelle.audit.controls import patroni, tls
from citadelle.audit.inspection import probes
from citadelle.audit.inspection.probes import TlsEndpoint
from citadelle.audit.reads import fresh
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.deploy import render
from citadelle.model.cluster import Cluster
from citadelle.model.network import listeners
from citadelle.model.network.listeners import LISTENERS, ListenAddress
from tests.laboratory import CONTAINERS, ETCD, HAPROXY, PG, PGBOUNCER
from tests.probes.tls import named
from tests.unit import factory
from tests.unit.factory import CLUSTER

Answer = Callable[[socket.socket], None]
Inventory = frozenset[tuple[str, int]]
HELLO = b"HTTP/1.0 200 OK\r\n\r\n"
CLIENTS = named("etcd-client")


@pytest.fixture(autouse=True)
def _short_alert_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the wait for a TLS alert, since the listeners are in this process."""
    monkeypatch.setattr(probes, "SILENCE_SECONDS", 0.2)


def _context(home: Home, *, mutual: bool = True, name: str = "etcd1") -> ssl.SSLContext:
    """Return the TLS context of an etcd member, which is compliant by default."""
    found = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    found.load_cert_chain(
        home.pki / "dcs-client" / f"{name}.crt", home.pki / "dcs-client" / f"{name}.key"
    )
    found.minimum_version = ssl.TLSVersion.TLSv1_3
    if mutual:
        found.load_verify_locations(home.pki / "dcs-client" / "ca.crt")
        found.verify_mode = ssl.CERT_REQUIRED
    return found


def _tls_handler(context: ssl.SSLContext) -> Answer:
    def answer(raw: socket.socket) -> None:
        with context.wrap_socket(raw, server_side=True) as session:
            session.recv(1)

    return answer


def _clear_text_handler(raw: socket.socket) -> None:
    raw.recv(1024)
    raw.sendall(HELLO)


@contextlib.contextmanager
def _listening(answer: Answer) -> Iterator[int]:
    """Give every connection to ``answer`` until the body ends; yield the port."""
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            with contextlib.suppress(OSError):
                while True:
                    raw, _ = server.accept()
                    with raw, contextlib.suppress(OSError):
                        answer(raw)

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield server.getsockname()[1]
        server.shutdown(socket.SHUT_RDWR)  # wakes accept(), which closing alone does not
    thread.join(probes.ANSWER_SECONDS)


def set_only_listener(monkeypatch: pytest.MonkeyPatch, port: int) -> TlsEndpoint:
    """Make a local port the cluster's only listener, in the role of etcd's client port."""
    entrance = TlsEndpoint(CLIENTS, ListenAddress("etcd1", "127.0.0.1", port))
    monkeypatch.setattr(probes, "endpoints", lambda _: (entrance,))
    return entrance


def failing(monkeypatch: pytest.MonkeyPatch, home: Home, answer: Answer) -> set[str]:
    """Return the live controls that fail when the cluster's only listener is this one."""
    with _listening(answer) as port:
        set_only_listener(monkeypatch, port)
        cluster = factory.cluster(home)
        live = [c for c in tls.CONTROLS if c.identifier not in ("TL-07", "TL-08")]
        return {c.identifier for c in live if not c.check(cluster).ok}


def test_honest_door_passes(monkeypatch: pytest.MonkeyPatch, certified_cluster: Cluster) -> None:
    assert (
        failing(monkeypatch, certified_cluster.home, _tls_handler(_context(certified_cluster.home)))
        == set()
    )


def test_older_tls_is_seen(monkeypatch: pytest.MonkeyPatch, certified_cluster: Cluster) -> None:
    context = _context(certified_cluster.home)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    assert failing(monkeypatch, certified_cluster.home, _tls_handler(context)) == {"TL-02"}


def test_missing_client_verification_is_seen(
    monkeypatch: pytest.MonkeyPatch, certified_cluster: Cluster
) -> None:
    """With `verify none`, a client gets in with any certificate or with none."""
    context = _context(certified_cluster.home, mutual=False)
    assert failing(monkeypatch, certified_cluster.home, _tls_handler(context)) == {"TL-03", "TL-04"}


def test_another_certificate_is_seen(
    monkeypatch: pytest.MonkeyPatch,
    certified_cluster: Cluster,
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    """A certificate missing from the inventory comes from an old delivery or an intruder."""
    context = _context(certified_cluster.home)
    monkeypatch.setattr(tls, "certificates", lambda *_: iter(()))
    assert failing(monkeypatch, certified_cluster.home, _tls_handler(context)) == {"TL-05"}


def test_clear_text_listener_is_seen(
    monkeypatch: pytest.MonkeyPatch, certified_cluster: Cluster
) -> None:
    """A metrics port or a proxy without TLS would answer in this way."""
    with _listening(_clear_text_handler) as port:
        entrance = set_only_listener(monkeypatch, port)
        (control,) = [c for c in tls.CONTROLS if c.identifier == "TL-06"]
        finding = control.check(fresh(certified_cluster))
    assert finding.seen == f"{entrance} : réponse en clair"


def port_faults(
    monkeypatch: pytest.MonkeyPatch, node: str, change: Callable[[Inventory], Inventory]
) -> list[str]:
    """Return the faults that TL-07 reports when one node's listening ports are changed."""
    cluster = factory.cluster()
    expected = tls.expected_ports(cluster)

    def listeners(_cluster: Cluster, name: str) -> Inventory:
        return change(expected[name]) if name == node else expected[name]

    monkeypatch.setattr(probes, "listening_ports", listeners)
    (control,) = [c for c in tls.CONTROLS if c.identifier == "TL-07"]
    finding = control.check(cluster)
    return [] if finding.ok else finding.seen.splitlines()


def test_expected_ports_pass(monkeypatch: pytest.MonkeyPatch) -> None:
    assert port_faults(monkeypatch, ETCD[0], lambda found: found) == []


def test_port_too_many_is_seen(monkeypatch: pytest.MonkeyPatch) -> None:
    """No declared flow accounts for this listener."""
    said = port_faults(monkeypatch, ETCD[1], lambda found: found | {("0.0.0.0", 2381)})  # noqa: S104

    assert said == [f"{ETCD[1]} : écoute sur 0.0.0.0:2381"]


@pytest.mark.parametrize("node", [*ETCD, *PG, *HAPROXY, *PGBOUNCER])
def test_empty_table_is_no_success(monkeypatch: pytest.MonkeyPatch, node: str) -> None:
    """When nothing is read, every expected port is reported as missing."""
    monkeypatch.setattr(reads, "SHOWN_FAULTS", 99)
    said = port_faults(monkeypatch, node, lambda _: frozenset())

    assert all(f"{node} : n'écoute pas sur " in fault for fault in said)
    assert len(said) == len(tls.expected_ports(factory.cluster())[node])


def test_every_published_port_and_inner_address_is_knocked_on() -> None:
    """Listeners that admit only certain addresses are skipped, as they refuse the operator's."""
    found = {(e.place.host, e.place.port) for e in probes.endpoints(CLUSTER.topology)}
    known = {
        (p.host, p.port)
        for d in LISTENERS
        if not d.sources
        for p in d.listen_addresses(CLUSTER.topology)
    }

    assert {(e.host, e.port) for e in CLUSTER.topology.endpoints} < known == found


def test_certificate_that_a_door_serves_is_shown() -> None:
    """The probe presents a certificate that the listener accepts, the operator's if possible."""
    found = {
        shown for listener in LISTENERS if (shown := probes.client_cert(CLUSTER.topology, listener))
    }
    operator = {(plane, "operator") for plane in ("dcs-client", "rest")}
    backups = {("backup", f"archive.{PG[0]}"), ("backup", "jobs.backup1")}

    others = {("dcs-peer", ETCD[0]), ("tunnel", HAPROXY[0])}
    others |= {("dcs-client", "watch"), ("admin", "watch")}
    assert found == operator | backups | others


# tests/etcd, tests/haproxy and tests/pgbouncer find this many open ports on a running cluster.
OPEN_PORTS = {ETCD: 4, PG: 8, HAPROXY: 6, PGBOUNCER: 3}


@pytest.mark.parametrize(("nodes", "count"), OPEN_PORTS.items())
def test_expected_ports_are_those_of_the_doors_and_the_loopback(
    nodes: tuple[str, ...], count: int
) -> None:
    """Each node has exactly that many ports, and none is a port that the machine publishes."""
    found = tls.expected_ports(factory.cluster())

    assert {len(found[node]) for node in nodes} == {count}
    published = {(e.host, e.port) for e in CLUSTER.topology.endpoints}
    assert not any(found[node] & published for node in nodes)


@pytest.mark.parametrize(
    ("row", "place"),
    [
        ("0B40D10A:094B", ("10.209.64.11", 2379)),
        ("0" * 31 + "1:1F90", ("IPv6", 8080)),
    ],
)
def test_kernel_s_addresses_are_read(row: str, place: tuple[str, int]) -> None:
    """The addresses are in the format of /proc/net/tcp and tcp6."""
    assert probes.parse_address(row) == place


@pytest.mark.parametrize(("lost", "pods"), [("no such rule", []), ("tcp dport 8008 ", list(PG))])
def test_listener_without_a_connection_limit_is_reported(
    monkeypatch: pytest.MonkeyPatch, certified_cluster: Cluster, lost: str, pods: list[str]
) -> None:
    """The control reads the kernel's rules, which may differ from the delivered file."""
    readers = {container.name: container for container in CONTAINERS}

    def rules(cluster: Cluster, name: str, *_: str) -> str:
        text = render.files(cluster.topology, readers[name], "")["nftables.conf"]
        return "\n".join(line for line in text.splitlines() if lost not in line)

    monkeypatch.setattr(tls, "inside_or_empty", rules)
    (bounded,) = [control for control in tls.CONTROLS if control.identifier == "TL-08"]
    said = bounded.check(certified_cluster)

    assert said.ok is not bool(pods)
    assert re.findall(r"^(\w+)-net : port 8008 ", said.seen, re.MULTILINE) == pods


@pytest.mark.parametrize(
    ("suites", "fault"),
    [
        (listeners.TLS12_CIPHERS, ""),
        (f"{listeners.TLS12_CIPHERS}:ECDHE-ECDSA-AES128-SHA256", "suite faible : acceptée"),
        ("ECDHE-RSA-AES128-GCM-SHA256", "TLS 1.2 refusé"),
    ],
)
def test_chosen_tls_1_2(monkeypatch, certified_cluster, suites, fault):
    """An application listener may accept TLS 1.2 with strong suites, which TL-10 checks."""
    context = _context(certified_cluster.home, mutual=False)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(suites)
    cluster = factory.cluster(certified_cluster.home, CLIENT_TLS_MIN="1.2")
    with _listening(_tls_handler(context)) as port:
        entrance = TlsEndpoint(
            replace(CLIENTS, service="rw"), ListenAddress("etcd1", "127.0.0.1", port)
        )
        monkeypatch.setattr(probes, "endpoints", lambda _: (entrance,))
        found = {c.identifier: c.check for c in tls.CONTROLS}
        older, chosen = found["TL-02"](cluster), found["TL-10"](cluster)

    assert older.ok
    assert chosen.ok == (not fault)
    assert fault in chosen.seen


def _stalled_handler(context: ssl.SSLContext) -> Answer:
    """Return a server that answers the ClientHello, and never examines what follows."""

    def answer(raw: socket.socket) -> None:
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        incoming.write(raw.recv(65536))
        with contextlib.suppress(ssl.SSLWantReadError):
            context.wrap_bio(incoming, outgoing, server_side=True).do_handshake()
        raw.sendall(outgoing.read())
        while raw.recv(65536):
            pass

    return answer


@pytest.mark.parametrize("stalls", [True, False], ids=["stalls", "hangs up"])
def test_unfinished_handshake_is_unverifiable(monkeypatch, certified_cluster, stalls):
    monkeypatch.setattr(probes, "ANSWER_SECONDS", 1)
    stalled = _stalled_handler(_context(certified_cluster.home))
    with _listening(stalled if stalls else lambda raw: raw.recv(65536)) as port:
        endpoint = set_only_listener(monkeypatch, port)

        with pytest.raises(CitadelleError, match="pas répondu"):
            probes.refusal(endpoint, probes.context(certified_cluster, CLIENTS, None))


@pytest.mark.parametrize(
    ("server", "said"),
    [("strict", "TLSV13_ALERT_CERTIFICATE_REQUIRED"), ("open", "accepté"), ("stalled", "")],
)
def test_patroni_probe_tells_acceptance_from_silence(
    monkeypatch, capsys, certified_cluster, server, said
):
    context = _context(certified_cluster.home, mutual=server != "open")
    client = probes.context(certified_cluster, CLIENTS, None)
    client.check_hostname = False
    monkeypatch.setattr(ssl, "create_default_context", lambda **_: client)

    def answer(raw):
        # The socket stays open after an alert, which a TCP reset could otherwise overtake.
        with (
            contextlib.suppress(ssl.SSLError),
            context.wrap_socket(raw.dup(), server_side=True) as session,
        ):
            _clear_text_handler(session)
        while raw.recv(65536):
            pass

    with _listening(_stalled_handler(context) if server == "stalled" else answer) as port:
        exec(patroni.LOOPBACK.format(port=port), {})  # noqa: S102  # the product's own script

    assert capsys.readouterr().out.strip() == said
