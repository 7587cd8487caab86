"""Test first that the offline machine has no network, since the other tests rely on that."""

from __future__ import annotations

import subprocess

import pytest

from citadelle.base.workspace import ROOT
from tests.machine import Machine

# These are documentation addresses (RFC 5737, RFC 3849), which any default route would match.
OUTSIDE = ("192.0.2.1", "2001:db8::1")
# This script asks the same question in a network namespace that has a route, as a control.
WITH_ROUTE = """
set -e
ip link add d0 type veth peer name d1; ip link set d0 up; ip link set d1 up
ip address add 192.0.2.2/24 dev d0; ip -6 address add 2001:db8::2/64 dev d0 nodad
exec ip route get "$1"
"""


@pytest.mark.parametrize("address", OUTSIDE)
def test_no_route(machine: Machine, address: str) -> None:
    done = machine.run("ip", "route", "get", address)

    assert done.returncode != 0
    assert "unreachable" in done.stdout


@pytest.mark.parametrize("address", OUTSIDE)
def test_a_route_would_be_seen(address: str) -> None:
    """This is the control for the test above."""
    argv = ["unshare", "--net", "sh", "-c", WITH_ROUTE, "sh", address]

    assert subprocess.run(argv, capture_output=True, check=False).returncode == 0


def test_no_device_but_the_engine_s(machine: Machine) -> None:
    """Only loopback and the engine's bridges and veths exist, so no link leads to the host."""
    links = machine.run("ip", "-brief", "link").stdout.splitlines()
    kinds = {line.split()[0].split("@")[0].rstrip("0123456789abcdef") for line in links}

    assert kinds <= {"lo", "docker", "br-", "veth"}


def test_no_resolver(machine: Machine) -> None:
    assert machine.run("getent", "hosts", "www.example.org").returncode != 0
    assert machine.run("cat", "/etc/resolv.conf").stdout == ""


def test_engine_had_no_image(images_at_first: str) -> None:
    """Every image that the other tests find was therefore loaded by airgap-install."""
    assert images_at_first == ""


def test_this_checkout_is_out_of_reach(machine: Machine) -> None:
    assert machine.run("ls", "-A", str(ROOT)).stdout == ""


def test_bundle_is_read_only(machine: Machine) -> None:
    """The installation must work from write-protected media."""
    assert machine.run("touch", "/mnt/x").returncode != 0
