"""Test the changes that a system administrator makes to a server that hosts nodes."""

import psycopg
import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import connect, postgres
from citadelle.lab.faults import run
from citadelle.model.cluster import Cluster
from tests.machines._cluster import BACK_SECONDS, ensure_primary, invoke, problems, write_machines
from tests.machines._laboratory import OPERATOR

LATE_SECONDS = 20


def seen_as(cluster, host):
    """Connect through a server, and return the client address PostgreSQL sees, or the error."""
    place = {"host": str(host.address), "port": cluster.settings.haproxy_rw_port}
    try:
        with psycopg.connect(**connect.parameters(cluster, "rw") | place) as link:
            return link.execute("SELECT host(inet_client_addr())").fetchone()[0]
    except psycopg.Error as error:
        return str(error)


def wait_healed(cluster, host):
    """Wait until PostgreSQL sees clients' own addresses and the cluster is healthy."""

    def missing():
        return problems(cluster) if (seen := seen_as(cluster, host)) == str(OPERATOR) else seen

    wait_until(missing, host.name, BACK_SECONDS)


@pytest.mark.parametrize(
    "command",
    [
        "sysctl net.ipv4.ip_forward=0",
        "firewall-cmd --reload",
        "systemctl stop firewalld; systemctl restart nftables",
        "systemctl stop nftables; systemctl start firewalld",
        "systemctl restart docker",
        "systemctl kill --signal=KILL --kill-whom=main docker",
    ],
)
def test_machine_heals_without_an_operator(lab, cluster, command):
    hosts = [lab.hosts[name] for name in (["srv3"] if "docker" in command else ["srv1", "srv3"])]
    for host in hosts:
        host.sh(command)

        wait_healed(cluster, host)


def test_bridge_address_matches_no_role_network(lab, cluster):
    """Without Docker's NAT rules, its proxy gives any client the bridge's 10.0.0.0/8 address."""
    host, base = lab.hosts["srv3"], cluster.settings.app_database
    ensure_primary(cluster, "pg1")
    role = f"interne: {{databases: {{{base}: read-write}}, networks: [10.0.0.0/8]}}"
    cluster.home.databases.write_text(f"roles:\n  {role}\n")
    invoke(cluster, "up")
    postgres.run_sql(cluster.topology, "pg1", "ALTER ROLE interne LOGIN PASSWORD 'un-mot-de-passe'")
    rule = f"PREROUTING -t nat -s {OPERATOR} -j ACCEPT"
    host.sh(f"iptables -I {rule}; firewall-cmd --zone=trusted --add-source={OPERATOR}")
    try:
        assert seen_as(cluster, host) == str(cluster.topology.gateway_address("front"))
        for service in ("rw", "pooled"):
            known = connect.parameters(cluster, service)
            known |= {"host": str(host.address), "port": known["port"].partition(",")[0]}
            with pytest.raises(psycopg.OperationalError, match="reject"):
                psycopg.connect(**known | {"user": "interne", "password": "un-mot-de-passe"})
    finally:
        host.sh(f"iptables -D {rule}; firewall-cmd --zone=trusted --remove-source={OPERATOR}")


@pytest.mark.parametrize(
    ("node", "rank"),
    [("pg1", "priority: 100"), pytest.param("pg2", "priority: 90", marks=pytest.mark.variant)],
)
def test_late_disk(lab, cluster, node, rank):
    """The node starts once its disk is mounted, and a container stopped by hand stays stopped."""
    host, before = lab.hosts[f"srv{node[-1]}"], cluster.home.machines.read_text()
    mount, running = (
        "mount --bind /var/lib/disks /srv/pg",
        host.engine + " ps --format '{{.Names}}'",
    )
    ensure_primary(cluster, "pg2" if node == "pg1" else "pg1")
    host.sh(f"mkdir -p /srv/pg; {mount}")
    invoke(
        write_machines(cluster, before.replace(rank, rank + ", disks: {data: /srv/pg}")),
        "up",
    )
    host.sh(f"{host.engine} stop {cluster.name}-{node}-log")
    host.reboot()
    run.wait_for_seconds(LATE_SECONDS, "Disque absent")
    assert f"{cluster.name}-{node}" not in host.sh(running).split()

    host.sh(mount)

    def missing():
        said = problems(Cluster.load(cluster.home))
        return None if said and said.startswith(f"{node}-log") and ";" not in said else str(said)

    wait_until(missing, f"{node} de retour", BACK_SECONDS)
    invoke(cluster, "up")
    invoke(write_machines(cluster, before), "up")
