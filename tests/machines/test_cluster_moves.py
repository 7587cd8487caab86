"""Move the repository and the monitoring between servers; each test continues from the last."""

import json
from datetime import UTC, datetime

import psycopg
import pytest

from citadelle.backup import backups
from citadelle.base.waiting import wait_until
from citadelle.clients import connect, pgbackrest
from citadelle.clients.oneoff import disk_volumes
from citadelle.clients.prometheus import Prometheus
from citadelle.clients.ssh import tunnel
from citadelle.deploy import placement
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.run import running
from citadelle.recovery.restore import side_copy
from tests import operator
from tests.machines._cluster import BACK_SECONDS, invoke, problems
from tests.machines._layout import Layout

pytestmark = pytest.mark.slow

NODES = ("backup1", "watch1")


@pytest.fixture(scope="module")
def layout(lab, cluster):
    found = Layout(lab, cluster.home)
    found.first, found.second = found.server_of("backup1"), found.spare()
    before = cluster.home.machines.read_text()
    found.declare(found.second, "remote")
    with connect.connection(found.cluster, "rw") as link:
        link.execute("DROP TABLE IF EXISTS public.periodes")
        link.execute("CREATE TABLE public.periodes (nom text)")
    yield found
    cluster.home.machines.write_text(before)


def _json(cluster, *task):
    return json.loads(operator.invoke(cluster.home, *task, "--json").stdout)


def _labels(cluster):
    return [row["label"] for row in pgbackrest.state(cluster.topology)["backups"]]


def _write(cluster, name):
    """Write a row, and return a moment that follows it and precedes the next one."""
    with connect.connection(cluster, "rw") as link:
        link.execute("INSERT INTO public.periodes VALUES (%s)", [name])
    moment = datetime.now(UTC).isoformat()
    with connect.connection(cluster, "rw") as link:
        link.execute("INSERT INTO public.periodes VALUES (%s)", [f"après {name}"])
    return moment


def _restored(cluster, moment, *options):
    """Return the rows of a copy restored at a moment."""
    invoke(cluster, "restore", "--aside", "--to", moment, *options)
    try:
        machine = cluster.topology.machine("backup1")
        place = {"host": "127.0.0.1"} | tunnel.libpq(machine, "127.0.0.1", side_copy.port(cluster))
        with psycopg.connect(**connect.parameters(cluster, "rw") | place) as link:
            return {name for (name,) in link.execute("TABLE public.periodes")}
    finally:
        invoke(cluster, "restore.drop", "--yes")


def _assert_only_on(layout, server):
    cluster = layout.cluster
    for machine in cluster.topology.machines:
        there = [placement.containers_on(cluster, machine, node) for node in NODES]
        assert [bool(names) for names in there] == [machine.name == server] * len(NODES)
    assert problems(cluster) is None
    assert _json(cluster, "plan")["actions"] == []


def _kept(cluster, server):
    (machine,) = [one for one in cluster.topology.machines if one.name == server]
    volumes = disk_volumes.store(cluster, machine).locations()
    return {name.split("-", 3)[3] for name in volumes if name.startswith(disk_volumes.FORMER)}


def test_nodes_take_their_history_to_a_live_server(layout):
    """The restore replays the WAL of before, during and after the move."""
    before, labels = datetime.now(UTC).timestamp(), _labels(layout.cluster)
    _write(layout.cluster, "avant")
    with running(layout.cluster, LoadPlan(threads=2, path="pooled", pause_seconds=0.05)) as load:
        cluster = layout.give(layout.second, *NODES)
        invoke(cluster, "certs")
        assert f"de {layout.first} à {layout.second} avec ses données" in invoke(cluster, "plan")
        invoke(cluster, "up")
    moment = _write(cluster, "déplacé")

    assert load.result.verdict.clean, load.result.problems()
    _assert_only_on(layout, layout.second)
    assert (_labels(cluster), pgbackrest.state(cluster.topology)["gaps"]) == (labels, [])
    assert _restored(cluster, moment) == {"avant", "après avant", "déplacé"}
    assert Prometheus(cluster).query(f"up @ {before}")
    assert {"archive-backup1", "backup-backup1", "data-watch1"} <= _kept(cluster, layout.first)
    assert _json(cluster, "backup.list")["former_repositories"] == []


def test_nodes_leave_an_absent_server_and_go_back_when_it_returns(lab, layout):
    """When it returns, both servers run them: release 1.5.0 then refused every `up`."""
    first_period = _write(layout.cluster, "première période")
    backups.flush(layout.cluster)
    first_labels = _labels(layout.cluster)
    lab.hosts[layout.second].cut_power()
    try:
        cluster = layout.give(layout.first, *NODES)
        invoke(cluster, "certs")
        said = " ".join(invoke(cluster, "plan").split())
        invoke(cluster, "up", "--yes")
        second_period, second_labels = _write(cluster, "seconde période"), _labels(cluster)
        backups.flush(cluster)
    finally:
        lab.hosts[layout.second].boot()
    assert f"les archives restent sur {layout.second}" in said

    wait_until(lambda: problems(cluster), "Serveur de retour", BACK_SECONDS)
    moves = [one for one in _json(cluster, "plan")["actions"] if one["kind"] == "move"]
    assert [f"il sert sur {layout.first}" in move["reason"] for move in moves] == [True, True]
    cluster = layout.give(layout.second, *NODES)
    invoke(cluster, "certs", "up")

    _assert_only_on(layout, layout.second)
    assert (_labels(cluster), pgbackrest.state(cluster.topology)["gaps"]) == (second_labels, [])
    (former,) = _json(cluster, "backup.list")["former_repositories"]
    assert (former["machine"], former["backups"]) == (layout.second, first_labels)
    assert f"restore --from {former['name']}" in invoke(cluster, "backup.list")
    rows = _restored(cluster, first_period, "--from", former["name"])
    assert ("première période" in rows, "après première période" in rows) == (True, False)
    assert "seconde période" in _restored(cluster, second_period)


def test_old_files_stay_until_they_are_forgotten(layout):
    cluster = layout.give(layout.first, *NODES)
    invoke(cluster, "certs", "up")
    labels = _labels(cluster)
    assert _kept(cluster, layout.second)

    assert "que le dépôt en service n'a pas" in " ".join(
        invoke(cluster, "disks.forget", "--yes").split()
    )

    assert _kept(cluster, layout.first) == _kept(cluster, layout.second) == set()
    _assert_only_on(layout, layout.first)
    assert _labels(cluster) == labels
    invoke(cluster, "backup.verify")
