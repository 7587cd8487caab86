"""Test what an update reports, what it changes and what it leaves alone."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime

import pytest

from citadelle.apply import executor
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.procedures import update
from citadelle.apply.procedures.update import AvailableUpdates
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import engine
from citadelle.deploy import containers, images
from citadelle.deploy.images import freshness, image_build, naming, packages
from citadelle.deploy.images.indexes import Index
from citadelle.deploy.images.packages import Offer, Package, Update
from citadelle.model.cluster import Cluster
from tests.unit import factory

TOPOLOGY = factory.topology()
OLD, NEW = "abc-20261101-0800", "abc-20261201-0800"
CURL = Package("deb", "curl", "8.14.1-2+deb13u6", "amd64", "curl")
FIX = Update("curl", CURL.version, "8.14.1-2+deb13u7", security=True)
PATRONI = Package("pypi", "patroni", "4.1.4")
# This is a running container, with only the fields that these tests need.
RUNNING = {"etcd1": engine.Container("etcd1", image=f"citadelle/etcd:{OLD}", image_id="sha256:old")}


def names(tag: str, repository: str = "citadelle") -> dict[str, str]:
    """Return the images of a tag, by stage."""
    return {stage: f"{repository}/{stage}:{tag}" for stage in images.STAGES}


class Scene:
    """A fake engine and Debian mirror, with the images, their packages and the updates."""

    def __init__(self) -> None:
        self.running = RUNNING
        self.ready = names(OLD)
        self.held = {OLD: [CURL], NEW: [Package("deb", "curl", FIX.available, "amd64", "curl")]}
        self.newer: set[Update] | None = set()
        self.indexes: tuple[Index, ...] = ()
        self.events: list[str] = []

    def installed_in(self, asked: Iterable[str]) -> dict[str, list[Package]]:
        """Return what images hold, by their tag."""
        return {name: self.held[name.rpartition(":")[2]] for name in asked}

    def ask(self, _judge: str, _held: object) -> Offer:
        """Answer for Debian, if it can be reached."""
        if self.newer is None:
            raise CitadelleError("Les dépôts Debian n'ont pas répondu")
        return Offer(frozenset(self.newer), self.indexes)

    def tidy(self, _cluster: Cluster) -> list[str]:
        """Record the removal of unused images."""
        self.events.append("ménage")
        return []


@pytest.fixture
def scene(monkeypatch: pytest.MonkeyPatch) -> Scene:
    """Return a cluster that is up to date, and which each test changes."""
    found = Scene()
    monkeypatch.setattr(containers, "inspected", lambda _: found.running)
    monkeypatch.setattr(images, "ready", lambda _: found.ready)
    monkeypatch.setattr(packages, "installed_in", found.installed_in)
    monkeypatch.setattr(packages, "find_updates", found.ask)
    monkeypatch.setattr(freshness, "confirm_up_to_date", lambda *_: found.events.append("à jour"))
    monkeypatch.setattr(executor, "prepare", lambda _: None)
    monkeypatch.setattr(executor, "require_rolling", lambda *_, **_k: found.events.append("sain"))
    monkeypatch.setattr(OperationContext, "check_unlogged", lambda _: None)
    monkeypatch.setattr(image_build, "renew", lambda *_: found.events.append("images"))
    monkeypatch.setattr(executor, "run", lambda *_, **__: found.events.append("machines"))
    monkeypatch.setattr(update, "remove_old", found.tidy)
    monkeypatch.setattr(image_build, "fetch_running", lambda *_: None)
    return found


def update_events(scene: Scene, cluster: Cluster) -> list[str]:
    """Run an update and return its events."""
    news = update.find_updates(cluster, Steps())
    if news:
        update.run(OperationContext(cluster), news)
    return scene.events


def test_nothing_newer_changes_nothing(scene: Scene, certified_cluster: Cluster) -> None:
    """The successful check is recorded for `status` and the audit."""
    assert not update.find_updates(certified_cluster, Steps())
    assert update_events(scene, certified_cluster) == ["à jour", "à jour"]


@pytest.mark.parametrize("expired", [False, True])
def test_expired_index_is_never_up_to_date(scene, certified_cluster, capsys, expired):
    """The index's date is shown, and an update from an expired index is still possible."""
    written, end = datetime(2026, 10, 30, tzinfo=UTC), datetime(2026, 11, 6, tzinfo=UTC)
    scene.indexes = (Index("forky", written, end, expired),)
    update.show(update.find_updates(certified_cluster, Steps()))
    said = " ".join(capsys.readouterr().out.split())

    assert "Index forky du 30/10/2026" in said
    assert ("Images à jour" in said, "expiré depuis le 06/11" in said) == (not expired, expired)
    scene.newer, scene.events = {FIX}, []
    assert update_events(scene, certified_cluster) == ["sain", "images", "machines", "ménage"]


def test_correction_reaches_every_machine(scene: Scene, certified_cluster: Cluster) -> None:
    """The fix is reported, then built into the images, then rolled out."""
    scene.newer = {FIX}

    assert update.find_updates(certified_cluster, Steps()).changes == {FIX: sorted(images.STAGES)}
    assert update_events(scene, certified_cluster) == ["sain", "images", "machines", "ménage"]


def test_bundle_is_taken_without_debian(scene: Scene, certified_cluster: Cluster) -> None:
    """Without a mirror, changes come from the images' package lists, with no security flag."""
    scene.ready, scene.newer = names(NEW, "citadelle-airgap"), None
    news = update.find_updates(certified_cluster, Steps())

    assert news == AvailableUpdates(
        {Update("curl", FIX.installed, FIX.available, None): ["etcd"]}, False, True
    )
    assert update_events(scene, certified_cluster) == ["sain", "machines", "ménage"]


@pytest.mark.parametrize("answers", [True, False])
def test_ready_images_that_were_not_compared_draw_a_warning(
    scene, certified_cluster, capsys, answers
):
    """The list of changes would otherwise seem to hold every known fix."""
    scene.ready = names(NEW)
    scene.newer = set() if answers else None
    update.find_updates(certified_cluster, Steps())

    assert ("n'ont pas pu leur être comparées" in capsys.readouterr().out) is not answers


def test_unreachable_mirror_is_an_error(scene: Scene, certified_cluster: Cluster) -> None:
    """Without a mirror or a bundle, the images cannot be declared up to date."""
    scene.newer = None
    with pytest.raises(CitadelleError, match="pas répondu"):
        update.find_updates(certified_cluster, Steps())
    assert scene.events == []


def test_interrupted_roll_goes_on(scene: Scene, certified_cluster: Cluster) -> None:
    """The images are already built, so they are only rolled out."""
    scene.ready = names(NEW)

    assert update_events(scene, certified_cluster) == ["sain", "machines", "ménage"]


def test_changed_sources_are_built(scene: Scene, certified_cluster: Cluster) -> None:
    """`git pull` has changed docker/: there is no image for these files yet."""
    scene.ready = {}

    assert update_events(scene, certified_cluster) == ["sain", "images", "machines", "ménage"]


def test_changed_lock_is_told(scene: Scene, certified_cluster: Cluster) -> None:
    """Patroni does not come from Debian."""
    scene.ready, scene.held = {}, {OLD: [PATRONI]}
    (row,) = update.find_updates(certified_cluster, Steps()).changes

    assert (row.name, row.installed, row.security) == ("patroni", PATRONI.version, None)
    assert f"\npatroni=={row.available} " in images.LOCK.read_text()


def test_stopped_cluster_stays_so(scene: Scene, certified_cluster: Cluster) -> None:
    """The images are only built, for the next `up`."""
    scene.running, scene.newer = {}, {FIX}

    assert update_events(scene, certified_cluster) == ["images"]


def test_sick_cluster_is_not_touched(
    scene: Scene, certified_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Health is checked before minutes are spent on building images."""

    def refuse(_: Cluster, **_k: bool) -> None:
        raise CitadelleError("Cluster pas sain")

    scene.newer = {FIX}
    monkeypatch.setattr(executor, "require_rolling", refuse)
    with pytest.raises(CitadelleError, match="pas sain"):
        update_events(scene, certified_cluster)
    assert scene.events == []


def test_only_unused_images_of_this_cluster_go(
    certified_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Current and running images stay; an old image is removed with its copy from a bundle."""
    asked: list[tuple[str, ...]] = []
    user = engine.Container("pg1", image="citadelle/pg:vieux")
    own = ["<none>:<none>", "citadelle/pg:vieux", "citadelle/etcd:vieux", "citadelle/pg:courant"]
    monkeypatch.setattr(naming, "tag", lambda *_, **__: "courant")
    monkeypatch.setattr(
        images, "earlier_bundle_images", lambda old: [f"bundle de {one}" for one in old]
    )
    rows = [{"Id": name, "RepoTags": [name], "Created": 0} for name in own]
    monkeypatch.setattr(engine.api, "list_objects", lambda *_, **__: rows)
    monkeypatch.setattr(engine.containers, "everything", lambda _: [user])
    monkeypatch.setattr(engine.cli, "docker", lambda *argv: asked.append(argv))
    removed = update.remove_old(certified_cluster)

    assert removed == ["citadelle/etcd:vieux", "bundle de citadelle/etcd:vieux"]
    assert [argv[2:] for argv in asked if argv[:2] == ("image", "rm")] == [tuple(removed)]


@pytest.mark.parametrize(("kept", "gone"), [("aaa", "pareil"), ("bbb", "pareil vieux")])
def test_image_of_the_keeper_stays(
    certified_cluster: Cluster, monkeypatch: pytest.MonkeyPatch, kept: str, gone: str
) -> None:
    """The engine would refuse to remove it; an extra tag of the current image can be removed."""
    tags = {"courant": "bbb", "pareil": "bbb", "vieux": "aaa"}
    pods = {f"citadelle/pod:{tag}": identifier for tag, identifier in tags.items()}
    keeper = engine.Container("garde", image=kept, image_id=kept)
    monkeypatch.setattr(engine.containers, "everything", lambda _: [keeper])
    monkeypatch.setattr(engine.images, "identifiers", lambda *_: pods)
    monkeypatch.setattr(naming, "tag", lambda *_, **__: "courant")
    monkeypatch.setattr(images, "earlier_bundle_images", lambda _: [])
    monkeypatch.setattr(engine, "names", lambda *_, **__: [*pods])
    monkeypatch.setattr(engine.cli, "docker", lambda *_: "")

    assert [*map(images.tag_of, update.remove_old(certified_cluster))] == gone.split()
