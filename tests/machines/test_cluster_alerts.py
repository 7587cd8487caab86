"""Test who is told of what, with a monitoring node in each datacentre.

The mail relay and the webhook run on the operator's workstation, which no test turns off.
"""

import json
import time
import uuid
from types import SimpleNamespace

import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import engine, postgres
from citadelle.clients.prometheus import Prometheus
from citadelle.deploy import images
from citadelle.lab.wire import receivers
from citadelle.observe import alerts
from tests.machines._cluster import BACK_SECONDS, ensure_primary, invoke, problems
from tests.machines._laboratory import OPERATOR
from tests.machines._layout import Layout
from tests.operator import change_env

pytestmark = pytest.mark.slow

ON_CALL, UNKNOWN = "astreinte@hopital.invalid", "inconnu@hopital.invalid"
# The audit would find a fixed path, which is a secret, in the history of git.
WEBHOOK, HEARTBEAT = f"/{uuid.uuid4().hex}", f"/{uuid.uuid4().hex}"
SERVERS = "citadelle-test-astreinte"
# docs/supervision.md promises this delay.
TOLD_SECONDS = 180
# The second Alertmanager would send its own message 15 s after the first.
DUPLICATE_SECONDS = 30


def _received():
    return engine.cli.docker("logs", SERVERS).splitlines()


def _mails(subject, since=0):
    lines = _received()[since:]
    return [line for line in lines if line.startswith(f"COURRIEL {ON_CALL} ") and subject in line]


def _posts(path, since=0):
    start = f"WEBHOOK {path} "
    lines = _received()[since:]
    return [json.loads(line.removeprefix(start)) for line in lines if line.startswith(start)]


def _posted(name, since=0, status="firing"):
    """Return the labels of each alert of this name that the webhook has received."""
    found = [alert for post in _posts(WEBHOOK, since) for alert in post["alerts"]]
    return [a["labels"] for a in found if (a["labels"]["alertname"], a["status"]) == (name, status)]


def _wait(condition, what, seconds=TOLD_SECONDS):
    wait_until(lambda: None if condition() else "rien", what, seconds, poll=1)


@pytest.fixture(scope="module")
def site(lab, cluster):
    """A site that had one monitoring node, and has followed the advice of `doctor`."""
    home = cluster.home
    layout = Layout(lab, home)
    cluster = layout.cluster
    ensure_primary(cluster, "pg1")
    machines = home.machines.read_text()
    variables = home.env_file.read_text()
    advice = invoke(cluster, "doctor")
    keys = [
        f"--volume={home.pki}/syslog/collector.{end}:/etc/citadelle/tls/collector.{end}:ro"
        for end in ("crt", "key")
    ]
    script = receivers.ALERT_SERVERS_SCRIPT.read_text()
    engine.cli.docker(
        *("run", "--detach", f"--name={SERVERS}", "--network=host", "--user=0", *keys),
        *("--entrypoint=/usr/bin/python3", str(images.name(cluster.topology, "tools"))),
        *("-uc", script, str(OPERATOR), "465", "443"),
    )
    try:
        settings = receivers.alert_variables(str(OPERATOR)) | {
            "ALERT_MAIL_TO": f"{UNKNOWN},{ON_CALL}",
            "ALERT_HEARTBEAT_ADDRESS": str(OPERATOR),
            "ALERT_HEARTBEAT_NAME": "collecteur",
            "ALERT_HEARTBEAT_PATH": HEARTBEAT,
            "ALERT_HEARTBEAT_PORT": "443",
            "ALERT_WEBHOOK_PATH": WEBHOOK,
            "ALERT_WEBHOOK_PORT": "443",
        }
        change_env(home, **settings)
        paired = layout.add(layout.server_of("pg2"), "watch2")
        invoke(paired, "certs", "up")
        yield SimpleNamespace(cluster=paired, advice=advice)
        home.machines.write_text(machines)
        home.env_file.write_text(variables)
        invoke(cluster, "node.remove", "watch2", "--yes")
        invoke(cluster, "up")
    finally:
        engine.cli.docker("rm", "--force", SERVERS)


def test_doctor_asks_for_a_second_node_until_there_is_one(site):
    assert "ajoutez watch2 à un serveur de dc1" in " ".join(site.advice.split())
    assert "plus aucune alerte" not in " ".join(invoke(site.cluster, "doctor").split())


def test_refused_recipient_costs_only_that_recipient(site):
    """The relay also refuses a greeting without a full name."""
    said = invoke(site.cluster, "watch.try", code=1)

    for node in ("watch1", "watch2"):
        assert f"courriel : parti pour {ON_CALL} ({node})" in said
        assert f"refusé pour {UNKNOWN} (« invoke logs --node {node}-alerts »)" in said
        assert f"webhook : parti ({node})" in said
        assert len(_mails(f"par {node}")) == 1


def test_audit_accepts_the_two_nodes(site):
    invoke(site.cluster, "audit")


def test_alerts_arrive_once_and_a_lost_source_ends_none(site):
    """Several faults share this test's minutes of waiting."""
    topology = site.cluster.topology
    role = site.cluster.settings.monitoring_user
    jobs, exporter = topology.container("backup1-jobs"), topology.container("backup1-metrics")
    find = "find /var/lib/pgbackrest/backup/ -type f -path '*F/bundle/*' -print -quit"
    file = engine.execute(jobs, "sh", "-c", find).strip()
    since = len(_received())
    postgres.run_sql(topology, "pg1", f"ALTER ROLE {role} NOLOGIN")
    engine.execute(jobs, "mv", file, "/tmp/kept")  # the container's
    try:
        invoke(site.cluster, "backup.verify", code=1)
        _wait(lambda: _mails("critique : SauvegardeAbimee", since), "Sauvegarde abîmée")
        engine.containers.stop(exporter, topology.container("watch2"))
        _wait(lambda: len(_posted("NoeudMuet", since)) > 1, "Sources muettes")
        _wait(lambda: _mails("MesuresAbsentes", since), "Rôle refusé")

        assert {one["job"] for one in _posted("NoeudMuet", since)} == {"depot", "prometheus"}
        assert _mails("fini : SauvegardeAbimee", since) == []
        assert len(_mails("SauvegardeAbimee", since)) == 1
        assert len(_posted("SauvegardeAbimee", since)) == 1
        assert UNKNOWN in {one["receiver_name"] for one in _posted("AlertesNonParties")}
        assert _mails("AlertesNonParties")
    finally:
        postgres.run_sql(topology, "pg1", f"ALTER ROLE {role} LOGIN")
        engine.execute(jobs, "mv", "/tmp/kept", file)  # the container's
        engine.containers.start(exporter, topology.container("watch2"))
        invoke(site.cluster, "backup.verify")
    _wait(lambda: _mails("fini : SauvegardeAbimee", since), "Fin de l'alerte")


def test_heartbeat_reaches_only_its_own_server(site):
    assert {post["groupLabels"]["alertname"] for post in _posts(HEARTBEAT)} == {alerts.HEARTBEAT}
    assert _mails(alerts.HEARTBEAT) == _posted(alerts.HEARTBEAT) == []


def test_silence_reaches_the_other_node_and_survives_a_restart_of_both(site):
    cluster = site.cluster
    senders = [cluster.topology.container(f"{node}-alerts") for node in cluster.topology.watch]

    def is_silenced():
        listings = (alerts._amtool(cluster, [n], "silence", "query") for n in ("watch1", "watch2"))
        return all("EtcdLent" in listing for listing in listings)

    invoke(cluster, "watch.silence", "EtcdLent", "--hours", "1")
    _wait(is_silenced, "Silence partagé", DUPLICATE_SECONDS)
    engine.containers.stop(*senders)
    engine.containers.start(*senders)

    _wait(is_silenced, "Silence gardé", DUPLICATE_SECONDS)


@pytest.mark.parametrize(
    ("node", "alert", "said"),
    [
        (
            "watch1",
            "CentreMuet",
            "Sans backup1, les sauvegardes et l'archivage du WAL sont arrêtés",
        ),
        ("watch2", "NoeudMuet", "Sans watch2, watch1 envoie seul les alertes"),
        pytest.param("pg1", "NoeudMuet", "Ces entrées sont fermées", marks=pytest.mark.variant),
    ],
)
def test_person_on_call_is_told_with_any_server_off(lab, site, node, alert, said):
    cluster = site.cluster
    server = cluster.topology.machine(node).name
    wait_until(lambda: problems(cluster), "Un cluster sain", BACK_SECONDS)
    _wait(lambda: not Prometheus(cluster).query('ALERTS{alertname="NoeudMuet"}'), "Calme")
    since, started = len(_received()), time.monotonic()
    lab.hosts[server].cut_power()
    try:
        _wait(lambda: _posted(alert, since) and _mails(f" : {alert}", since), f"Sans {server}")
        print(f"{alert} {time.monotonic() - started:.0f} s after the loss of {server}")
        status = " ".join(invoke(cluster, "status", code=1).split())
        beats = len(_posts(HEARTBEAT))
        _wait(lambda: len(_posts(HEARTBEAT)) > beats, "Battement")
    finally:
        lab.hosts[server].boot()
    wait_until(lambda: problems(cluster), f"{server} de retour", BACK_SECONDS)

    assert said in status
    assert "logs --node backup1" not in status
