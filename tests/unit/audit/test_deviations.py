"""Test what the file of accepted deviations must contain, and when an entry is stale."""

from __future__ import annotations

from datetime import date
from pathlib import Path

import pytest
import yaml

from citadelle.audit import deviations
from citadelle.audit.controls import CONTROLS
from citadelle.audit.deviations import Deviation
from citadelle.audit.limits import LIMITS
from citadelle.base.errors import CitadelleError

ENTRY: dict[str, object] = {
    "controle": "XX-01",
    "justification": "Parce que.",
    "relu_par": "responsable",
    "le": date(2026, 11, 1),
    "revoir_avant": date(2026, 12, 1),
}
SHIPPED = yaml.safe_load(Path(__file__).with_name("ecarts-1.3.0.yml").read_bytes())
TODAY = date(2026, 11, 22)
ACCEPTED = Deviation("XX-01", "Parce que.", "responsable", date(2026, 11, 1), date(2026, 12, 1))


@pytest.fixture(autouse=True)
def _empty_checkout(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Hide the deviations of the site that runs these tests."""
    monkeypatch.setattr(deviations, "SITE", tmp_path / "checkout")


def _file(folder: Path, *entries: object) -> Path:
    path = folder / deviations.FILE
    path.parent.mkdir(parents=True)
    path.write_text(yaml.safe_dump(list(entries), allow_unicode=True), encoding="utf-8")
    return path


def test_entry_is_read(tmp_path: Path) -> None:
    assert deviations.load(_file(tmp_path, ENTRY)) == {"XX-01": ACCEPTED}


@pytest.mark.parametrize(
    ("entry", "problem"),
    [
        ({k: v for k, v in ENTRY.items() if k != "justification"}, "« justification » manque"),
        (ENTRY | {"justification": " "}, "« justification » manque"),
        (ENTRY | {"revoir_avant": "bientôt"}, "ligne 5 : « bientôt » n'est pas une date"),
        (ENTRY | {"relu": "moi"}, "clé inconnue relu "),
        (ENTRY | {"selon_la_machine": "parfois"}, "choix : oui, non"),
        ("XX-01", "n'est pas un écart"),
    ],
)
def test_bad_entry_is_refused(tmp_path: Path, entry: object, problem: str) -> None:
    """A deviation needs a justification, a reviewer and an expiry date."""
    with pytest.raises(CitadelleError, match=problem):
        deviations.load(_file(tmp_path, entry))


def test_entry_written_twice_is_refused(tmp_path: Path) -> None:
    """One of the two justifications would be silently ignored."""
    with pytest.raises(CitadelleError, match="XX-01 : écart écrit 2 fois"):
        deviations.load(_file(tmp_path, ENTRY, ENTRY))


def test_unreadable_file_is_refused(tmp_path: Path) -> None:
    """Otherwise the audit would fail on every accepted deviation without saying why."""
    with pytest.raises(CitadelleError, match="illisible"):
        deviations.load(tmp_path / "absent.yml")


@pytest.mark.parametrize(
    ("day", "covered"),
    [(date(2026, 10, 31), False), (TODAY, True), (date(2026, 12, 1), False)],
)
def test_review_holds_between_its_dates(day: date, covered: bool) -> None:
    """An accepted deviation expires, so that somebody reviews it again."""
    assert ACCEPTED.covers(day) is covered


@pytest.mark.parametrize(
    ("passed", "day", "problem"),
    [
        ({"YY-01": True}, TODAY, "aucun contrôle de ce nom"),
        ({"XX-01": True}, TODAY, "retirez l'écart"),
        ({"XX-01": False}, date(2027, 1, 1), "à revoir avant le 2026-12-01"),
    ],
)
def test_stale_entry_is_reported(passed: dict[str, bool], day: date, problem: str) -> None:
    (found,) = deviations.stale({"XX-01": ACCEPTED}, passed, day)
    assert problem in found


def test_useful_entry_is_not_stale() -> None:
    assert list(deviations.stale({"XX-01": ACCEPTED}, {"XX-01": False}, TODAY)) == []


def test_entry_that_depends_on_the_machine_may_be_without_object() -> None:
    """A control that passes on one machine, such as disk encryption, may fail on another."""
    varying = Deviation(**{**vars(ACCEPTED), "varies": True})
    assert list(deviations.stale({"XX-01": varying}, {"XX-01": True}, TODAY)) == []


def test_entry_without_object_here_does_not_expire() -> None:
    """The site has nothing to review."""
    varying, late = {"XX-01": Deviation(**{**vars(ACCEPTED), "varies": True})}, date(2027, 1, 1)
    assert list(deviations.stale(varying, {"XX-01": True}, late)) == []
    assert len(list(deviations.stale(varying, {"XX-01": False}, late))) == 1


TYPED = """- contrôle: xx-01
  justification: « Parce que », dit le « comité »
  relu par: responsable
  le: 1er novembre 2026
  revoir_avant: 01/12/2026
  sur_une_machine: non
"""


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_file_typed_in_french_on_windows_is_read(tmp_path: Path, encoding: str) -> None:
    (file := _file(tmp_path)).write_bytes(TYPED.replace("\n", "\r\n").encode(encoding))
    justification = "« Parce que », dit le « comité »"

    assert deviations.load(file) == {
        "XX-01": Deviation(**{**vars(ACCEPTED), "justification": justification})
    }


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (TYPED + TYPED.replace("- ", "  ", 1), "ligne 7 : contrôle est défini deux fois"),
        (TYPED.replace("01/12/2026", "2027-02-30"), "ligne 5 : « 2027-02-30 » n'est pas une date"),
        (TYPED.replace("01/12/2026", "01/12/26"), "n'est pas une date"),
        (TYPED.replace(" novembre 2026", " novembre"), "n'est pas une date"),
    ],
    ids=["forgotten dash", "no such day", "short year", "no year"],
)
def test_mistake_is_refused_at_its_line(tmp_path: Path, text: str, problem: str) -> None:
    (file := _file(tmp_path)).write_text(text, encoding="utf-8")

    with pytest.raises(CitadelleError, match=problem):
        deviations.load(file)


def test_known_limits_are_those_that_the_manual_announces() -> None:
    names = {one.identifier for one in CONTROLS if one.identifier.startswith("LI-")}
    assert set(LIMITS) == {"CT-24", *names} - {"LI-14"}


def test_site_without_a_file_has_accepted_nothing(tmp_path: Path) -> None:
    assert deviations.exemptions(tmp_path) == LIMITS


def test_disks_in_clear_are_a_known_limit_on_one_machine_only(tmp_path: Path) -> None:
    assert LIMITS.keys() - deviations.exemptions(tmp_path, several=True).keys() == {"LI-04"}


def test_edited_file_of_1_3_0_gives_only_the_entries_of_the_site(tmp_path: Path) -> None:
    _file(tmp_path, *SHIPPED, ENTRY)
    assert deviations.exemptions(tmp_path) == LIMITS | {"XX-01": ACCEPTED}


@pytest.mark.parametrize(
    "change",
    [
        {"relu_par": "RSSI"},
        {"le": date(2027, 1, 5)},
        {"revoir_avant": date(2027, 11, 22)},
        {"sur_une_machine": False},
        {"controle": "SA-03"},
    ],
)
def test_shipped_entry_that_the_site_changed_is_its_own(
    tmp_path: Path, change: dict[str, object]
) -> None:
    (entry,) = [one | change for one in SHIPPED if one["controle"] == "LI-04"]
    _file(tmp_path, entry)
    assert isinstance(deviations.exemptions(tmp_path)[entry["controle"]], Deviation)


def test_site_may_restrict_a_known_limit_to_one_machine(tmp_path: Path) -> None:
    _file(tmp_path, ENTRY | {"controle": "LI-15", "sur_une_machine": True})
    assert "LI-15" not in deviations.exemptions(tmp_path, several=True)


def test_file_of_a_home_overrides_that_of_the_checkout(tmp_path: Path) -> None:
    _file(tmp_path / "checkout", ENTRY | {"relu_par": "DSI"}, ENTRY | {"controle": "XX-02"})
    _file(tmp_path, ENTRY)
    found = deviations.exemptions(tmp_path)
    assert found["XX-01"] == ACCEPTED
    assert "XX-02" in found
