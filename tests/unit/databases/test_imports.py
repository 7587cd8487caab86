"""Test what an import does without a server: its inputs, its names, and its wait for a place."""

from __future__ import annotations

import json
import re
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest
import yaml
from invoke.context import Context

from citadelle.base.errors import BusyError, CitadelleError
from citadelle.base.workspace import ROOT, Home
from citadelle.commands.db import replication
from citadelle.databases.imports import subscription, workers
from citadelle.databases.imports.subscription import Import, State
from citadelle.model import catalog_edit
from citadelle.model.catalog.secret_settings import protected
from tests.unit import factory


@pytest.mark.parametrize("answer", ["", "0/0' \\! id", "0/1F\n\\! id", "0/1F;"])
def test_invalid_wal_position_is_refused(answer: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The WAL position goes into a psql script, where a backslash would start a command."""
    monkeypatch.setattr(Import, "_there", lambda *_, **_options: answer)

    with pytest.raises(CitadelleError, match="autre chose"):
        Import(factory.cluster(), "pg1", "app")._position()


def test_any_database_has_a_slot_of_its_own() -> None:
    """Slot names allow few characters, and an import in progress must keep its slot's name."""
    names = ("dossiers", "DPI-Prod", "dpi_prod", "dpi-prod", "l'été", "a" * 63, "a" * 62)
    slots = [Import(factory.cluster(), "pg1", name)._slot for name in names]

    assert slots[0] == "citadelle_dossiers"
    assert len({*slots}) == len(names)
    assert all(re.fullmatch("[a-z0-9_]{1,63}", slot) for slot in slots)


def test_copy_that_hears_nothing_is_not_awaited_for_ever(monkeypatch: pytest.MonkeyPatch) -> None:
    """PostgreSQL counts no error when a worker cannot connect."""
    monkeypatch.setattr(subscription, "SILENT_SECONDS", -1)
    monkeypatch.setattr(Import, "_here", lambda *_: "")
    monkeypatch.setattr(Import, "_there", Mock(side_effect=CitadelleError("injoignable")))
    monkeypatch.setattr(Import, "_state", lambda _: State(2, 1, 0, receives=False))
    monkeypatch.setattr(Import, "_last_error", lambda _: "could not connect")

    with pytest.raises(CitadelleError, match="ne reçoit plus rien : could not connect"):
        Import(factory.cluster(), "pg1", "app").follow(print)


@pytest.mark.parametrize(
    ("context", "place"),
    [
        ("COPY t, line 1, column n", " (COPY t, line 1, column n)"),
        ('COPY t, line 1, column n: "100000"', " (COPY t, line 1, column n)"),
        ('processing remote data for "public.t"', ' (processing remote data for "public.t")'),
        ("not logged", ""),
    ],
)
def test_error_without_its_values_still_names_its_table(
    context: str, place: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    message = 'value "%s" is out of range for type %s'
    entry = {"error_severity": "ERROR", "backend_type": "logical replication apply worker"}
    line = json.dumps(entry | {"message": message, "context": context})
    monkeypatch.setattr("citadelle.clients.engine.logs", lambda *_: line)

    assert Import(factory.cluster(), "pg1", "app")._last_error() == message + place


def test_alert_and_status_have_the_same_condition() -> None:
    queries = yaml.safe_load((ROOT / "docker/watch/queries.yml").read_bytes())

    assert " ".join(workers.RECEIVES.split()) in " ".join(
        queries["citadelle_import"]["query"].split()
    )


def test_import_begins_only_when_its_turn_comes(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The wait outlasts a restart, a busy lock, and a place that another import takes first."""
    full = workers.Places(3, ["a", "b", "c"])
    free = workers.Places(3, ["a", "b"])
    restarting = CitadelleError("pas de primaire")
    places = Mock(side_effect=[full, full, full, restarting, free, free, full, free, free])
    lock = Mock(
        side_effect=[nullcontext(), BusyError("occupé", "up"), nullcontext(), nullcontext()]
    )
    found = Mock(Import, database="app", cluster=Mock(), leader="pg1")
    found.known.return_value = False
    found.differences.return_value = []
    monkeypatch.setattr(workers, "places", places)
    monkeypatch.setattr(replication, "cluster_lock", lock)
    monkeypatch.setattr(replication, "_import_of", lambda _: found)
    monkeypatch.setattr(replication, "ask_secret", lambda _: "secret")
    monkeypatch.setattr(replication, "TURN_POLL_SECONDS", 0)

    replication.db_import(Context(), "app")

    assert places.call_count == 9
    calls = [name for name, *_ in found.method_calls if name != "known"]
    assert calls == ["check", "begin", "follow", "compare", "differences"]
    assert "attend son tour" in capsys.readouterr().out


@pytest.mark.parametrize(
    "text",
    [
        "",
        "# Rien.\ndatabases:\n",
        "databases:\n  dpi:  # Les dossiers.\n  autre:\n",
        "databases:\n  dpi: {}\n",
        "databases: {dpi: {locale: C}}\n",
        "databases:\n  dpi:\n    access: lecture\nroles:\n  dpi:\n    connection_limit: 9\n",
        "databases:\n  dpi:\n    settings:\n      work_mem: 9MB\n\n  # Une autre.\n  autre:\n",
        "databases:\n  dpi:\n    settings: {work_mem: 9MB}\n    locale: C",
    ],
)
def test_settings_are_added_to_any_form_of_the_file(text: str, tmp_path: Path) -> None:
    home = Home(tmp_path)
    home.databases.write_text(text, encoding="utf-8")
    cluster = factory.cluster(home)
    name = "dpi" if "dpi" in text else cluster.settings.app_database
    owner = "dpi" if "dpi" in text else cluster.settings.app_user
    plain = {"datestyle": "ISO, MDY", "array_nulls": "off", "search_path": '"$user", a', "a.b": ""}
    new = protected("base", name, plain | {"app.jwt_secret": "la-clé"})

    content, found = catalog_edit.with_settings(cluster, {name: new}, {owner: {"timezone": "UTC"}})

    catalog = found.settings.catalog
    assert dict(catalog.database(name).settings).items() >= new.items()
    assert catalog.roles_by_name[owner].settings == (("timezone", "UTC"),)
    assert re.findall("#.*", content)[-1:] == re.findall("#.*", text or catalog_edit.HEAD)[-1:]
    assert "la-clé" not in content


def test_settings_that_two_databases_share_are_not_edited(tmp_path: Path) -> None:
    home = Home(tmp_path)
    home.databases.write_text("databases:\n  a: &meme\n    locale: C\n  b: *meme\n")

    with pytest.raises(CitadelleError, match="timezone: UTC à la main"):
        catalog_edit.with_settings(factory.cluster(home), {"a": {"timezone": "UTC"}}, {})
