"""Test that an older Citadelle does not change a cluster that a newer one has applied."""

import base64
import json
from types import SimpleNamespace

import pytest

from citadelle import pki
from citadelle.apply.record import applied, applied_inputs, conflicts, recording
from citadelle.base import release
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import HOME_VARIABLE, Home
from citadelle.commands.shared import cluster_lock
from citadelle.model import env
from citadelle.model.cluster import Cluster

REFUSAL = r"Citadelle 1\.10\.0 .* 1\.9\.0 .*git pull"


class Site:
    """A running cluster, its etcd in memory, and the version of the tool."""

    def __init__(self, cluster):
        self.cluster, self.tool, self.kvs, self.volumes = cluster, "1.10.0", [], ["data"]
        self.containers = dict.fromkeys(cluster.etcd, SimpleNamespace(status="running"))

    def call(self, path, body):
        """Answer as etcd."""
        if path == "/kv/put":
            self.kvs = [body]
        return {"kvs": self.kvs}


@pytest.fixture
def site(tmp_path, monkeypatch):
    """Return a site that 1.10.0 has applied, and whose tool is now 1.9.0."""
    env.create(home := Home(tmp_path))
    env.create_inventory(home)
    found = Site(Cluster.load(home))
    pki.ensure(found.cluster)
    monkeypatch.setenv(HOME_VARIABLE, str(tmp_path))
    monkeypatch.setattr(applied.etcd, "as_root", lambda *_: found)
    monkeypatch.setattr(conflicts.containers, "observe", lambda _: (found.containers, {}))
    monkeypatch.setattr(conflicts, "owned", lambda *_: found.volumes)
    monkeypatch.setattr(release, "current", lambda: release.Release(found.tool, None))
    recording.record(found.cluster)
    found.tool = "1.9.0"
    return found


def takes_lock(task):
    """Return True if the command can take the cluster lock."""
    with cluster_lock(task):
        return True


def test_older_tool_may_only_take_a_backup(site):
    """An older tool may take a backup but change nothing, even with --force."""
    site.cluster.home.applied_version.unlink()

    assert takes_lock("backup")
    with pytest.raises(CitadelleError, match=REFUSAL):
        takes_lock("restore")
    with conflicts.overwriting(site.cluster.home), pytest.raises(CitadelleError, match=REFUSAL):
        recording.record(site.cluster)


def test_older_tool_is_refused_on_a_stopped_cluster(site):
    """The refusal also applies to a stopped cluster, until its volumes are removed."""
    site.containers = {}
    with pytest.raises(CitadelleError, match=REFUSAL):
        takes_lock("up")

    site.volumes = []
    assert takes_lock("up")


def test_record_without_a_version_is_read(site):
    """A record without a version is read, and gets one at the next complete apply."""
    known = vars(applied.read(site.cluster))
    old = {key: known[key] for key in ("inputs", "history", "reloaded", "environment")}
    site.kvs = [{"value": base64.b64encode(json.dumps(old).encode())}]

    assert takes_lock("up")
    recording.record(site.cluster, applied_inputs.CERTIFICATES)
    assert applied.read(site.cluster) == applied.Record(**old)
    recording.record(site.cluster)
    assert applied.read(site.cluster) == applied.Record(**old, version="1.9.0")
    assert takes_lock("up")
