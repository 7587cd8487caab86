"""What a system administrator does to a server that carries nodes."""

import psycopg
import pytest

from citadelle.base.progress import wait_until
from citadelle.clients import connect, postgres
from citadelle.model.cluster import Cluster
from citadelle.prove.chaos import run
from tests.machines._cluster import BACK_SECONDS, described, invoke, primary, problems
from tests.machines._laboratory import OPERATOR

LATE_SECONDS = 20


def seen_as(cluster, host):
    """Return the address that PostgreSQL sees of a client of one server, or the error."""
    place = {"host": str(host.address), "port": cluster.settings.haproxy_rw_port}
    try:
        with psycopg.connect(**connect.parameters(cluster, "rw") | place) as link:
            return link.execute("SELECT host(inet_client_addr())").fetchone()[0]
    except psycopg.Error as error:
        return str(error)


def healed(cluster, host):
    """Wait until clients come under their own address, and the cluster is healthy."""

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
def test_heals_on_the_machine(lab, cluster, command):
    """With no operator."""
    lab.hosts["srv3"].sh(command)

    healed(cluster, lab.hosts["srv3"])


def test_bridge_is_in_nobodys_networks(lab, cluster):
    """Without Docker's rules, its proxy shows a stranger at an address of 10.0.0.0/8."""
    host, base = lab.hosts["srv1"], cluster.settings.app_database
    primary(cluster, "pg1")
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


def test_late_disk(lab, cluster):
    """The node waits for it, however long; what the operator had stopped stays stopped."""
    host, before = lab.hosts["srv2"], cluster.home.machines.read_text()
    mount, running = "mount --bind /var/lib/disks /srv/pg", "docker ps --format '{{.Names}}'"
    host.reboot()
    host.sh(f"mkdir -p /srv/pg; {mount}")
    invoke(
        described(cluster, before.replace("priority: 90", "priority: 90, disks: {data: /srv/pg}")),
        "up",
    )
    host.sh(f"docker stop {cluster.name}-pg2-log")
    host.reboot()
    run.let_pass(LATE_SECONDS, "Disque absent")
    assert f"{cluster.name}-pg2" not in host.sh(running).split()

    host.sh(mount)

    def missing():
        said = problems(Cluster.load(cluster.home))
        return None if said and said.startswith("pg2-log") and ";" not in said else str(said)

    wait_until(missing, "pg2 de retour", BACK_SECONDS)
    invoke(cluster, "up")
    invoke(described(cluster, before), "up")
