"""Remember the inputs that this workstation last applied.

Where the secrets are encrypted, git shares that memory along with the files that it describes.
"""

from __future__ import annotations

from citadelle.apply.record import applied_inputs
from citadelle.base import files
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.deploy import compose
from citadelle.model.cluster import Cluster
from citadelle.model.env import keyring


def adopt(home: Home) -> None:
    """Record that a vault's files have a cluster, and are the last ones applied from here."""
    remember(home, *remembered(home))
    home.first_start.unlink(missing_ok=True)
    # Files from another version may be unreadable until `invoke certs` has run.
    with ignoring(CitadelleError):
        remember(home, applied_inputs.identity(applied_inputs.inputs(Cluster.load(home))))


def forget(home: Home) -> None:
    """Record that the folder has no cluster any more."""
    home.applied.unlink(missing_ok=True)


def note_local(home: Home) -> None:
    """Note that this workstation's Compose files go with the record that git shares."""
    if keyring.exists(home) and home.applied.is_file():
        files.replace(home.applied_here, home.applied.read_bytes())


def follow_pull(home: Home) -> None:
    """Write the Compose files again if git brought another operator's change: it lacks them."""
    if not (keyring.exists(home) and home.applied.is_file() and home.compose_env.is_file()):
        return
    if home.applied_here.is_file() and home.applied_here.read_bytes() == home.applied.read_bytes():
        return
    with ignoring(CitadelleError):  # the command reports or repairs this itself
        cluster = Cluster.load(home)
        for path in home.build.glob("compose*.yaml"):
            path.unlink()
        compose.ensure(cluster)
        note_local(home)


def remembered(home: Home) -> list[str]:
    """Return the identities of the inputs that were last applied from this folder."""
    return home.applied.read_text(encoding="ascii").split() if home.applied.is_file() else []


def remember(home: Home, *identities: str) -> None:
    """Replace the identities that this folder remembers."""
    files.replace(home.applied, "\n".join(identities).encode())
    note_local(home)
