"""Test that etcd's corruption checks are written for each version, and read back from it."""

import os
import subprocess
from unittest.mock import Mock

import pytest
import yaml

from citadelle.base.workspace import ROOT
from citadelle.observe import etcd_checks
from tests.unit import factory

DELIVERED = ROOT / "tests/unit/golden/etcd1/etcd.yml"
FAKE = """#!/bin/sh
if [ "$1" = --version ]; then echo "etcd Version: $VERSION"; else cat "${1#--config-file=}"; fi
"""
START = (
    '{"msg":"starting an etcd server",'
    '"initial-corrupt-check":%s,"compact-check-time-enabled":true}\n'
)
GATES = """etcd_server_feature_enabled{name="CompactHashCheck",stage="ALPHA"} %d
etcd_server_feature_enabled{name="InitialCorruptCheck",stage="ALPHA"} 1
"""


@pytest.mark.parametrize("version", ["3.5.30", "3.6.14", "3.7.1"])
def test_each_version_gets_only_its_own_settings(tmp_path, version):
    (tmp_path / "etcd").write_text(FAKE)
    (tmp_path / "etcd").chmod(0o755)
    variables = {"PATH": f"{tmp_path}:{os.defpath}", "VERSION": version}
    given = subprocess.check_output(["sh", ROOT / "docker/etcd/start", DELIVERED], env=variables)

    expected = yaml.safe_load(DELIVERED.read_bytes())
    if version != "3.5.30":
        expected = {key: value for key, value in expected.items() if "experimental" not in key}
        expected["feature-gates"] = "InitialCorruptCheck=true,CompactHashCheck=true"
        expected["compact-hash-check-time"] = 60 * 10**9
    assert yaml.safe_load(given) == expected


@pytest.mark.parametrize(
    ("metrics", "log", "warning"),
    [
        pytest.param("", START % "true", "", id="3.5"),
        pytest.param("", START % "true" + START % "false", "(InitialCorruptCheck)", id="3.5 off"),
        pytest.param(GATES % 1, START % "false", "", id="3.6 always logs false"),
        pytest.param(GATES % 0, "", "(CompactHashCheck)", id="3.6 off"),
        pytest.param("", "{}\n", "pas pu être relus", id="no answer"),
        pytest.param("", "{}\n" * etcd_checks.LOG_LINES, "", id="started long ago"),
    ],
)
def test_member_without_its_checks_is_reported(monkeypatch, metrics, log, warning):
    monkeypatch.setattr(etcd_checks, "Etcd", lambda _: Mock(metrics=lambda _: metrics))
    monkeypatch.setattr(etcd_checks.engine, "logs", lambda *_, **__: log)
    said = "".join(etcd_checks.warnings(factory.cluster(), ["etcd2"]))

    assert warning in said if warning else not said
