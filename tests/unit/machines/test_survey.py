"""Test how the facts that a machine reports about itself are parsed and assessed."""

from __future__ import annotations

import dataclasses
import shutil
import socket
from types import SimpleNamespace

import pytest

from citadelle.clients import engine, ssh
from citadelle.clients.engine.system import Info
from citadelle.machines import survey
from citadelle.machines.survey import Survey
from citadelle.model.topology.inventory import HERE, Machine

INFO = Info("Docker", "20.10.24+dfsg1")
FACTS = {
    "memory": ["4000000"],
    "disk": ["9000000"],
    "forwards": ["1"],
    "address": ["127.0.0.1", "192.0.2.11"],
    "engine": ["Docker"],
    "port": ["0016"],
}
SOUND = Survey(Machine("srv1", address="192.0.2.11"), FACTS, 0.0, INFO)


def facts(**changes: list[str]) -> Survey:
    """Return a healthy machine with some facts replaced; an empty list removes a fact."""
    return dataclasses.replace(SOUND, facts={k: v for k, v in (FACTS | changes).items() if v})


def test_survey_reads_the_local_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    """The survey runs on the local machine, with tools that every distribution has."""
    monkeypatch.setattr(engine.system, "info", lambda _: INFO)
    with socket.create_server(("127.0.0.1", 0)) as server:
        seen = survey.inspect(HERE)
        assert server.getsockname()[1] in seen.ports

    assert seen.number("memory") > 0
    assert seen.number("disk") * 1024 > shutil.disk_usage("/var/lib").free / 2
    assert "127.0.0.1" in seen.facts["address"]
    assert abs(seen.ahead) < survey.CLOCK_SECONDS


@pytest.mark.parametrize(("theirs", "ahead"), [(1000.9, 0.0), (999.0, -1.0), (1003.0, 2.0)])
def test_clock_offset_excludes_the_round_trip(
    monkeypatch: pytest.MonkeyPatch, theirs: float, ahead: float
) -> None:
    """A difference that the round trip can explain is not a clock offset."""
    ours = iter([1000.0, 1001.0])
    monkeypatch.setattr(survey, "time", SimpleNamespace(time=lambda: next(ours)))
    monkeypatch.setattr(ssh, "run", lambda *_: f"{theirs}\n")

    assert survey._ahead(HERE) == pytest.approx(ahead)


def test_healthy_machine_has_no_problem() -> None:
    assert [*survey.problems(SOUND), *survey.capacity_problems(SOUND, {5432})] == []


@pytest.mark.parametrize(
    ("seen", "said"),
    [
        (dataclasses.replace(SOUND, ahead=-2.04), "horloge : 2,0 s de retard"),
        (dataclasses.replace(SOUND, engine=Info("Docker", "19.03.1")), "Docker 19.03.1 "),
        (
            dataclasses.replace(SOUND, engine=Info("Docker", "29.0", limits=False)),
            "n'est pas bornée",
        ),
        (facts(forwards=["0"]), "net.ipv4.ip_forward = 0"),
        (facts(address=["127.0.0.1"]), "192.0.2.11 n'est pas une de ses adresses"),
        (dataclasses.replace(SOUND, engine=None), "Docker ne répond pas"),
        (dataclasses.replace(facts(engine=[]), engine=None), "pas de Docker"),
        (dataclasses.replace(facts(closed=["dba"]), engine=None), "« dba » n'a pas accès à Docker"),
    ],
)
def test_each_defect_gives_one_problem(seen: Survey, said: str) -> None:
    (problem,) = survey.problems(seen)

    assert said in problem


@pytest.mark.parametrize(
    ("seen", "said"),
    [
        (facts(memory=["1000000"]), "mémoire : 976 Mio libres, 1500 nécessaires"),
        (facts(disk=["1000000"]), "disque de /var/lib/docker : 976 Mio libres, 4096 nécessaires"),
        (facts(port=["0016", "1538"]), "port 5432 déjà pris"),
    ],
)
def test_first_start_needs_memory_disk_and_free_ports(seen: Survey, said: str) -> None:
    """A first start needs enough memory and disk space, and free ports."""
    (problem,) = survey.capacity_problems(seen, {5432, 2379})

    assert said in problem
