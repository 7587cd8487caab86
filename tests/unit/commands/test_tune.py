"""`invoke tune` writes ``.env`` only when asked, and never breaks it."""

from __future__ import annotations

from pathlib import Path

import pytest
from invoke.context import Context
from invoke.exceptions import Exit

from citadelle.base.workspace import Home
from citadelle.commands import shared, tune
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.topology import inventory, sizing


def home_with(place: Path, monkeypatch: pytest.MonkeyPatch, chosen: str) -> Home:
    """Return the current home, on a large machine."""
    home = Home(place)
    env.create(home, {"PG_SETTINGS": chosen})
    env.create_inventory(home)
    monkeypatch.setattr(shared, "home", lambda: home)
    monkeypatch.setattr(tune, "_size", lambda _: sizing.Size(2**17, 48, 2**21))
    return home


def test_settings_are_written_only_on_request(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The operator's own settings are kept."""
    home = home_with(tmp_path, monkeypatch, "DateStyle = 'iso, mdy'")
    before = home.env_file.read_bytes()
    tune.tune(Context())
    assert home.env_file.read_bytes() == before

    tune.tune(Context(), write=True)
    chosen = dict(Cluster.load(home).settings.pg_settings)
    assert (chosen["datestyle"], chosen["max_parallel_workers"]) == ("iso, mdy", "16")


@pytest.mark.parametrize("chosen", ["jit=off; app.a=1", "jit=off; app.a='1 #2'"])
def test_quoted_settings_survive_a_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, chosen: str
) -> None:
    """The operator's own settings stay, also those that need quotes."""
    home = home_with(tmp_path, monkeypatch, chosen)
    before = {*Cluster.load(home).settings.pg_settings}
    tune.tune(Context(), write=True)

    assert before <= {*Cluster.load(home).settings.pg_settings}


def test_unmounted_wal_disk_is_not_measured(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The file system under the mount point would be mistaken for the WAL disk."""
    home = home_with(tmp_path, monkeypatch, "")
    changes = {"pg1": {"disks": {"wal": str(tmp_path)}}}
    home.machines.write_text(inventory.fill_example(home.machines.read_text(), changes))
    with pytest.raises(Exit) as ended:
        tune.tune(Context(), write=True)

    assert ended.value.code == 2
    assert "Aucun disque n'est monté" in f"{ended.value.message}{capsys.readouterr()}"
