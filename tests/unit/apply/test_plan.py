"""Test the plan for each kind of change, and its invariants between any two configurations."""

import json
import random
import shutil
from dataclasses import replace

import pytest

from citadelle import pki
from citadelle.apply.plan import desired, rollout
from citadelle.apply.plan.actions import Kind
from citadelle.apply.plan.diff import plan
from citadelle.apply.plan.rollout import Scope
from citadelle.apply.record.change import Change
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.deploy.delivery import Delivered
from citadelle.model.finding import Code, Finding
from citadelle.model.topology.inventory import kind_of
from tests.unit import factory
from tests.unit.apply._model import Model, wanted

CHOICES = {
    "PG_SETTINGS": [
        "",
        "work_mem=9MB",
        "wal_buffers=6MB",
        "max_locks_per_transaction=2048; work_mem=8MB",
        "max_prepared_transactions=10; wal_level=logical",
    ],
    "PG_MAX_CONNECTIONS": ["200", "150", "250"],
    "PG_SHARED_BUFFERS_MB": ["128", "256"],
    "PATRONI_TTL": ["30", "40"],
    "POOLING": ["souple", "strict"],
    "PGBOUNCER_MAX_CLIENTS": ["1000", "900"],
    "LOG_DAYS": ["365", "30"],
    "SUCCESSION_SECONDS": ["2", "4"],
    "PG_PORT": ["5432"] * 7 + ["5433"],
}


def steps(actions):
    """Return the actions other than deliveries, as text."""
    return [f"{a.kind} {a.target}" for a in actions if a.kind is not Kind.DELIVER]


def planned(certified_cluster, **variables):
    """Return the plan from the usual cluster to one with these variables."""
    return plan(
        wanted(certified_cluster.home, **variables), Model(wanted(certified_cluster.home)).observe()
    )


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        ({}, []),
        ({"POOLING": "Souple", "PG_MEMORY_MB": "3G"}, []),
        ({"PG_SETTINGS": "work_mem=9MB"}, ["reload pg1", "reload pg2", "reload pg3"]),
        ({"PATRONI_TTL": "40"}, ["configure cluster"]),
        ({"PGBOUNCER_MAX_CLIENTS": "900"}, None),
        ({"EXTRA_DATABASES": "dossiers"}, None),
        ({"LOG_DAYS": "30"}, ["replace pg3", "replace pg2", "replace pg1"]),
        (
            {"PG_SETTINGS": "wal_buffers=6MB"},
            [*(f"reload pg{n}" for n in "123"), "restart pg3", "restart pg2", "switchover pg1"],
        ),
        (
            {"PG_SETTINGS": "max_locks_per_transaction=2048"},
            ["configure cluster", "restart pg3", "restart pg2", "switchover pg1"],
        ),
        ({"PG_PORT": "5433"}, ["replace_all cluster"]),
    ],
    ids=str,
)
@pytest.mark.lengthy
def test_each_change_gets_the_least_disruptive_plan(certified_cluster, variables, expected):
    """Each change gets the least disruptive plan; None means that it only reloads."""
    found = [
        step for step in steps(planned(certified_cluster, **variables)) if "backup1" not in step
    ]

    if expected is None:
        assert {step.split()[0] for step in found} == {"reload"}
    else:
        assert found == expected


def test_plan_shows_old_and_new_values(certified_cluster):
    """The plan shows the value in force and the new one."""
    reload = next(
        a for a in planned(certified_cluster, PG_SETTINGS="work_mem=9MB") if a.kind is Kind.RELOAD
    )

    assert reload.changes == (Change("work_mem", "4MB", "9MB"),)
    assert not reload.outage


def test_lowered_on_the_primary_first(certified_cluster):
    """A switchover would only promote a standby that has the old value."""
    found = steps(planned(certified_cluster, PG_MAX_CONNECTIONS="150"))

    assert found.index("restart_primary pg1") < found.index("replace pg3")


@pytest.mark.parametrize(
    ("start", "expected"),
    [
        ((), ["replace_all cluster"]),
        (("/usr/local/bin/capture",), ["replace_all cluster"]),
        (("/usr/bin/tini", "--", "/usr/local/bin/capture"), []),
    ],
    ids=["1.0.0", "1.5.0", "1.6.0"],
)
def test_release_before_1_6_0_is_upgraded_with_an_outage(certified_cluster, start, expected):
    """One container shows it, even if a later release has recorded its own version since."""
    goal = wanted(certified_cluster.home)
    seen = Model(goal).observe()
    gateway = engine.Container("pg3-gw", lasting=True, entrypoint=(*start, "/usr/sbin/haproxy"))
    seen = replace(seen, health=replace(seen.health, inspected={"pg3-gw": gateway}))

    actions = plan(goal, seen)

    assert steps(actions) == expected
    assert all(one.outage and "antérieure à 1.6.0" in str(one.changes[0]) for one in actions)


def test_internal_password_is_an_outage_and_stays_secret(certified_cluster):
    """The plan shows neither the password nor its digest."""
    goal = wanted(certified_cluster.home, REPLICATOR_PASSWORD="un.autre.secret.0123456789")
    (action,) = plan(goal, Model(wanted(certified_cluster.home)).observe())
    text = json.dumps(action.as_json())

    assert action.outage
    assert "un.autre" not in text
    assert goal.environment["INTERNAL_SECRETS"] not in text


def test_certificates_restart_nothing(certified_cluster, tmp_path):
    """Monitoring is reloaded last, with the new expiry dates."""
    shutil.copytree(certified_cluster.home.path, tmp_path, dirs_exist_ok=True)
    cluster = factory.cluster(Home(tmp_path), CERT_DAYS="100")
    model = Model(desired.of(cluster))
    pki.renew(cluster)
    actions = plan(desired.of(cluster), model.observe())

    assert {action.kind for action in actions} == {Kind.DELIVER, Kind.RELOAD}
    assert (actions[-1].target, "certificats.yml" in actions[-1].files) == ("watch1", True)


@pytest.mark.parametrize(("ctime", "expected"), [(0, ["replace haproxy2"]), (10**6, [])])
def test_file_edited_in_place(certified_cluster, ctime, expected):
    """The file is delivered again, and a container that started with the edit is replaced."""
    goal = wanted(certified_cluster.home)
    model = Model(goal)
    model.files["haproxy2"]["haproxy.cfg"] = Delivered("autre", ctime)
    actions = plan(goal, model.observe())

    assert (actions[0].kind, actions[0].files) == (Kind.DELIVER, ("haproxy.cfg",))
    assert steps(actions) == expected


def test_forced_restart_takes_leaders_after_followers(certified_cluster):
    """The order is etcd's followers, its leader, the remote replica, the other, the primary."""
    goal = wanted(certified_cluster.home)
    found = steps(plan(goal, Model(goal).observe(), Scope(force=True)))

    assert found[:7] == [
        *(f"restart {node}" for node in ("etcd2", "etcd3", "etcd1", "pg3", "pg2")),
        *("switchover pg1", "restart pg1"),
    ]
    assert steps(plan(goal, Model(goal).observe(), Scope(True, "pg3"))) == ["restart pg3"]


def test_interrupted_replacement_goes_on(certified_cluster):
    """The plan resumes although compose.env already has the new values."""
    goal = wanted(certified_cluster.home)

    assert steps(plan(goal, replace(Model(goal).observe(), interrupted=True))) == [
        "replace_all cluster"
    ]


def test_new_application_password_is_no_outage(certified_cluster):
    """Poolers refuse it until PostgreSQL has it, which must not block a rolling update."""
    goal = wanted(certified_cluster.home)
    seen = Model(goal).observe()
    refusals = [
        Finding(Code.POOLER_REFUSES_LOGIN, "refus", pooler) for pooler in goal.topology.pgbouncer
    ]
    old = {
        name: replace(one, image="citadelle/pod:ancien") for name, one in seen.containers.items()
    }
    seen = replace(seen, health=replace(seen.health, refusals=refusals), containers=old)
    kinds = {action.kind for action in plan(goal, replace(seen, accounts=("mot de passe",)))}

    assert kinds == {Kind.SQL, Kind.REPLACE, Kind.SWITCHOVER}


@pytest.mark.parametrize("seed", range(40))
@pytest.mark.lengthy
def test_any_change_converges_safely(certified_cluster, seed):
    """A plan stops one node at a time or announces an outage, and converges if interrupted."""
    draw = random.Random(seed)  # noqa: S311  # a test's choices
    descriptions = random.Random(seed % 5)  # noqa: S311  # few: each is rendered once
    pair = [{name: descriptions.choice(values) for name, values in CHOICES.items()} for _ in "ab"]
    draw.shuffle(pair)
    first, goal = (wanted(certified_cluster.home, **variables) for variables in pair)
    model = Model(first, draw.choice(["pg1", "pg2"]))

    for cut in (True, True, False):
        actions = plan(goal, model.observe())
        for action in actions[: draw.randint(0, len(actions))] if cut else actions:
            stopped = {name.partition("-")[0] for name in action.containers}
            assert action.outage is (action.kind is Kind.REPLACE_ALL)
            assert len(stopped) <= 1
            assert all(
                len(goal.topology.of(kind_of(n))) > 1 or n[:-1] in ("backup", "watch")
                for n in stopped
            )
            model.do(action, goal)

    assert plan(goal, model.observe()) == []
    assert rollout.outdated(goal, model.observe()) == {}
    assert all(values == model.values["pg1"] for values in model.values.values())
    assert model.values["pg1"]["max_connections"] == pair[1]["PG_MAX_CONNECTIONS"]
