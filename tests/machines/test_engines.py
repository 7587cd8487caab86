"""Test driving several engines as one, with each call routed by the name of its object."""

from __future__ import annotations

import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import wait_until
from citadelle.clients import engine, ssh
from citadelle.clients.ssh import operator_lock, tunnel
from citadelle.machines import survey
from citadelle.model.topology.inventory import LocatedName, Machine
from tests.machines._laboratory import Laboratory

# More at a time than sshd lets anybody begin (MaxStartups 10) or have (MaxSessions 4).
AT_ONCE = 24
# A connection that dies unsaid (ServerAlive), then one that is not answered.
NOTICED_SECONDS = 25


@pytest.fixture
def volumes(machines: list[Machine]) -> list[str]:
    """One on each machine, named after it; the last machine's first."""
    placed = [LocatedName(f"essai-{machine.name}", machine) for machine in reversed(machines)]
    for volume in placed:
        engine.cli.docker("volume", "create", "--label=fr.citadelle.essai=1", volume)
    return list(placed)


def test_each_has_its_own(machines: list[Machine], volumes: list[str]) -> None:
    """What one was told to make, no other has."""
    for machine in machines:
        assert engine.names("volume", [machine], essai="1") == [f"essai-{machine.name}"]


def test_all_at_once(machines: list[Machine], volumes: list[str]) -> None:
    """Listed, looked at in the order of their names, and removed, wherever they are."""
    assert engine.names("volume", machines, essai="1") == sorted(volumes)
    assert [row["Name"] for row in engine.api.inspect("volume", *volumes)] == volumes

    engine.cli.docker("volume", "rm", *volumes)

    assert engine.names("volume", machines, essai="1") == []


def test_one_connection(lab: Laboratory, machines: list[Machine]) -> None:
    """However much is asked at the same time."""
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


def test_other_services(machines: list[Machine]) -> None:
    """The same connection leads to what the machine alone can reach."""
    way = tunnel.path(machines[0], f"{machines[1].address}:22")
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(str(way))
        assert client.recv(8) == b"SSH-2.0-"


def test_unknown_key(lab: Laboratory) -> None:
    """Nothing is said to a machine that nobody has vouched for."""
    stranger = Machine("inconnue", ssh=f"root@{lab.hosts['srv1'].address}")
    with pytest.raises(ssh.UnreachableError, match="clé d'hôte inconnue"):
        engine.cli.docker("version", on=stranger)


def test_one_operator_at_a_time(machines: list[Machine]) -> None:
    """Whoever comes second is told who the first is; nothing is left to undo afterwards."""
    with (
        operator_lock.acquire(machines, "roll"),
        pytest.raises(CitadelleError, match=r"« invoke roll », \w+ sur .*, depuis"),
        operator_lock.acquire(machines, "up"),
    ):
        pass
    with operator_lock.acquire(machines, "up"):
        pass


def test_power_cut(lab: Laboratory, machines: list[Machine]) -> None:
    """Unknown within seconds; and there again, seconds after it is, for the same program."""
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
        """A machine that was silent is not asked again at once."""
        try:
            return None if engine.cli.docker("version", on=last) else "muette"
        except ssh.UnreachableError as error:
            return str(error)

    wait_until(refused, f"{last.name} de retour", 2 * ssh.SILENT_SECONDS)


def test_server_without_python(lab, machines):
    """As earlier versions prepared them: sshd's forwarding serves, where it is allowed."""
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
