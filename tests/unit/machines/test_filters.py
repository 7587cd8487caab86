"""Test what the trial of the pods' filters loads on a machine, and how it reports a failure."""

from __future__ import annotations

import base64
import io
import re
import tarfile
from pathlib import Path

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, ssh
from citadelle.clients.engine import cli
from citadelle.machines import filters, survey
from citadelle.model.topology.inventory import HERE
from tests.unit import factory

TOPOLOGY = factory.CLUSTER.topology
MACHINE = TOPOLOGY.machines[0]
NO_MODULE = "/dev/stdin:9:5-20: Error: Could not process rule: No such file or directory"
NO_NFTABLES = "netlink: Error: cache initialization failed: Invalid argument"


def run_trial(monkeypatch, error="", *, pod=False, facts=("nft",)):
    """Return the result of a trial in which nft fails with ``error``, and the docker calls."""
    calls = []

    def docker(*argv, stdin=None, **_):
        calls.append((argv, stdin))
        if argv[0] == "run" and error:
            raise CitadelleError(error)
        return ""

    monkeypatch.setattr(cli, "docker", docker)
    monkeypatch.setattr(ssh, "run", lambda *_: "")
    monkeypatch.setattr(engine.images, "identifiers", lambda *_: {"pod": "sha256:1"} if pod else {})
    monkeypatch.setattr(engine.images, "remove", lambda name: calls.append((("rmi", name), None)))
    seen = survey.Survey(MACHINE, {name: ["1"] for name in facts}, 0.0, None)
    return filters.check(TOPOLOGY, seen), calls


def test_filters_are_loaded_as_in_a_pod(monkeypatch):
    """A bind mount would remove the SELinux label, and the host's network would get the rules."""
    result, calls = run_trial(monkeypatch, pod=True, facts=())

    assert result == ([], [])
    assert len(calls) >= len([*TOPOLOGY.etcd, *TOPOLOGY.pg, *TOPOLOGY.pgbouncer])
    for argv, rules in calls:
        assert {"--network=none", "--cap-add=NET_ADMIN", "sha256:1"} <= {*argv}
        assert "label=disable" not in " ".join(argv)
        assert b"table inet citadelle" in rules


@pytest.mark.parametrize(
    ("error", "facts", "problem", "warning"),
    [
        (NO_MODULE, ["nft"], "(No such file or directory) : « invoke machines.prepare »", ""),
        (NO_NFTABLES, ["nft"], "(Invalid argument) : « invoke machines.prepare »", ""),
        ("Operation not permitted", ["nft", "fapolicyd"], "fapolicyd est actif", ""),
        ("Error: syntax error, unexpected doff", ["nft"], "", "trop ancien"),
        ("", [], "", "installez-y le paquet nftables"),
    ],
)
def test_failed_trial_is_reported_and_its_image_removed(
    monkeypatch, error, facts, problem, warning
):
    """What could not be tried is a warning, and the temporary image is removed in every case."""
    (problems, warnings), calls = run_trial(monkeypatch, error, facts=facts)

    assert [problem in one for one in problems] == [True] * bool(problem)
    assert [warning in one for one in warnings] == [True] * bool(warning)
    assert [argv[0] for argv, _ in calls] == (["import", "run", "rmi"] if error else [])


def test_archive_has_a_program_and_its_loader():
    """Any dynamic program stands for nft, which this machine may lack."""
    output = ssh.run(HERE, filters.ARCHIVE_SCRIPT.replace(filters.NFT, "/usr/bin/env"))
    with tarfile.open(fileobj=io.BytesIO(base64.b64decode(output))) as archive:
        names = [one.name for one in archive if one.isfile()]

    assert names[0] == "usr/bin/env"
    assert {"ld", "libc"} <= {re.split("[-.]", Path(name).name)[0] for name in names}
