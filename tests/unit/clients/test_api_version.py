"""Test that a Docker client which shares no API version with an engine is refused."""

import pytest

from citadelle.clients.engine import api_version, cli
from citadelle.model.topology.inventory import HERE

TOO_OLD = "client version 1.41 is too old. Minimum supported API version is 1.44"
UNSUPPORTED = "API version 1.41 is not supported by this client: the minimum supported API version"


@pytest.mark.parametrize(
    ("script", "said"),
    [
        ("echo 1.41 1.41", ""),
        ("echo 1.41 1.52", ""),
        ("echo 1.53 1.41", "offre l'API 1.41, et le client docker emploie l'API 1.53 : mettez"),
        (f"echo '{TOO_OLD}' >&2; exit 1", f"({TOO_OLD}) : mettez à jour"),
        (f"echo '{UNSUPPORTED}' >&2; exit 1", f"({UNSUPPORTED}) : mettez à jour"),
        ("echo 'permission denied' >&2; exit 1", "a échoué : permission denied"),
    ],
)
def test_incompatible_api_version_is_refused(tmp_path, monkeypatch, script, said):
    """The third case is that of client 29.2, which reports no error."""
    (client := tmp_path / "docker").write_text(f"#!/bin/sh\n{script}\n")
    client.chmod(0o755)
    monkeypatch.setattr(cli, "client", lambda: str(client))

    assert [said in one for one in api_version.refusals(HERE)] == [True] * bool(said)
