"""Test the audit's controls on secrets on the running cluster, in every location they search.

tests/unit/audit/test_secrets.py shows that the search finds a planted secret. Here it must also
find its own canary in each run.
"""

from __future__ import annotations

import pytest

from citadelle.audit.control import Control
from citadelle.audit.controls.secrets import CONTROLS
from citadelle.audit.inspection import volume_files
from citadelle.deploy import secret_scan
from citadelle.model.cluster import Cluster
from citadelle.model.topology.credentials import CREDENTIALS
from citadelle.model.topology.roles import Container
from tests.target import READERS


@pytest.mark.parametrize("control", CONTROLS, ids=lambda control: control.identifier)
def test_control_holds(audited: Cluster, control: Control) -> None:
    """No image, log, process or other container's volume may reveal a secret."""
    finding = control.check(audited)
    assert finding.ok, f"{control.title}\n{finding.seen}"


@pytest.mark.disposable(reason="A site may have optional secrets, such as that of its mail.")
def test_search_finds_the_secrets_where_they_are(audited: Cluster) -> None:
    """This is the search's positive control, on the volumes that must hold the secrets."""
    volumes = volume_files.delivered(audited).items()
    content = [(name, [f.content]) for name, found in volumes for f in found]
    found = secret_scan.search(content, secret_scan.of_settings(audited.settings))
    held = {c.secret for c in CREDENTIALS if c.holders}
    assert {hit.name for hit in found.hits} == held


@pytest.mark.parametrize("reader", READERS, ids=lambda reader: reader.name)
def test_every_volume_was_read(audited: Cluster, reader: Container) -> None:
    """A volume that is not read would pass every rule about its files."""
    assert any(file.content for file in volume_files.delivered(audited)[reader.name])
