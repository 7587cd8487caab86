"""Test that open-file limits suffice for the rendered configurations, and seldom change."""

from __future__ import annotations

import re

import pytest

from citadelle.deploy import render
from citadelle.model.topology import open_files
from citadelle.model.topology.roles import Role
from tests.unit import composed, factory

LARGEST = {"PG_MAX_CONNECTIONS": "5000", "PG_MEMORY_MB": "65536", "PGBOUNCER_MAX_CLIENTS": "50000"}


@pytest.mark.parametrize("variables", [{}, LARGEST], ids=["usual", "largest"])
@pytest.mark.parametrize(("kind", "role"), [("haproxy", Role.HAPROXY), ("gateway", Role.GATEWAY)])
def test_haproxy_has_two_sockets_a_connection(variables, kind, role):
    """HAProxy does not start with a lower limit, and an engine may refuse a much higher one."""
    topology = factory.topology(**variables)
    container = next(one for one in topology.containers if one.role is role)
    text = render.files(topology, container, "")["haproxy.cfg"]
    most = int(re.findall(r"^ +maxconn (\d+)", text, re.MULTILINE)[0])
    needed = 2 * most + open_files.SPARE

    assert needed <= open_files.limits(topology)[kind] <= max(needed + 1024, 16384)


def test_pgbouncer_has_room_for_all_its_clients():
    """The limit also covers the connections to PostgreSQL."""
    assert open_files.limits(factory.topology(**LARGEST))["pgbouncer"] > 50000 + 5000


def test_postgresql_follows_its_own_setting():
    """The limit follows max_files_per_process, up to the most that an engine can grant."""
    found = [
        open_files.limits(factory.topology(PG_SETTINGS=f"max_files_per_process={files}"))["pg"]
        for files in (20000, 2_000_000)
    ]

    assert found == [21 * 1024, open_files.MOST]


def test_more_clients_replace_no_container():
    """A change of PGBOUNCER_MAX_CLIENTS must need only a reload."""
    more = factory.topology(PGBOUNCER_MAX_CLIENTS="10000")

    assert open_files.limits(more) == open_files.limits(factory.topology())


@pytest.mark.parametrize("name", ["etcd1", "pg1", "pg1-gw", "haproxy1", "pgbouncer1"])
def test_compose_sets_the_open_file_limit(name):
    """One number is both the soft and the hard limit."""
    assert composed.SERVICES[name]["ulimits"]["nofile"] == 16384
