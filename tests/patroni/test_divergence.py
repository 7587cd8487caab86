"""Test which stopped nodes are found to have commits that the latest timeline lacks.

With CITADELLE_PG_IMAGE, these tests need no cluster.
"""

import os
import secrets

import pytest

from citadelle.apply.nodes import divergence
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import UNLISTED, Confined, Tmpfs, Volume
from citadelle.deploy import images
from citadelle.shared.data_paths import DATA, PGDATA

pytestmark = pytest.mark.lengthy

NODES = ("former", "ahead", "behind", "promoted", "follower")
# "promoted" is promoted without the last commit of "former", which "ahead" has received.
HISTORY = f"""
export PGHOST=/tmp PGDATABASE=postgres
data() {{ echo /nodes/$1/{PGDATA.removeprefix(DATA)}; }}
start() {{ pg_ctl start -s -p "$(command -v postgres.distrib)" -D "$(data $1)" -l /tmp/$1.log \\
  -o "-p $2 -k /tmp -c listen_addresses= -c fsync=off -c wal_keep_size=256MB"; }}
stop() {{ pg_ctl stop -s -D "$(data $1)" -m "$2"; }}
clone() {{ pg_basebackup -R -N -c fast -p $2 -D "$(data $1)"; }}
await() {{ until [ "$(psql -Atp $1 -c 'SELECT count(*) FROM t')" = $2 ]; do sleep 0.2; done; }}
initdb --no-sync --auth=trust "$(data former)"; start former 1
psql -p 1 -c 'CREATE TABLE t ()'
clone behind 1
psql -p 1 -c 'INSERT INTO t DEFAULT VALUES'
clone promoted 1; start promoted 2; clone ahead 1; start ahead 3; await 2 1; stop promoted fast
psql -p 1 -c 'INSERT INTO t DEFAULT VALUES'
await 3 2; stop ahead fast; stop former immediate
start promoted 2; pg_ctl promote -D "$(data promoted)"
psql -p 2 -c 'INSERT INTO t DEFAULT VALUES'
clone follower 2; stop promoted immediate
"""  # noqa: S608


@pytest.fixture(scope="module")
def readers(request):
    """A container on the files of each node, after a forced promotion."""
    image = os.environ.get("CITADELLE_PG_IMAGE")
    image = image or images.name(request.getfixturevalue("cluster").topology, "pg")
    volumes = {node: f"citadelle-divergence-{secrets.token_hex(4)}" for node in NODES}

    def container(*mounts):
        return Confined(image, user="postgres", mounts=[*mounts, Tmpfs()], labels=UNLISTED)

    try:
        for name in volumes.values():
            container(Volume(name, DATA)).run("true")  # the volume takes the image's owner
        writer = container(*(Volume(name, f"/nodes/{node}") for node, name in volumes.items()))
        writer.run("sh", "-euc", HISTORY, seconds=600)
        yield {n: container(Volume(name, DATA, read_only=True)) for n, name in volumes.items()}
    finally:
        engine.cli.docker("volume", "rm", "--force", *volumes.values())


def test_only_nodes_with_commits_after_the_fork_have_diverged(readers):
    assert divergence.diverged(readers, set) == ["former", "ahead"]


def test_history_is_also_read_from_a_standby(readers):
    some = {node: readers[node] for node in ("former", "behind", "follower")}

    assert divergence.diverged(some, set) == ["former"]


def test_promotion_without_the_lock_puts_no_other_node_in_quarantine(readers):
    assert divergence.diverged(readers, lambda: {2}) == []
