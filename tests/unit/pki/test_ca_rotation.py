"""Test the three steps that rotate a trust domain's CA, and that an interrupted one resumes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count

import pytest

from citadelle import pki
from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.model.cluster import Cluster
from citadelle.pki import ca_rotation, policy, store
from citadelle.pki.ca_rotation import Stage
from tests.unit import factory
from tests.unit.fake_engines import read

PLANE = "server"


@pytest.fixture
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Cluster:
    """Return a cluster with certificates issued today."""
    found = factory.cluster(Home(tmp_path_factory.mktemp("home")))
    pki.ensure(found)
    return found


def signed_by(cluster: Cluster) -> list[int]:
    """Return, for each certificate of the plane, which of the trusted authorities signed it."""
    trusted = store.trusted(cluster.home, PLANE)
    leaves = [
        c for name, c in store.certificates(cluster.home, PLANE) if name not in ("ca", "next")
    ]
    return [
        next(n for n, one in enumerate(trusted) if policy.is_issued_by(leaf, one))
        for leaf in leaves
    ]


@contextmanager
def cut_after(monkeypatch: pytest.MonkeyPatch, writes: int) -> Iterator[None]:
    """Raise KeyboardInterrupt once this many files have been written."""
    replace, number = files.replace, count(1)

    def cut(*arguments: object) -> None:
        if next(number) > writes:
            raise KeyboardInterrupt
        replace(*arguments)  # type: ignore[arg-type]  # passed on

    with monkeypatch.context() as interrupted:
        interrupted.setattr(files, "replace", cut)
        yield


def test_consecutive_steps_trust_each_other(cluster: Cluster) -> None:
    """Nodes that are one step apart must still accept each other's certificates."""
    home, identity = cluster.home, pki.fingerprint(cluster.home)
    (first,) = store.trusted(home, PLANE)

    ca_rotation.announce(cluster, PLANE)
    assert ca_rotation.stage(home, PLANE) is Stage.ANNOUNCED
    old, new = store.trusted(home, PLANE)
    assert old == first
    assert {*signed_by(cluster)} == {0}

    ca_rotation.hand_over(cluster, PLANE)
    assert ca_rotation.stage(home, PLANE) is Stage.ISSUING
    assert store.trusted(home, PLANE) == [new, old]
    assert {*signed_by(cluster)} == {0}

    ca_rotation.retire(cluster, PLANE)
    assert ca_rotation.stage(home, PLANE) is Stage.ALONE
    assert store.trusted(home, PLANE) == [new]
    assert pki.problems(cluster, 1) == []
    assert pki.fingerprint(home) == identity


@pytest.mark.parametrize("writes", [0, 1, 2])
def test_interrupted_announcement_is_discarded(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, writes: int
) -> None:
    """Otherwise a CA that no node trusts could go on to issue certificates."""
    with cut_after(monkeypatch, writes), pytest.raises(KeyboardInterrupt):
        ca_rotation.announce(cluster, PLANE)
    ca_rotation.finish(cluster, PLANE)
    assert ca_rotation.stage(cluster.home, PLANE) is Stage.ALONE

    ca_rotation.announce(cluster, PLANE)
    assert ca_rotation.stage(cluster.home, PLANE) is Stage.ANNOUNCED
    assert len(store.trusted(cluster.home, PLANE)) == len(("old", "new"))


def test_lost_key_makes_no_new_authority(cluster: Cluster) -> None:
    """No running node would trust certificates from a new authority."""
    before = store.trusted(cluster.home, PLANE)
    (cluster.home.pki / PLANE / "ca.key").unlink()
    with pytest.raises(CitadelleError, match=r"ca\.key : absent"):
        pki.renew(cluster, [PLANE])

    assert store.trusted(cluster.home, PLANE) == before


def test_unreadable_authority_is_said(cluster: Cluster) -> None:
    """The operator gets a message instead of a traceback."""
    (cluster.home.pki / PLANE / "ca.crt").write_text("?")
    with pytest.raises(CitadelleError, match=r"ca\.crt illisible"):
        ca_rotation.stage(cluster.home, PLANE)


@pytest.mark.parametrize("name", ["next.key", "next.crt"])
def test_handover_to_an_unreadable_authority_changes_no_key(cluster: Cluster, name: str) -> None:
    """The handover succeeds once the file is put back from the vault."""
    ca_rotation.announce(cluster, PLANE)
    folder = cluster.home.pki / PLANE
    sound = (folder / name).read_bytes()
    (folder / name).write_text("?")
    before = read(folder)

    with pytest.raises(CitadelleError, match=r"next\.\* : illisibles"):
        ca_rotation.hand_over(cluster, PLANE)
    assert read(folder) == before

    (folder / name).write_bytes(sound)
    ca_rotation.hand_over(cluster, PLANE)
    assert (folder / "ca.key").read_text() != before["ca.key"]
    assert [*folder.glob("next.*")] == []
    assert pki.problems(cluster, 1) == []


@pytest.mark.parametrize("writes", range(1, 12))
@pytest.mark.lengthy
def test_handover_cut_short_is_finished(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, writes: int
) -> None:
    """Wherever the handover is interrupted, the old authority stays trusted."""
    (old,) = store.trusted(cluster.home, PLANE)
    ca_rotation.announce(cluster, PLANE)
    with cut_after(monkeypatch, writes), pytest.raises(KeyboardInterrupt):
        ca_rotation.hand_over(cluster, PLANE)
    assert old in store.trusted(cluster.home, PLANE)
    ca_rotation.finish(cluster, PLANE)
    if ca_rotation.stage(cluster.home, PLANE) is Stage.ANNOUNCED:  # the handover had not begun
        ca_rotation.hand_over(cluster, PLANE)

    assert ca_rotation.stage(cluster.home, PLANE) is Stage.ISSUING
    assert {*signed_by(cluster)} == {0}
    assert pki.problems(cluster, 1) == []
