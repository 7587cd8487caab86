"""Test the validation, the mounts and the plan of dedicated disks in machines.yml."""

from dataclasses import replace

import pytest
import yaml

from citadelle.apply.plan.actions import Kind
from citadelle.apply.plan.diff import plan
from citadelle.apply.record.change import Change
from citadelle.audit.inspection.privileges import expected_containers
from citadelle.base.errors import CitadelleError
from citadelle.deploy import compose, delivery, disk_checks
from tests.unit import factory
from tests.unit.apply._model import Model, wanted

DISKS = {
    "pg1": {"disks": {"data": "/srv/a/", "wal": "/srv/b", "logs": "/srv/c"}},
    "etcd2": {"disks": {"data": "/srv/c"}},
    "backup1": {"disks": {"repository": "/srv/d"}},
}


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        *(
            ({"pg1": {"disks": {"data": path}}}, "point de montage")
            for path in ("/", "srv", "/srv/..", "//srv", None, 3)
        ),
        ({"pg1": {"disks": "/srv"}}, "disks de pg1"),
        ({"etcd1": {"disks": {"wal": "/srv"}}}, "clé inconnue wal"),
        ({"haproxy1": {"disks": {"data": "/srv"}}}, "clé inconnue disks"),
        ({"pg1": {"disks": {"data": "/srv", "wal": "/srv/wal"}}}, "est dans /srv"),
    ],
)
def test_bad_disks_are_refused_with_their_line(changes, why):
    with pytest.raises(CitadelleError, match=rf"machines\.yml, ligne \d+ : .*{why}"):
        factory.topology(**changes)


def test_containers_mount_what_the_audit_expects(certified_cluster):
    """This includes the mounts for WAL and disk metrics; every mounted volume is declared."""
    cluster = factory.cluster(certified_cluster.home, **DISKS)
    found = yaml.safe_load(compose.file(cluster.topology, delivery.digests(cluster)))
    for row in expected_containers(cluster.topology):
        mounts = [mount.split(":") for mount in found["services"][row.name]["volumes"]]
        assert {(f"{cluster.name}_{v}", at, not ro) for v, at, *ro in mounts} == row.mounts
        assert {volume for volume, *_ in mounts} <= found["volumes"].keys()
    assert len(found["services"]["pg1-metrics"]["volumes"]) == 3 + 3


def test_nodes_move_one_by_one_and_the_primary_after_a_switchover(certified_cluster):
    """The move causes no outage, and the plan names the old and the new location."""
    cluster, model = (
        factory.cluster(certified_cluster.home, **DISKS),
        Model(wanted(certified_cluster.home)),
    )
    places = dict.fromkeys(delivery.volumes(factory.topology()), "")
    moves = tuple(disk_checks.moves(cluster, cluster.topology.machines[0], places))
    actions = plan(wanted(certified_cluster.home, **DISKS), replace(model.observe(), moves=moves))

    assert [(action.kind, action.target) for action in actions] == [
        (Kind.REPLACE, "etcd2"),
        (Kind.SWITCHOVER, "pg1"),
        (Kind.REPLACE, "pg1"),
        (Kind.REPLACE, "backup1"),
    ]
    assert not any(action.outage for action in actions)
    assert Change("wal-pg1", "avec les données", "/srv/b") in actions[2].changes
