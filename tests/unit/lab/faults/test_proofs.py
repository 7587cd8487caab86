"""Test that a fault is only survived if the components that it strikes show its effect."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from citadelle.apply.components import readiness
from citadelle.base import waiting
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, postgres
from citadelle.clients.patroni import Patroni
from citadelle.lab.faults import partitions, processes, proofs, run, soak
from citadelle.lab.faults.catalogue import KNOWN, named, stalls
from citadelle.lab.faults.fault import Check, Fault, FaultContext
from citadelle.lab.report import chaos_report
from tests.unit import chaos_lab
from tests.unit.chaos_lab import Lab

UNSEEN = "l'effet de la panne n'a pas été constaté : "
LATER = datetime(2026, 11, 22, tzinfo=UTC)
# This is what `nft list table` prints for a rule with a counter.
LISTED = "\t\tip saddr 10.0.0.1 counter packets {} bytes 0 drop\n"


class Components(chaos_lab.Engine):
    """A healthy cluster that answers what the proofs ask, until a test changes an answer."""

    def __init__(self) -> None:
        super().__init__()
        self.leader = "pg1"
        self.restarted: set[str] = set()
        self.log = ""
        self.loops: list[str] = []
        self.sql = {
            "checkpointer": "1000.5",
            "pg_ls_waldir": "1",
            "pg_walfile_name": "000000010000000000000003",
            "pg_current_wal_lsn": "5000",
            "write_lag": "0.001",
        }
        self.said = {
            processes.PATRONI: "12 (patroni) S 1\n",
            processes.FAILOVER_AGENT: "13 (python3) S 1\n",
            processes.POSTGRES: "14 (postgres.distri) S 1\n15 (postgres.distri) R 14\n",
            "/proc/1/stat": "1 (patroni) S 0\n",
            processes.HAPROXY_INFO: "Name: HAProxy\nPid: 8\n",
            "df --output=avail --block-size=1 /var/lib/citadelle | tail -n 1": "900000000\n",
            "etcd/member/wal": "0000000000000000-0000000000000000.wal\n",
        }

    def install(self, monkeypatch: pytest.MonkeyPatch) -> Components:
        super().install(monkeypatch)
        monkeypatch.setattr(engine, "logs", lambda *_: self.log)
        monkeypatch.setattr(engine.containers, "find", lambda *names: [*map(self.get, names)])
        monkeypatch.setattr(postgres, "run_sql", self.run_sql)
        monkeypatch.setattr(Patroni, "__init__", lambda *_: None)
        monkeypatch.setattr(Patroni, "leader", lambda _: self.leader)
        return self

    def names(self, _kind: str, **labels: str) -> list[str]:
        return self.loops if "chaos" in labels else []

    def get(self, name: str) -> engine.Container:
        found = super().get(name)
        is_restarted = any(name.endswith(f"-{short}") for short in self.restarted)
        return replace(found, started=LATER) if is_restarted else found

    def run_sql(self, _topology, _node, sql, **_options):
        return next(f"{answer}\n" for word, answer in self.sql.items() if word in sql)


@pytest.fixture(autouse=True)
def cluster(monkeypatch: pytest.MonkeyPatch) -> Components:
    """Return the fake components, and remove every wait."""
    monkeypatch.setattr(waiting, "POLL_SECONDS", 0.001)
    monkeypatch.setattr(run, "TAIL_SECONDS", 0.0)
    monkeypatch.setattr(proofs, "EFFECT_SECONDS", 0.0)
    monkeypatch.setattr(soak, "START_SECONDS", 0.0)
    monkeypatch.setattr(soak, "wait_for_seconds", lambda *_: None)
    monkeypatch.setattr(readiness, "wait_primary", lambda _: None)
    monkeypatch.setattr(FaultContext, "standby", "pg2")
    monkeypatch.setattr(FaultContext, "etcd_leader", "etcd1")
    return Components().install(monkeypatch)


def play(fault: Fault, inject=chaos_lab.nothing, restore=chaos_lab.nothing):
    """Play a fault with other actions, and without holding it."""
    fault = replace(fault, inject=inject, restore=restore, require=None)
    return run.once(fault, chaos_lab.context(), Lab([]).tools(), 0.0)


def test_fault_cannot_be_defined_without_a_proof() -> None:
    with pytest.raises(TypeError, match="proof"):
        Fault("essai", "Essai", "Rien.", chaos_lab.nothing, chaos_lab.nothing, "Rien.")


@pytest.mark.parametrize(
    "fault", [*KNOWN, *soak.FIRST_OF_PAIR, *soak.WITH_REPOSITORY], ids=lambda fault: fault.name
)
def test_fault_that_does_nothing_is_not_survived(fault: Fault) -> None:
    """This also holds for a fault that `--duration` shortens, of which no failover is expected."""
    found = play(fault)

    assert found.unproven
    assert not any("lecture impossible" in reason for reason in found.unproven)
    assert f"{UNSEEN}{found.unproven[0]}" in chaos_report.summarise([found])[0].problems
    assert not chaos_report.survived([found])


# For each fault, these are the answers that differ once it has taken effect.
EFFECTS = {
    "postgres-tue": {"sql": {"checkpointer": "2000.5"}},
    "disque-wal-plein": {"sql": {"checkpointer": "2000.5"}},
    "patroni-tue": {"restarted": {"pg1"}},
    "pod-tue": {"restarted": {"pg1"}, "states": {"pg1_gw": "exited"}},
    "pod-gele": {"states": {"pg1": "paused", "pg1_gw": "paused"}},
    "patroni-gele": {"said": {processes.PATRONI: "12 (patroni) T 1\n"}},
    "patroni-tue-postgres-vivant": {
        "said": {processes.PATRONI: "", "/proc/1/stat": "1 (patroni) T 0\n"}
    },
    "postmaster-fige": {"said": {processes.POSTGRES: "14 (a) b) T 1\n15 (postgres) S 14\n"}},
    "guetteur-fige": {
        "said": {processes.FAILOVER_AGENT: "13 (python3) T 1\n"},
        "restarted": {"pg1", "pg1-gw"},
    },
    "wal-bloque": {"said": {stalls.LEASE_PATTERN: "lock:\t1: LEASE  BREAKING  UNLCK 0\n"}},
    "etcd-membre-efface": {"said": {"etcd/member/wal": ""}},
    "repartiteur-recharge": {"said": {processes.HAPROXY_INFO: "Name: HAProxy\nPid: 31\n"}},
    "disque-donnees-plein": {
        "said": {"df --output=avail --block-size=1 /var/lib/citadelle | tail -n 1": "  4096\n"}
    },
    "wal-recycle": {"restarted": {"pg2"}, "sql": {"pg_ls_waldir": "0"}},
    "ecritures-en-masse": {"sql": {"pg_current_wal_lsn": "190000000"}},
}


@pytest.mark.parametrize("name", EFFECTS)
def test_effect_is_read_from_the_components(cluster: Components, name: str) -> None:
    def inject(_context: FaultContext) -> None:
        for kind, answers in EFFECTS[name].items():
            getattr(cluster, kind).update(answers)

    assert play(*named(name), inject).unproven == ()


@pytest.mark.parametrize(
    ("name", "attribute", "value"),
    [
        ("bascule-planifiee", "leader", "pg2"),
        ("replica-abime", "log", "INFO: replica has been created using delta"),
        ("processeur-sature", "loops", ["loop"] * 2 * (os.cpu_count() or 1)),
    ],
)
def test_effect_is_read_from_patroni_or_the_engine(
    cluster: Components, name: str, attribute: str, value: object
) -> None:
    found = play(*named(name), lambda _: setattr(cluster, attribute, value))

    assert found.unproven == ()


def test_every_container_of_the_subject_must_show_the_effect(cluster: Components) -> None:
    found = play(*named("pod-tue"), lambda _: cluster.restarted.add("pg1"))

    assert found.unproven == ("pg1-gw ne s'est pas arrêté",)


def test_container_that_was_already_down_proves_nothing(cluster: Components) -> None:
    cluster.states["haproxy1"] = "exited"

    assert play(*named("repartiteur-tue")).unproven == ("haproxy1 était déjà arrêté",)


def test_proof_without_a_subject_proves_nothing() -> None:
    """A cluster with one site has no remote node to cut off."""
    fault = chaos_lab.fault(proof=proofs.filtered(lambda _: []))

    assert play(fault).unproven == ("aucun composant n'est concerné",)


def test_component_that_does_not_answer_proves_nothing(cluster: Components) -> None:
    found = play(*named("patroni-gele"), lambda _: setattr(cluster, "refused", ("exec",)))

    assert found.unproven == ("lecture impossible (refusé : exec)",)


def test_nothing_is_injected_if_the_state_before_cannot_be_read(cluster: Components) -> None:
    cluster.refused = ("exec",)
    injected = []
    found = play(*named("repartiteur-recharge"), injected.append)

    assert injected == []
    assert not chaos_report.survived([found])


@pytest.mark.parametrize(("packets", "is_proven"), [(0, False), (7, True)])
def test_partition_is_proven_by_the_kernel_s_counters(
    cluster: Components, packets: int, is_proven: bool
) -> None:
    """The counters are read by the container that removes the table."""
    cluster.said = {"qdisc": "[]", partitions.LIST_THEN_LOAD: LISTED.format(packets)}
    (fault,) = named("pod-isole")

    assert (play(fault, fault.inject, fault.restore).unproven == ()) == is_proven


def test_brief_partition_keeps_its_counters_when_it_is_healed(cluster: Components) -> None:
    def inject(context: FaultContext) -> None:
        cluster.said = {"run": LISTED.format(3)}
        partitions.apply_briefly(context, "pg1", "", 1)
        cluster.said = {"qdisc": "[]"}

    assert play(*named("primaire-muet"), inject, partitions.heal).unproven == ()


@pytest.mark.parametrize(("lag", "is_proven"), [("0.002", False), ("", False), ("0.09", True)])
def test_slow_link_is_proven_by_the_measured_delay(
    cluster: Components, lag: str, is_proven: bool
) -> None:
    """Packets are still counted when the delay line has died."""
    cluster.sql["write_lag"] = lag
    found = play(*named("reseau-lent"), lambda context: context.packets.update(pg2=50))

    assert (found.unproven == ()) == is_proven


@pytest.mark.parametrize(("state", "is_proven"), [("S", False), ("T", True)])
def test_stall_is_proven_by_the_postmaster_s_state(
    cluster: Components, state: str, is_proven: bool
) -> None:
    cluster.said = {processes.STOP_BRIEFLY: f"14 (postgres) {state} 1\n"}
    found = play(*named("primaire-saccade"), lambda context: processes.stall(context, "pg1", 1))

    assert (found.unproven == ()) == is_proven


def test_checks_run_while_the_fault_lasts_or_after_the_loads() -> None:
    """A check that can wait adds no work to the machine while the outage is measured."""
    lab = Lab([])

    def proof(_context: FaultContext) -> list[Check]:
        lab.journal.append("avant")
        return [
            Check(lambda: lab.journal.append("après")),
            Check(lambda: lab.journal.append("pendant"), during=True),
        ]

    fault = chaos_lab.fault(proof=proof, inject=lab.note("panne"), restore=lab.note("remise"))
    run.once(fault, chaos_lab.context(), lab.tools())

    assert lab.journal[3:7] == ["avant", "panne", "pendant", "remise"]
    assert lab.journal[-2:] == ["fin veilleur", "après"]


def test_check_does_not_lengthen_the_fault(monkeypatch: pytest.MonkeyPatch) -> None:
    waits = []
    monkeypatch.setattr(run, "wait_for_seconds", lambda seconds, _what: waits.append(seconds))
    slow = Check(lambda: time.sleep(0.05), during=True)
    run.once(chaos_lab.fault(proof=lambda _: [slow]), chaos_lab.context(), Lab([]).tools(), 100)

    assert waits[0] <= 99.95


def test_check_waits_for_an_effect_that_comes_late() -> None:
    answers = [None, "pas encore", "pas encore"]

    assert proofs.unmet([Check(answers.pop, seconds=60)], during=False) == []


@pytest.mark.parametrize(
    ("effective", "unproven"),
    [
        ({"pg2", "pg1"}, ()),
        ({"pg1"}, ("pg2 ne s'est pas arrêté",)),
        ({"pg2"}, ("pg1 ne s'est pas arrêté",)),
    ],
)
def test_pair_needs_the_effect_of_both_faults(
    cluster: Components, effective: set[str], unproven: tuple[str, ...]
) -> None:
    def killing(fault: Fault, node: str) -> Fault:
        return replace(fault, inject=lambda _: cluster.restarted.update({node} & effective))

    first = next(fault for fault in soak.FIRST_OF_PAIR if fault.name == "synchrone-tue")
    pair = soak.overlap(killing(first, "pg2"), killing(*named("patroni-tue"), "pg1"))

    assert play(pair, pair.inject, pair.restore).unproven == unproven


def test_pair_checks_a_passing_effect_before_it_is_undone(cluster: Components) -> None:
    first = chaos_lab.fault()
    pair = soak.overlap(first, *named("pod-gele"))

    def inject(context: FaultContext) -> None:
        cluster.states.update(pg1="paused", pg1_gw="paused")
        pair.inject(context)

    assert play(pair, inject, lambda _: cluster.states.clear()).unproven == ()
    assert play(soak.overlap(first, *named("pod-gele"))).unproven != ()


def test_failed_injection_is_reported_once() -> None:
    def refused(_context: FaultContext) -> None:
        raise CitadelleError("le moteur refuse")

    assert play(*named("pod-tue"), refused).problems() == ["injection : le moteur refuse"]


def test_kernel_shows_a_lease_that_blocks_a_writer(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """The scripts of `wal-bloque` run here on a file and on processes of this test."""

    def execute(_container: str, *argv: str, **_options: object) -> str:
        return subprocess.run(argv, capture_output=True, text=True, check=True).stdout

    segment = tmp_path / "segment"
    # The holder prints its PID, so that the test ends no other process.
    program = stalls.LEASE.replace("os.closerange", "print(os.getpid(), flush=True); os.closerange")
    holder = int(execute("", sys.executable, "-X", "lease", "-c", program, str(segment)))
    monkeypatch.setattr(engine, "execute", execute)
    monkeypatch.setattr(stalls, "LEASE_PATTERN", f" {segment} $")
    (check,) = named("wal-bloque")[0].proof(chaos_lab.context())
    try:
        assert check.missing()
        with pytest.raises(BlockingIOError):
            os.open(segment, os.O_WRONLY | os.O_NONBLOCK)
        assert check.missing() is None
    finally:
        os.kill(holder, signal.SIGKILL)
