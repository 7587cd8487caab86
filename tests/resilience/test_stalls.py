"""Test two stalls that the fault catalogue lacks: a frozen file system, a frozen walsender."""

import os
import subprocess
from contextlib import contextmanager

import pytest

from citadelle.clients import engine
from citadelle.lab.faults import containers, processes, proofs, run
from citadelle.lab.faults.fault import REBUILD_SECONDS, Check, Fault
from citadelle.lab.report import chaos_report
from tests.resilience._scene import Scene

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]


def host(*argv):
    """Run a command on this machine."""
    subprocess.run(argv, check=True)


def play(scene, name, inject, restore, proof, **expected):
    """Play a fault under the ledger's writes, and assert that the cluster survives it."""
    fault = Fault(
        name, name, name, inject, restore, "", 30, REBUILD_SECONDS, proof=proof, **expected
    )
    outcome = run.once(fault, scene, run.instruments(scene.cluster))
    chaos_report.show([outcome])
    assert outcome.failures() == []


def frozen(place):
    """Return the proof that a file system is frozen: the kernel refuses to freeze it again."""

    def missing():
        if subprocess.run(["fsfreeze", "-f", place], check=False).returncode:
            return None
        host("fsfreeze", "-u", place)
        return f"{place} n'est pas figé"

    return lambda _: [Check(missing, during=True)]


@contextmanager
def on_a_loop_device(scene, node, folder):
    """Move a node's data to a file system of its own, and back; yield where it is mounted."""
    volume = engine.api.inspect("volume", f"{scene.cluster.name}_data-{node}")[0]["Mountpoint"]
    disk, place = folder / "disk", folder / "mounted"
    place.mkdir()
    containers.stop(scene, node)
    host("mkfs.ext4", "-q", "-d", volume, disk, "16G")
    host("mount", "-o", "loop", disk, place)
    host("mount", "--bind", place, volume)
    try:
        containers.revive(scene)
        yield place
    finally:
        containers.stop(scene, node)
        host("umount", volume)
        host("find", f"{volume}/pgdata", "-mindepth", "1", "-delete")
        host("cp", "-a", place / "pgdata", volume)
        host("umount", place)
        disk.unlink()


@pytest.mark.skipif(os.geteuid() != 0, reason="mount et fsfreeze demandent root")
def test_frozen_disk(scene, tmp_path):
    """A frozen standby causes no failover. A frozen primary is replaced, and an alert fires."""
    with on_a_loop_device(scene, scene.standby, tmp_path) as place:
        freeze = (lambda _: host("fsfreeze", "-f", place), lambda _: host("fsfreeze", "-u", place))
        proof = frozen(place)
        play(Scene(scene.cluster), "disque du réplica", *freeze, proof, promotes=False)
        scene.task("switchover")
        play(
            Scene(scene.cluster),
            "disque du primaire",
            *freeze,
            proof,
            promotes=True,
            succeeded=True,
        )
        scene.wait_alert("PrimaireBloque")


def test_frozen_walsender(scene):
    """No PostgreSQL timeout ends the wait of the commits, so a failover must."""
    senders = scene.container(scene.primary), "^postgres: .* walsender"

    def freeze(_):
        processes.each(*senders, "kill", "-STOP")
        scene.wait_promoted(scene.standby)

    def thaw(_):
        processes.each(*senders, "kill", "-CONT", needed=False)

    play(scene, "walsender", freeze, thaw, proofs.leader_changed, promotes=True, succeeded=True)
