"""What a machine lacks is said, then installed."""

from __future__ import annotations

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import engine
from citadelle.machines import prepare, survey
from citadelle.model.located import Machine
from tests.machines._laboratory import Laboratory

# An account that may log in, in files of the machine's own.
ACCOUNT = """
cp /etc/passwd /etc/group /run
echo dba:x:1500:1500::/:/bin/sh >> /run/passwd
mount --bind /run/passwd /etc/passwd && mount --bind /run/group /etc/group
"""
# What `usermod -aG docker dba` does; a file that is mounted cannot be replaced.
ADMIT = r"sed 's/^\(docker:.*:\).*/\1dba/' /etc/group > /run/new && cat /run/new > /etc/group"


def test_account_without_rights(lab: Laboratory, machines: list[Machine]) -> None:
    """Said by name; once it is in the group, the next look finds the engine."""
    first = machines[0]
    account = Machine(first.name, ssh=f"dba@{first.ssh}")
    host = lab.hosts[first.name]
    host.run("sh", "-c", ACCOUNT)
    assert [p.partition(" :")[0] for p in survey.problems(survey.look(account))] == [
        "« dba » n'a pas accès à Docker"
    ]

    host.run("sh", "-c", ADMIT)

    assert [*survey.problems(survey.look(account))] == []


def test_stopped_engine(lab: Laboratory, machines: list[Machine]) -> None:
    """Started, where it was stopped; the others have nothing to do."""
    *others, last = machines
    prepare.install(others, Steps())
    lab.hosts[last.name].cut_power()
    lab.hosts[last.name].power_on()
    with pytest.raises(CitadelleError):
        engine.docker("version", on=last)

    plans = prepare.plans(machines)
    assert [*plans] == [last]
    assert "démarrage du démon" in plans[last]

    prepare.install([last], Steps())

    assert engine.docker("version", on=last)
    assert prepare.plans(machines) == {}
