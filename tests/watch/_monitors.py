"""Run real Prometheus and Alertmanager processes with the deployed rules, without a cluster."""

import json
import os
import secrets
from contextlib import contextmanager

import yaml

from citadelle.base.waiting import wait_until
from citadelle.base.workspace import ROOT
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import UNLISTED
from citadelle.deploy import images, render
from citadelle.lab.wire import receivers
from tests.confined import Confined
from tests.unit import factory

# Every delay of the rules, of Prometheus and of Alertmanager is divided by this.
SPEED = 5
NODES = ("watch1", "watch2")
TOPOLOGY = factory.topology(
    watch2={"datacenter": "dc1"},
    WATCH_PUBLISHED_PORTS="9443,9444",
    **receivers.alert_variables("192.0.2.25"),
)
# The webhook writes the body of each request on a line.
WEBHOOK = r"""
use IO::Socket::INET;
my $server = IO::Socket::INET->new(LocalAddr => "127.0.0.1:8000", Listen => 9);
$| = 1;
while (my $client = $server->accept) {
    my $length;
    while (<$client>) { $length = $1 if /^Content-Length: (\d+)/i; last if /^\r$/ }
    read $client, my $body, $length;
    print $body;
    print $client "HTTP/1.0 200 OK\r\n\r\n";
}
"""
# A full disk may make Prometheus panic; it is started again, as the engine would do.
START = """
mkdir /tmp/metrics; echo citadelle_repository_damaged 0 > /tmp/metrics/depot.prom
perl /conf/webhook.pl > /tmp/posts &
prometheus-node-exporter --web.listen-address=127.0.0.1:9100 --collector.disable-defaults \
  --collector.textfile --collector.textfile.directory=/tmp/metrics &
for n in 1 2; do
  NODE=watch$n ALERTS_PORT=930$n sh /conf/watch$n-send \
    --config.file=/conf/watch$n-alerts.yml --storage.path=/tmp/alerts$n \
    --web.listen-address=127.0.0.1:930$n --cluster.listen-address=127.0.0.1:940$n \
    --cluster.peer=127.0.0.1:940$((3 - n)) --cluster.peer-timeout="$1" &
  mkdir /watch$n/data
  until NODE=watch$n ALERTS_PORT=930$n sh /conf/watch$n-start \
    --config.file=/conf/watch$n.yml --storage.tsdb.path=/watch$n/data \
    --web.listen-address=127.0.0.1:900$n --rules.alert.resend-delay="$2" \
    --query.lookback-delta="$3" --rules.alert.for-grace-period=1s; do sleep 5; done &
done
wait
"""


def watch_image(request):
    """Return the image that CITADELLE_WATCH_IMAGE names, or else the running cluster's."""
    given = os.environ.get("CITADELLE_WATCH_IMAGE")
    return given or images.name(request.getfixturevalue("cluster").topology, "watch")


def rendered(container, file):
    """Return the content of a YAML file, as it is deployed."""
    (found,) = [one for one in TOPOLOGY.containers if one.name == container]
    return yaml.safe_load(render.files(TOPOLOGY, found, "")[file])


def _sooner(delay):
    seconds = int(delay[:-1]) * {"s": 1, "m": 60}[delay[-1]]
    return f"{1000 * seconds // SPEED}ms"


def _shorten(mapping, *keys):
    mapping.update({key: _sooner(mapping[key]) for key in keys if key in mapping})


def _program(name, node):
    """Return a container's program, with this node's paths and without TLS."""
    script = (ROOT / "docker/watch" / name).read_text(encoding="utf-8")
    script = script.replace("/var/lib/citadelle", f"/{node}/data").replace("https:", "http:")
    return script.replace("--http.config.file=/etc/citadelle/amtool.yml", "")


def _write_start(folder, node):
    start = f"echo $$ > /tmp/{node}.pid\n{_program('evaluate', node)}"
    (folder / f"{node}-start").write_text(start, encoding="utf-8")
    send = _program("send", node).replace("poll_seconds=20", f"poll_seconds={20 / SPEED}")
    (folder / f"{node}-send").write_text(send, encoding="utf-8")


def _write(folder, node):
    rules = rendered(node, "alertes.yml")
    for group in rules["groups"]:
        for rule in group["rules"]:
            _shorten(rule, "for", "keep_firing_for")
    sender = rendered(f"{node}-alerts", "alertmanager.yml")
    sender["global"] = {"resolve_timeout": _sooner("5m")}
    _shorten(sender["route"], "group_wait", "group_interval")
    for receiver in sender["receivers"]:
        receiver.pop("email_configs", None)
        for webhook in receiver.get("webhook_configs", ()):
            webhook.update(url="http://127.0.0.1:8000/", http_config={})
    _write_start(folder, node)
    senders = [{"targets": ["127.0.0.1:9301", "127.0.0.1:9302"]}]
    source = [{"targets": ["127.0.0.1:9100"], "labels": {"instance": "backup1"}}]
    prometheus = {
        "global": {"evaluation_interval": _sooner("5s"), "scrape_interval": _sooner("15s")},
        "rule_files": [f"{node}-rules.yml"],
        "alerting": {"alertmanagers": [{"static_configs": senders}]},
        "scrape_configs": [{"job_name": "depot", "static_configs": source}],
    }
    for name, content in ((node, prometheus), (f"{node}-rules", rules), (f"{node}-alerts", sender)):
        (folder / f"{name}.yml").write_text(yaml.safe_dump(content))


class Monitors:
    """Two monitoring nodes with a small disk each, which read one source and call one webhook."""

    def __init__(self, name):
        self.name = name

    def _sh(self, script, *arguments):
        return engine.execute(self.name, "sh", "-c", script, "sh", *arguments)

    def publish(self, **metrics):
        """Replace what the source measures."""
        text = "".join(f"{name} {value}\n" for name, value in metrics.items())
        self._sh('cd /tmp/metrics; printf %s "$1" > new; mv new depot.prom', text)

    def fill(self, node):
        """Leave no room on a node's disk, and wait until it has said so."""
        told = self.told("SupervisionAveugle", node)
        self._sh('cat /dev/zero > "/$1/filler" || true', node)
        self.expect("SupervisionAveugle", [*told, "firing"], node)

    def crash(self, node):
        """Fill a node's disk, and kill a Prometheus that must then write to start again."""
        told = self.told("SupervisionAveugle", node)
        script = """
            kill -KILL "$(cat /tmp/$1.pid)"; sleep 1
            rm -f /$1/data/chunks_head/*; cat /dev/zero > /$1/filler || true"""
        self._sh(script, node)
        self.expect("SupervisionAveugle", [*told, "firing"], node)

    def signal(self, name, *nodes):
        """Send a signal to the Prometheus of these nodes."""
        for node in nodes:
            self._sh('kill -"$1" "$(cat /tmp/$2.pid)"', name, node)

    def free(self, node):
        """Give the room back, and wait until the node has said so."""
        told = self.told("SupervisionAveugle", node)
        self._sh('rm "/$1/filler"', node)
        self.expect("SupervisionAveugle", [*told, "resolved"], node)

    def told(self, name, instance="backup1"):
        """Return the successive states of an alert that the webhook has received."""
        states = []
        for post in map(json.loads, self._sh("cat /tmp/posts").splitlines()):
            for alert in post["alerts"]:
                subject = alert["labels"]["alertname"], alert["labels"].get("instance")
                if subject == (name, instance) and states[-1:] != [alert["status"]]:
                    states.append(alert["status"])
        return states

    def expect(self, name, states, instance="backup1"):
        """Wait until the webhook has received exactly these states of an alert."""

        def other():
            told = self.told(name, instance)
            return None if told == states else str(told)

        wait_until(other, f"{name} {states}", 900 / SPEED, poll=2)


@contextmanager
def running(image, folder):
    """Yield the monitors, which run in one container without a network."""
    (folder / "webhook.pl").write_text(WEBHOOK)
    for node in NODES:
        _write(folder, node)
    disks = [f"--mount=type=tmpfs,destination=/{node},tmpfs-size=16m" for node in NODES]
    options = [f"--volume={folder}:/conf:ro", "--tmpfs=/tmp", *disks]
    name = f"citadelle-monitors-{secrets.token_hex(4)}"
    delays = map(_sooner, ("15s", "1m", "5m"))
    # Without capabilities, root cannot read another account's folder.
    container = Confined(image, user=os.getuid(), labels=UNLISTED, options=options)
    container.detach(name, "sh", "-c", START, "sh", *delays)
    try:
        wait_until(lambda: engine.execute(name, "cat", "/tmp/posts") or None, "Webhook", 60)
        yield Monitors(name)
    finally:
        engine.cli.docker("rm", "--force", name)
