"""Test how external servers given by DNS name are validated, rendered and resolved again."""

from collections import defaultdict
from ipaddress import IPv4Address

import pytest
import yaml
from pod import resolver

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.deploy import compose, render
from citadelle.machines import dns
from citadelle.model.network import dns_names, firewall
from tests.unit import factory

NAME = "serveur.hopital.test"
MAIL = {"ALERT_MAIL_FROM": "a@hopital.test", "ALERT_MAIL_TO": "b@hopital.test"}
S3 = {f"BACKUP_S3_{name}": "fictif-s3" for name in ("CA", "BUCKET", "KEY", "SECRET")}
WAYS = ("SYSLOG", "ALERT_MAIL", "ALERT_WEBHOOK", "BACKUP_COPY", "BACKUP_S3", "IMPORT")
EVERYTHING = factory.topology(
    **{f"{way}_ADDRESS": f"{way.replace('_', '-')}.Hopital.test." for way in WAYS},
    **MAIL | S3,
    DNS_SERVERS="192.0.2.53",
    databases=f"databases: {{b: {{servers: {{s: {{address: {NAME}, database: d}}}}}}}}",
)


def services(topology):
    """Return the services of the Compose file, its variables left as they are."""
    text = compose.file(topology, defaultdict(str))
    return yaml.safe_load(text)["services"]


def rendered(name, path):
    """Return a file of a container of EVERYTHING."""
    (container,) = (one for one in EVERYTHING.containers if one.name == name)
    return render.files(EVERYTHING, container, "0" * 64)[path]


def test_only_containers_with_outbound_flows_get_dns():
    """A PostgreSQL pod never gets a DNS server."""
    asking = {
        name for name, one in services(EVERYTHING).items() if {*one.get("dns", ())} - {"127.0.0.1"}
    }

    assert asking == {
        *("pg1-log", "pg2-log", "pg3-log", "pg1-import"),
        *("backup1-mirror", "backup1-s3", "watch1-net"),
    }
    assert NAME in services(EVERYTHING)["pg1-import"]["environment"]["OUTSIDE_NAMES"]


def test_addresses_need_no_resolver():
    """No extra process runs, and the name goes into /etc/hosts."""
    topology = factory.topology(
        SYSLOG_ADDRESS="192.0.2.5", BACKUP_S3_ADDRESS="192.0.2.6", BACKUP_S3_NAME=NAME, **S3
    )

    assert "OUTSIDE_NAMES" not in str(services(topology))
    assert services(topology)["backup1-s3"]["extra_hosts"] == [f"{NAME}:192.0.2.6"]


@pytest.mark.parametrize(
    ("container", "path", "line"),
    [
        ("pg1-log", "log.ini", "name = syslog.hopital.test"),
        ("watch1-alerts", "alertmanager.yml", "smarthost: alert-mail.hopital.test:465"),
        ("watch1-alerts", "alertmanager.yml", "https://alert-webhook.hopital.test:443/"),
        ("backup1-s3", "rclone.conf", "endpoint = https://backup-s3.hopital.test:443"),
    ],
)
def test_tls_verifies_the_name(container, path, line):
    """No _NAME variable is needed."""
    assert line in rendered(container, path)


def test_certificate_may_bear_another_name():
    """One name is resolved, and TLS verifies the other."""
    topology = factory.topology(ALERT_MAIL_ADDRESS=NAME, ALERT_MAIL_NAME="relais.test", **MAIL)
    ((server,),) = dns_names.resolving(topology).values()

    assert server.name == NAME
    assert services(topology)["watch1-net"]["extra_hosts"]["relais.test"] == server.virtual


def test_relay_and_webhook_are_told_apart():
    """They may have the same port."""
    hosts = services(EVERYTHING)["watch1-net"]["extra_hosts"]

    assert hosts["alert-mail.hopital.test"] != hosts["alert-webhook.hopital.test"]


@pytest.mark.parametrize("value", ["localhost", "192.0.2.256", "a b", "a;drop", "https://a.test"])
def test_neither_name_nor_address(value):
    """Only a valid name or address may reach a packet filter or a shell."""
    with pytest.raises(CitadelleError, match="SYSLOG_ADDRESS"):
        factory.topology(SYSLOG_ADDRESS=value)


def test_dns_is_a_flow_without_a_rule():
    """A generated rule would close the site's DNS to everybody else."""
    (row,) = (one for one in firewall.open_ports(EVERYTHING) if one.target == firewall.DNS)

    assert (row.machine.address, row.port) == ("192.0.2.53", 53)


@pytest.mark.parametrize("answer", [[], ["127.0.0.1"], ["169.254.7.7"], ["10.209.65.21"]])
def test_empty_or_forbidden_dns_answer_is_ignored(monkeypatch, answer):
    """An empty, loopback, link-local or internal answer leaves the filter unchanged."""
    loaded, answers = [], iter([["192.0.2.5"], answer])
    monkeypatch.setattr(resolver, "nft", loaded.append)
    monkeypatch.setattr(resolver, "lookup", lambda _: [*map(IPv4Address, next(answers))])
    server = resolver.Server(0, NAME, 6514, "10.209.66.238", 0)
    for _ in range(2):
        resolver.update(server, dns_names.forbidden(EVERYTHING.settings))

    assert len(loaded) == 1
    assert [*server.seen] == [IPv4Address("192.0.2.5")]


def test_old_address_expires_after_a_grace_period():
    """New connections use the new address at once, and open ones get a grace period."""
    old, new = IPv4Address("192.0.2.5"), IPv4Address("192.0.2.6")
    server = resolver.Server(0, NAME, 6514, "10.209.66.238", 0)
    server.rules([old], 0)
    translation, _, kept = server.rules([new], 10).partition("flush set")

    assert str(old) not in translation
    assert str(old) in kept
    assert str(old) not in server.rules([new], resolver.GRACE_SECONDS)


def test_only_the_copies_keep_their_connections_to_an_old_address():
    """S3 services rotate their addresses, whereas a log must follow a collector that has moved."""
    resolving = dns_names.resolving(EVERYTHING).items()
    keeping = {one.name for one, servers in resolving if any(s.keep_open for s in servers)}

    assert keeping == {"backup1-mirror", "backup1-s3"}


def test_only_new_names_are_checked(monkeypatch, tmp_path):
    """A DNS failure blocks a new name, but does not keep an existing cluster from starting."""
    cluster = factory.cluster(Home(tmp_path), SYSLOG_ADDRESS=NAME)
    monkeypatch.setattr(dns.engine.images, "identifiers", lambda *_: {"citadelle/pod:a": "a"})
    monkeypatch.setattr(dns.engine.cli, "docker", lambda *_, **__: "")
    with pytest.raises(CitadelleError, match=f"{NAME} : aucune adresse"):
        dns.check(cluster)
    cluster.home.compose_env.parent.mkdir()
    cluster.home.compose_env.write_text(
        compose.env_file(compose.recorded_values(cluster.topology, {}))
    )

    dns.check(cluster)
