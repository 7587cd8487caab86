"""Test that obstacles to a deployment are reported before anything is put on a machine."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from citadelle import pki
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.clients.ssh import tunnel
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.topology.inventory import LocatedName
from tests import operator
from tests.machines._laboratory import Laboratory
from tests.machines._server import ACCOUNT, PASSWORD, Server
from tests.several import SEVERAL

# A namespace cannot have its own wall clock, so `date` is replaced by a script that runs late.
LATE = """
printf '#!/bin/sh\nexec /run/date --date="3 seconds ago" "$@"\n' > /run/late
chmod 755 /run/late && cp /bin/date /run/date && mount --bind /run/late /bin/date
"""


@pytest.fixture(scope="module")
def cluster(lab: Laboratory, tmp_path_factory: pytest.TempPathFactory) -> Cluster:
    """A cluster that has its files and certificates, and has never been started."""
    home = Home(tmp_path_factory.mktemp("home"))
    env.create(home)
    home.machines.write_text(SEVERAL)
    found = Cluster.load(home)
    pki.ensure(found)
    return found


def check(cluster: Cluster) -> tuple[int, str]:
    """Return the exit code of `invoke machines.check` and its unwrapped output."""
    done = operator.invoke(cluster.home, "machines.check", COLUMNS="300")
    print(done.stdout, done.stderr)
    return done.returncode, done.stdout


def drop(host: Server, table: str, chain: str, port: int, *more: str) -> None:
    """Make a server's firewall drop the packets sent to a port."""
    rule = ("-p", "tcp", "--dport", str(port), *more, "-j", "DROP")
    done = host.run("iptables", f"--table={table}", "-I", chain, *rule)
    assert done.returncode == 0, done.stdout


def test_sound_machines_pass_and_nothing_is_left_on_them(lab: Laboratory, cluster: Cluster) -> None:
    """A rule in the INPUT chain is no obstacle, since it does not apply to containers."""
    drop(lab.hosts["srv2"], "filter", "INPUT", cluster.settings.etcd_peer_port)
    code, said = check(cluster)

    assert (code, said.count("✔ Docker"), said.count("✔ Podman 5")) == (0, 2, 1)
    machines = cluster.topology.machines
    assert engine.names("container", machines) == []
    assert engine.names("image", machines) == []


@pytest.fixture
def foreign_volume(cluster: Cluster) -> Iterator[LocatedName]:
    """A volume that belongs to another cluster of the same name."""
    volume = LocatedName(f"{cluster.name}_data-pg2", cluster.topology.machine("pg2"))
    labels = {"cluster": cluster.name, "ca": "autre"}
    marks = [f"--label=fr.citadelle.{key}={value}" for key, value in labels.items()]
    engine.cli.docker("volume", "create", *marks, volume)
    yield volume
    engine.cli.docker("volume", "rm", volume)


@pytest.fixture
def reboot_afterwards(lab: Laboratory) -> Iterator[None]:
    """Reboot the servers after the test, to remove its rules, mounts and processes."""
    yield
    for name, host in lab.hosts.items():
        host.reboot()
        tunnel.close(lab.machine(name))


def test_all_problems_are_reported_at_once_with_their_machine(
    lab: Laboratory, cluster: Cluster, reboot_afterwards: None, foreign_volume: LocatedName
) -> None:
    settings = cluster.settings
    lab.hosts["srv1"].run("sh", "-c", LATE)
    lab.hosts["srv2"].sh(f"systemd-run python3 -m http.server {settings.pg_port}")
    closed, source = settings.etcd_client_port, str(lab.hosts["srv1"].address)
    drop(lab.hosts["srv3"], "raw", "PREROUTING", closed, "--source", source)
    code, said = check(cluster)

    assert code == 1
    found = [" ".join(line.split()) for line in said.splitlines() if "✘" in line]
    assert [line.partition(" :")[0] for line in found] == [
        "srv1 ✘ horloge",
        f"srv2 ✘ Le volume {foreign_volume} appartient à un cluster « {cluster.name} » "
        f"d'une autre autorité (autre, ici {pki.fingerprint(cluster.home)})",
        f"srv2 ✘ port {settings.pg_port} déjà pris",
        f"srv3 ✘ srv1 n'atteint pas le port {closed} (etcd3)",
    ]


def test_route_into_the_subnet(lab: Laboratory, cluster: Cluster) -> None:
    """The overlap is refused before anything is created, and the pods' filters are still tried."""
    host, inside = lab.hosts["srv2"], cluster.topology.subnets["pg"]
    host.sh(f"ip route add {inside} via {lab.hosts['srv1'].address}")
    try:
        code, said = check(cluster)
        refused = operator.invoke(cluster.home, "up")
    finally:
        host.sh(f"ip route delete {inside}")

    words = f"recouvre sa route vers {inside} : écrivez par exemple SUBNET=10.209.0.0/22"
    assert (code, said.count("✘"), words in said) == (1, 1, True)
    assert "filtre des pods non essayé" not in said
    assert (refused.returncode, words in " ".join(refused.stderr.split())) == (2, True)
    assert engine.names("volume", cluster.topology.machines) == []


def test_machine_that_is_off_is_reported(lab: Laboratory, cluster: Cluster) -> None:
    lab.hosts["srv3"].cut_power()
    code, said = check(cluster)
    lab.hosts["srv3"].boot()

    assert code == 1
    assert "srv3 ✘ ne répond pas" in " ".join(said.split())


def test_hardening_is_named_with_its_file(lab, cluster, reboot_afterwards):
    """Some of these settings would break the pods only later; `up` refuses what never works."""
    sysctl, daemon = "/etc/sysctl.d/99-cis.conf", "/etc/docker/daemon.json"
    one, two, three = (lab.hosts[f"srv{number}"] for number in (1, 2, 3))
    one.sh(f"printf '# CIS\\nnet.ipv4.ip_forward=0\\n' > {sysctl}")
    one.sh("systemctl disable podman-citadelle.socket")
    two.sh("systemctl disable docker")
    two.sh(f"iptables -t raw -I PREROUTING -s {one.address} -m length --length 1401: -j DROP")
    three.sh(f"""echo '{{"userns-remap": "{ACCOUNT}"}}' > {daemon}; systemctl restart docker""")
    try:
        code, said = check(cluster)
        refused = operator.invoke(cluster.home, "up")
    finally:
        one.sh(f"rm {sysctl}")
        three.sh(f"rm {daemon}")
    prepared = operator.invoke(cluster.home, "machines.prepare", "--yes", stdin=f"{PASSWORD}\n")

    assert code == 1
    for words in (f"{sysctl}, ligne 2", "démarrage : docker", "se perdent vers srv2", daemon):
        assert words in said
    assert (refused.returncode, "userns-remap" in refused.stderr) == (2, True)
    assert engine.names("volume", cluster.topology.machines) == []
    assert prepared.returncode == 0, prepared.stderr
    assert "démarrage : podman-citadelle.socket" in said
    one.sh("systemctl is-enabled podman-citadelle.socket")
    two.sh("systemctl is-enabled docker")
