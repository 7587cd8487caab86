"""Test driving several engines as one, with each call routed by the name of its object."""

from __future__ import annotations

import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, ssh
from citadelle.clients.ssh import operator_lock, tunnel
from citadelle.machines import survey
from citadelle.model.topology.inventory import LocatedName, Machine
from tests.machines._laboratory import Laboratory

# This exceeds sshd's limits on new connections (MaxStartups 10) and sessions (MaxSessions 4).
AT_ONCE = 24
# This covers detecting a dead connection (ServerAlive), then one new attempt that times out.
NOTICED_SECONDS = 25


@pytest.fixture
def volumes(machines: list[Machine]) -> list[str]:
    """One volume on each machine, named after it, in the reverse order of the machines."""
    placed = [LocatedName(f"essai-{machine.name}", machine) for machine in reversed(machines)]
    for volume in placed:
        engine.cli.docker("volume", "create", "--label=fr.citadelle.essai=1", volume)
    return list(placed)


def test_volume_exists_only_on_its_machine(machines: list[Machine], volumes: list[str]) -> None:
    for machine in machines:
        assert engine.names("volume", [machine], essai="1") == [f"essai-{machine.name}"]


def test_one_call_lists_inspects_or_removes_volumes_of_all_machines(
    machines: list[Machine], volumes: list[str]
) -> None:
    assert engine.names("volume", machines, essai="1") == sorted(volumes)
    assert [row["Name"] for row in engine.api.inspect("volume", *volumes)] == volumes

    engine.cli.docker("volume", "rm", *volumes)

    assert engine.names("volume", machines, essai="1") == []


def test_concurrent_calls_share_one_ssh_connection(
    lab: Laboratory, machines: list[Machine]
) -> None:
    pending = [LocatedName(f"absent-{number}", machines[0]) for number in range(AT_ONCE)]

    def ask(name: str) -> str:
        return engine.cli.docker("volume", "ls", f"--filter=name={name}", on=machines[0])

    with ThreadPoolExecutor(AT_ONCE) as pool:
        list(pool.map(ask, pending))
    said = (
        lab.hosts[machines[0].name]
        .run("pgrep", "--count", "--full", "^sshd-session: .*priv")
        .stdout
    )

    assert said.strip() == "1"


def test_tunnel_reaches_another_service_through_the_machine(machines: list[Machine]) -> None:
    way = tunnel.path(machines[0], f"{machines[1].address}:22")
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(str(way))
        assert client.recv(8) == b"SSH-2.0-"


def test_unknown_host_key_is_refused(lab: Laboratory) -> None:
    stranger = Machine("inconnue", ssh=f"root@{lab.hosts['srv1'].address}")
    with pytest.raises(ssh.UnreachableError, match="clé d'hôte inconnue"):
        engine.cli.docker("version", on=stranger)


def test_one_operator_at_a_time(machines: list[Machine]) -> None:
    """The second operator is told who holds the lock, which is free again after the block."""
    with (
        operator_lock.acquire(machines, operator_lock.Request("roll", ["-nodes"])),
        pytest.raises(CitadelleError, match=r"« invoke roll », \w+ sur .*, depuis"),
        operator_lock.acquire(machines, operator_lock.Request("up", ["-nodes"])),
    ):
        pass
    with operator_lock.acquire(machines, operator_lock.Request("up", ["-nodes"])):
        pass


def test_power_cut(lab: Laboratory, machines: list[Machine]) -> None:
    """One process notices within seconds that the machine is gone, and then that it is back."""
    last, host = machines[-1], lab.hosts[machines[-1].name]
    engine.cli.docker("version", on=last)
    host.cut_power()
    start = time.monotonic()
    with pytest.raises(CitadelleError):
        engine.cli.docker("version", on=last)
    with pytest.raises(ssh.UnreachableError, match=f"{last.name} : ne répond pas"):
        engine.cli.docker("version", on=last)
    assert time.monotonic() - start < NOTICED_SECONDS

    host.boot()

    def refused() -> str | None:
        """Return the error, which persists for a while after a machine has been silent."""
        try:
            return None if engine.cli.docker("version", on=last) else "muette"
        except ssh.UnreachableError as error:
            return str(error)

    wait_until(refused, f"{last.name} de retour", 2 * ssh.SILENT_SECONDS)


def test_server_without_python(lab, machines):
    """Earlier versions installed no Python, so sshd's forwarding is used where it is allowed."""
    machine, host = machines[-1], lab.hosts[machines[-1].name]
    allowed = "/etc/ssh/sshd_config.d/00-forwarding.conf"
    host.sh("mv /usr/bin/python3.13 /usr/bin/hidden")
    try:
        tunnel.close(machine)
        assert "installe Python 3" in next(survey.problems(survey.inspect(machine)))

        host.sh(f"printf 'DisableForwarding no\\nAllowTcpForwarding local\\n' > {allowed}")
        host.sh("systemctl restart ssh")
        tunnel.close(machine)
        assert engine.cli.docker("version", on=machine)
    finally:
        host.sh(f"mv /usr/bin/hidden /usr/bin/python3.13; rm -f {allowed}; systemctl restart ssh")
        tunnel.close(machine)
