"""Test that external servers given by DNS name are reached and followed, and nothing else opens."""

import pytest

from citadelle.apply.plan import planner
from citadelle.audit.controls import CONTROLS
from citadelle.audit.reads import fresh
from citadelle.clients import engine, postgres
from citadelle.clients.patroni import Patroni
from citadelle.deploy import images
from citadelle.model.cluster import Cluster
from citadelle.model.network import dns_names
from citadelle.observe import alerts
from tests.operator import change_env, invoke
from tests.site import _dns

NAME = "serveur.hopital.test"
PORTS = {"SYSLOG_PORT": 26514, "ALERT_WEBHOOK_PORT": 26443, "IMPORT_PORT": 26432}
ADDRESSES = [port.replace("_PORT", "_ADDRESS") for port in PORTS]
AUDITED = ("TL-07", "TL-08", "TL-09", "CT-01", "CT-02", "CT-03", "CT-04", "CT-15", "CT-19")


def task(cluster, *words):
    """Run a task that must succeed."""
    done = invoke(cluster.home, *words, seconds=600)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.fixture(scope="module")
def servers(arena):
    """The site's DNS server, log collector, webhook and import source."""
    name, image = f"{arena.name}-site-dns", images.name(arena.topology, "pod")
    with _dns.running(name, image, arena.home.pki / "syslog", PORTS.values()) as found:
        found.publish({NAME: [found.old], "boucle.hopital.test": ["127.0.0.1"]})
        yield found


@pytest.fixture(scope="module")
def named(arena, servers):
    """The cluster, with the three servers given by DNS name until the teardown."""
    before = arena.home.env_file.read_text()
    ports = {variable: str(port) for variable, port in PORTS.items()}
    change_env(arena.home, DNS_SERVERS=servers.old, **dict.fromkeys(ADDRESSES, NAME), **ports)
    try:
        task(arena, "certs", "up")
        yield Cluster.load(arena.home)
    finally:
        arena.home.env_file.write_text(before)
        task(arena, "certs", "up")


def relayed(cluster):
    """Return the address that answers when PostgreSQL's pod connects to the import relay."""
    relay = str(cluster.topology.address("import", "pg"))
    return _dns.call(cluster.topology.container("pg1-net"), relay, PORTS["IMPORT_PORT"])


def wait_delivered(cluster, servers, address):
    """Wait until the log, an alert and PostgreSQL's pod have each reached this address."""
    _dns.until(lambda: relayed(cluster) == address, "Ancien serveur")
    watch, port = cluster.topology.container("watch1-net"), PORTS["ALERT_WEBHOOK_PORT"]
    _dns.until(lambda: _dns.call(watch, NAME, port) == address, "Webhook")
    task(cluster, "watch.try")
    leader = Patroni(cluster).leader()

    def logged():
        postgres.run_sql(cluster.topology, leader, "SELECT 1;")
        return f"RECU {address}:{PORTS['SYSLOG_PORT']}" in servers.said()

    _dns.until(logged, "Journal chez le collecteur")


@pytest.mark.parametrize(
    ("name", "reason"),
    [("absent.hopital.test", "aucune adresse IPv4"), ("boucle.hopital.test", "désigne 127.0.0.1")],
)
def test_bad_name_changes_nothing(arena, servers, name, reason):
    """`up` gives the cause, and the plan is empty once .env is restored."""
    before = arena.home.env_file.read_text()
    change_env(arena.home, DNS_SERVERS=servers.old, IMPORT_ADDRESS=name)
    done = invoke(arena.home, "up")
    arena.home.env_file.write_text(before)

    assert done.returncode == 2
    assert reason in " ".join((done.stdout + done.stderr).split())
    assert not planner.make(Cluster.load(arena.home)).changes


def test_servers_are_reached_by_name(named, servers):
    """The certificates carry only the DNS name, and the audit's network controls pass."""
    wait_delivered(named, servers, servers.old)
    found = {c.identifier: c.check(fresh(named)) for c in CONTROLS if c.identifier in AUDITED}

    assert {name: one.seen for name, one in found.items() if not one.ok} == {}
    assert f"{NAME}:{PORTS['SYSLOG_PORT']} → {servers.old}" in found["TL-09"].seen


def test_alert_is_sent_just_after_the_monitoring_has_restarted(named):
    """Prometheus is still starting, and holds the counts of the previous test's Alertmanager."""
    engine.cli.docker("restart", *map(named.topology.container, ("watch1-alerts", "watch1")))

    (delivery,) = alerts.send_test(named)

    assert delivery.accepted


def test_postgresql_gains_no_way_out(named):
    """The pod has no DNS server, and the relay forwards neither DNS nor any other port."""
    pod, relay = named.topology.container("pg1-net"), str(named.topology.address("import", "pg"))
    (found,) = engine.api.inspect("container", pod)

    assert found["HostConfig"]["Dns"] == ["127.0.0.1"]
    assert {_dns.call(pod, relay, port) for port in (53, PORTS["SYSLOG_PORT"])} == {"TimeoutError"}


def test_new_address_is_followed(named, servers):
    """The change needs no `up`, and the old address is then blocked although it still listens."""
    servers.publish({NAME: [servers.new]})
    wait_delivered(named, servers, servers.new)
    log = named.topology.container("pg1-log")

    assert _dns.call(log, servers.old, PORTS["SYSLOG_PORT"]) == "TimeoutError"


@pytest.mark.parametrize(
    ("zone", "said"), [({NAME: ["127.0.0.1"]}, "réponse refusée"), (None, "pas de réponse")]
)
def test_last_address_is_kept_after_a_forbidden_answer_or_none(named, servers, zone, said):
    servers.publish(zone)
    relay = next(c for c in dns_names.resolving(named.topology) if c.name.endswith("-import"))
    _dns.until(lambda: said in engine.logs(named.topology.container(relay.name)), said)

    assert relayed(named) == servers.new


def test_audit_sees_a_name_without_address(named):
    """The previous test left the DNS silent, so the address is not restored before TL-09 runs."""
    flush = ("nft", "flush", "set", "inet", "citadelle_noms", "adresses0")
    engine.execute(named.topology.container("pg1-log"), *flush)
    (control,) = (c for c in CONTROLS if c.identifier == "TL-09")

    assert f"pg1-log : {NAME} n'a pas d'adresse" in control.check(fresh(named)).seen
