"""Test that one model serves Docker and Podman, and that only one package talks to them."""

import ast

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT
from citadelle.clients.engine import compose, podman
from citadelle.model.topology import inventory
from tests.several import SEVERAL
from tests.unit.composed import SERVICES, composed


def test_engine_of_a_machine():
    """Each machine may name its engine, and an unknown engine is refused."""
    text = SEVERAL.replace("ssh: srv2,", "ssh: srv2, engine: Podman,")

    assert [one.engine for one in inventory.parse(text).machines][1:] == ["podman", ""]
    with pytest.raises(CitadelleError, match="« lxc » n'est ni docker ni podman"):
        inventory.parse(text.replace("Podman", "lxc"))


@pytest.mark.parametrize("for_podman", [False, True])
def test_each_pod_has_its_selinux_level(for_podman):
    """A pod's containers need the same level, because they share Unix sockets."""
    services = compose.adapt_model(composed(), for_podman=for_podman, selinux=True)["services"]
    levels = {}
    for name, one in services.items():
        mode, _, holder = one.get("network_mode", "").partition(":")
        if mode == "service":
            *others, levels[holder] = one["security_opt"]
            assert others == SERVICES[name]["security_opt"]
            assert levels[holder].startswith("label=level:s0:c")
            assert levels[holder] in services[holder]["security_opt"]

    assert len({*levels.values()}) == len(levels) > 1


def test_plain_docker_has_the_model_as_it_is():
    """Only YAML's anchors are left out."""
    model = {key: value for key, value in composed().items() if not key.startswith("x-")}

    assert compose.adapt_model(composed(), for_podman=False, selinux=False) == model


@pytest.mark.parametrize(
    ("mount", "from_root", "options"),
    [
        ("/tmp", False, "noexec"),
        ("/tmp:exec", False, "exec"),
        ("/tmp:mode=0700,uid=902,gid=902,size=1m", False, "mode=0700,size=1m,U,noexec"),
        ("/tmp:mode=0700,uid=902", True, "mode=1777,noexec"),
        ("/tmp:mode=0700", True, "mode=0700,noexec"),
    ],
)
def test_default_tmpfs_of_podman_are_read_only(mount, from_root, options):
    """The paths that Podman makes writable by default are read-only, unless they are mounted."""
    assert sorted(podman.tmpfs([mount], ["/var/tmp"], from_root=from_root)) == [
        "/run/secrets:ro,noexec,notmpcopyup",
        "/run:ro,noexec,notmpcopyup",
        f"/tmp:{options},notmpcopyup",
    ]


def test_only_clients_build_docker_commands():
    """The exception is the audit, which prints a command for its reader to type."""
    package = ROOT / "citadelle"
    found = [
        str(path.relative_to(package))
        for path in package.rglob("*.py")
        if not path.is_relative_to(package / "clients")
        for node in ast.walk(ast.parse(path.read_bytes()))
        if isinstance(node, ast.List | ast.Tuple) and node.elts
        if getattr(node.elts[0], "value", None) == "docker"
    ]

    assert found == ["audit/reads.py"]
