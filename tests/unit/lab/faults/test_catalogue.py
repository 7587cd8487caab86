"""Test that the fault catalogue is complete, documented and in step with the configuration."""

from __future__ import annotations

import re

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT
from citadelle.lab.faults import command
from citadelle.lab.faults.catalogue import (
    FAULTS,
    KNOWN,
    SHORT,
    etcd,
    named,
    network,
    proxies,
    storage,
)
from citadelle.lab.faults.fault import Fault
from citadelle.lab.faults.loads import IN_FLIGHT
from tests.unit import factory
from tests.unit.test_docs import section

NAMES = [fault.name for fault in KNOWN]
PAGE = ROOT / "docs" / "mesures.md"
# Each fault has two targets: the longest write gap in seconds, and the errors of pooled clients.
TARGETS = {
    "bascule-planifiee": (3, 0),
    "redemarrage-tournant": (3, 0),
    "postgres-tue": (4, IN_FLIGHT),
    "pod-arrete": (5, IN_FLIGHT),
    "patroni-tue": (2.5, IN_FLIGHT),
    "pod-tue": (2.5, IN_FLIGHT),
    "pod-gele": (4, IN_FLIGHT),
    "pod-isole": (4, None),
    "etcd-chef-et-primaire-tues": (5, IN_FLIGHT),
    "repartiteur-tue": (2, IN_FLIGHT),
    "pgbouncer-tue": (2, IN_FLIGHT),
    "passerelle-tuee": (2, IN_FLIGHT),
    "etcd-membre-tue": (2, IN_FLIGHT),
    "site-distant-perdu": (2, IN_FLIGHT),
    "lien-coupe": (2, IN_FLIGHT),
    "noeud-prefere-perdu": (None, IN_FLIGHT),
}
# The short set may hold its faults for this many seconds in all. The rest of its ten minutes goes
# to starting the cluster, and to about twenty seconds around each fault.
SHORT_SECONDS = 120

every_fault = pytest.mark.parametrize("fault", KNOWN, ids=NAMES)


def config(name: str) -> str:
    """Return a template of config/."""
    return (ROOT / "config" / name).read_text(encoding="utf-8")


def number(name: str, pattern: str) -> int:
    """Return the number that a template gives a setting."""
    found = re.search(pattern, config(name), re.M)
    assert found, pattern
    return int(found[1])


def test_names_are_distinct() -> None:
    """Operators type these names on a command line."""
    assert len(set(NAMES)) == len(NAMES)
    assert all(re.fullmatch(r"[a-z]+(-[a-z]+)+", name) for name in NAMES)


@pytest.mark.parametrize(("name", "targets"), TARGETS.items(), ids=TARGETS)
def test_fault_targets_are_unchanged(name: str, targets: tuple[float | None, int | None]) -> None:
    """A fault's targets must not be relaxed unnoticed."""
    (fault,) = named(name)

    assert (fault.max_gap_seconds, fault.max_pooled_errors) == targets


@every_fault
def test_no_promotion_where_the_text_says_so(fault: Fault) -> None:
    """The description that operators read must agree with the check."""
    assert fault.expectation.startswith("Pas de bascule") == (fault.promotes is False)


@every_fault
def test_no_target_below_the_least_gap(fault: Fault) -> None:
    """No run could meet both."""
    assert (fault.min_gap_seconds or 0) <= (fault.max_gap_seconds or float("inf"))


@every_fault
def test_no_fault_may_lose_a_write(fault: Fault) -> None:
    """With synchronous replication, only the loss of the preferred site may lose writes."""
    assert fault.loses_nothing == (fault.name != "centre-prefere-perdu")


def test_manual_gives_each_fault_with_its_title() -> None:
    """The table of outages must neither lack a fault nor keep one that no longer exists."""
    told = re.findall(r"^\| `([a-z-]+)` \| (.+?) \|", section(PAGE, "Coupures"), re.M)

    assert sorted(told) == sorted((fault.name, fault.title) for fault in KNOWN)


def test_the_short_set_is_short() -> None:
    """The short set must run in ten minutes."""
    topology = factory.topology(PATRONI_TTL="20", PATRONI_LOOP_WAIT="2", PATRONI_RETRY_TIMEOUT="5")

    assert sum(fault.hold(topology) for fault in named(*SHORT)) <= SHORT_SECONDS


def test_unknown_name_is_refused() -> None:
    with pytest.raises(CitadelleError, match="Panne inconnue : postgres-tuee"):
        named("postgres-tue", "postgres-tuee")


def test_selection_is_by_name_all_or_the_short_set() -> None:
    """The operator names faults, asks for all of them, or gets the short set by default."""
    assert [f.name for f in command.select_faults(" pod-tue, postgres-tue", everything=False)] == [
        "postgres-tue",
        "pod-tue",
    ]
    assert command.select_faults("", everything=True) == FAULTS
    assert {f.name for f in command.select_faults("", everything=False)} == set(SHORT)


def test_one_choice_at_a_time() -> None:
    with pytest.raises(CitadelleError, match="pas les deux"):
        command.select_faults("pod-tue", everything=True)


@pytest.mark.parametrize(("runs", "hold"), [(0, None), (1, 0.0), (1, -3.0)])
def test_numbers_are_positive(runs: int, hold: float | None) -> None:
    """The arguments are refused before the cluster is contacted."""
    with pytest.raises(CitadelleError, match="positifs"):
        command.play(factory.CLUSTER, FAULTS, runs, hold)


def test_etcd_template_has_each_rejoin_setting_once() -> None:
    """The template has each of the two settings that a rejoin rewrites exactly once."""
    text = config("etcd/etcd.yml.j2")

    assert re.findall(r"^initial-cluster-state: .*$", text, re.M) == ["initial-cluster-state: new"]
    assert len(re.findall(r"^initial-cluster: ", text, re.M)) == 1


def test_the_silent_standby_is_given_up() -> None:
    """The partition must outlast wal_sender_timeout plus four of Patroni's loops."""
    timeout = number("patroni/patroni.yml.j2", r"wal_sender_timeout: (\d+)s")

    assert timeout + 8 < network.SILENT_SECONDS


def test_the_reload_is_seen_to_its_end() -> None:
    """The load must still be running when `hard-stop-after` cuts the old sessions."""
    limit = number("haproxy/haproxy.cfg.j2", r"hard-stop-after (\d+)s")

    assert limit < proxies.RELOAD_SECONDS


def test_clients_outlast_the_lost_quorum() -> None:
    """The quorum must be back before the clients that wait at the poolers time out."""
    patience = number("pgbouncer/pgbouncer.ini.j2", r"query_wait_timeout = (\d+)")

    assert patience / 2 > etcd.QUORUM_SECONDS


@pytest.mark.parametrize(("seconds", "expected"), [("2", (8, True, 2.5)), ("0", (28, False, None))])
def test_fault_lasts_longer_without_succession(
    seconds: str, expected: tuple[float, bool, float | None]
) -> None:
    """Failover then waits for the lease to expire, so the fault lasts longer and has no target."""
    timers = {"PATRONI_TTL": "20", "PATRONI_LOOP_WAIT": "2", "PATRONI_RETRY_TIMEOUT": "5"}
    topology = factory.topology(**timers, SUCCESSION_SECONDS=seconds)
    (fault,) = named("pod-tue")
    found = fault.held(None, topology)

    assert (fault.hold(topology), found.succeeded, found.max_gap_seconds) == expected


def test_a_full_disk_lets_existing_files_live() -> None:
    """One byte short of a WAL segment, in-place writes work but no new segment can be made."""
    assert storage.FULL_BYTES + 1 == 16 * 2**20
