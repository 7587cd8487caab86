"""Test a site's certificate authority: a client that trusts only its root can use any endpoint."""

import json
import ssl
from contextlib import contextmanager

import httpx
import psycopg
import pytest

from citadelle.audit.controls import CONTROLS
from citadelle.audit.reads import fresh
from citadelle.base.waiting import wait_until
from citadelle.clients import connect
from citadelle.clients.prometheus import Prometheus
from tests.authority import Site
from tests.operator import invoke
from tests.probes import audit

# This allows for a node-by-node change on a busy machine.
UP_SECONDS = 900
# These audit controls cover the certificates on disk, those served, and the delivered keys.
AUDITED = ("CE-", "TL-01", "TL-05", "SE-10", "SE-11", "SE-12")


def run(arena, *task):
    """Run a task that must succeed; return what it said."""
    done = invoke(arena.home, *map(str, task), seconds=UP_SECONDS)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def refusals(arena, root):
    """Return each published port's error for a client that trusts only ``root``, or ""."""
    found = {}
    for point in arena.topology.endpoints:
        try:
            if point.service in ("rw", "ro", "pooled"):
                place = {"host": point.host, "port": point.port, "sslrootcert": str(root)}
                with psycopg.connect(**connect.parameters(arena, point.service) | place) as link:
                    link.execute("SELECT 1")
            elif point.service in ("admin", "watch"):
                tls = ssl.create_default_context(cafile=root)
                httpx.get(f"https://{point.host}:{point.port}/", verify=tls, trust_env=False)
            else:
                continue
            found[point.port] = ""
        except (psycopg.OperationalError, httpx.ConnectError) as error:
            found[point.port] = str(error)
    return found


def assert_serves(arena, site):
    """Assert that the site's root works on every endpoint, and that the cluster is healthy."""
    assert set(refusals(arena, site.root).values()) == {""}
    connect.round_trip(arena)
    down = 'up{job="haproxy"} == 0 or pg_up == 0 or pgbouncer_up == 0'
    wait_until(lambda: str(Prometheus(arena).query(down) or "") or None, "Mesures", 120)
    cluster = fresh(arena)
    findings = {
        c.identifier: c.check(cluster) for c in CONTROLS if c.identifier.startswith(AUDITED)
    }
    assert {name: one.seen for name, one in findings.items() if not one.ok} == {}


@contextmanager
def imported(arena, folder, *options):
    """Import certificates signed by a site's authority, and revert after the block."""
    site = Site(folder / "site")
    run(arena, "certs.request", "--to", folder / "demandes", *options)
    run(arena, "certs.import", "--file", site.pkcs7(site.answer(folder / "demandes")))
    try:
        yield site
    finally:
        run(arena, "certs.revert")
        run(arena, "up")
    assert all("certificate verify failed" in why for why in refusals(arena, site.root).values())
    assert json.loads(run(arena, "plan", "--json"))["actions"] == []


def test_intermediate_comes_and_goes_by_reload(arena, tmp_path):
    """No session ends, both authorities are accepted, and a rotation keeps the site's chain."""
    with connect.connection(arena, "pooled") as session:
        with imported(arena, tmp_path) as site:
            run(arena, "up")
            assert_serves(arena, site)
            run(arena, "rotate", "--certificates")
            assert set(refusals(arena, site.root).values()) == {""}
        assert session.execute("SELECT 1").fetchone() == (1,)


@pytest.mark.slow
@pytest.mark.disruptive
def test_leaves_come_and_go_node_by_node(arena, tmp_path):
    """One `up` distributes the new trust, then the new certificates, without an outage."""
    with imported(arena, tmp_path, "--leaves") as site:
        assert json.loads(run(arena, "plan", "--json"))["outage"] is False
        run(arena, "up")
        run(arena, "certs")
        run(arena, "certs.renew")
        assert_serves(arena, site)
        audit.assert_clean(arena)
