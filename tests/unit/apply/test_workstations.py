"""Test that an operator whose files are older than the cluster's configuration is refused."""

from __future__ import annotations

from contextlib import nullcontext

import pytest

from citadelle.apply.record import applied, conflicts
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import engine, etcd_users
from citadelle.clients.patroni import Patroni
from citadelle.deploy import containers
from citadelle.deploy.images import availability, image_build, shipping
from citadelle.model.cluster import Cluster


@pytest.mark.parametrize(
    ("refuses", "major", "said"),
    [(False, "17", ""), (True, "17", "ETCD_ROOT_PASSWORD"), (False, "18", "PostgreSQL 18 sert")],
)
def test_cluster_that_another_operator_changed(
    certified_cluster: Cluster,
    monkeypatch: pytest.MonkeyPatch,
    refuses: bool,
    major: str,
    said: str,
) -> None:
    """The refusal comes before anything is delivered from the outdated .env."""
    container = engine.Container("pg1-net", status="running")
    monkeypatch.setattr(containers, "observe", lambda *_: ({"pg1-net": container}, {}))
    monkeypatch.setattr(etcd_users, "refuses_root", lambda *_: refuses)
    monkeypatch.setattr(applied, "read", lambda _: None)
    monkeypatch.setattr(Patroni, "major", lambda *_: major)

    with pytest.raises(CitadelleError, match=said) if said else nullcontext():
        conflicts.refuse_older(certified_cluster)


def test_images_that_run_are_not_made_anew(
    certified_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Images that another workstation built are fetched, except those of earlier versions."""
    made, old = (f"citadelle/{stage}:{tag}" for stage, tag in (("pod", "a"), ("pod", "old")))
    container = engine.Container("pg1-net", image=made)
    monkeypatch.setattr(containers, "observe", lambda *_: ({"pg1-net": container}, {}))
    monkeypatch.setattr(availability, "known", lambda *_: {old})
    monkeypatch.setattr(image_build, "owned", lambda *_: [made, old, "citadelle/tools:a"])
    monkeypatch.setattr(shipping, "contents", lambda *_: {})
    taken: list[object] = []
    monkeypatch.setattr(shipping, "fetch", lambda names, *_: taken.extend(names))
    image_build.fetch_running(certified_cluster, Steps())

    assert taken == [made, "citadelle/tools:a"]
