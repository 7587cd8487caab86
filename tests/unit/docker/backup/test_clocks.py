"""Test that ages are counted without the date, and that a refused label gets shifted."""

import subprocess
from types import SimpleNamespace

import pytest
from backup.repository import clocks, labels

HOUR, DAY = 3600, 86400


class Machine:
    """A machine's two clocks, and the items whose ages it counts."""

    def __init__(self, path):
        self.path, self.date, self.uptime = path, 1000 * DAY, 50
        self.dates = {"first": self.date}

    def ages(self):
        return clocks.ages(self.path, self.dates)

    def run(self, hours):
        for _ in range(hours):
            self.date += HOUR
            self.uptime += HOUR
            self.ages()


@pytest.fixture
def machine(tmp_path, monkeypatch):
    found = Machine(tmp_path / "ages")
    fake = SimpleNamespace(time=lambda: found.date, monotonic=lambda: found.uptime)
    monkeypatch.setattr(clocks, "time", fake)
    monkeypatch.setattr(clocks, "_counts", {})
    return found


@pytest.mark.parametrize("step", [0, HOUR, 30 * DAY, -30 * DAY])
def test_setting_the_clock_changes_no_age(machine, step):
    machine.ages()
    machine.run(2)
    machine.date += step
    machine.dates["second"] = machine.date
    machine.ages()
    machine.run(3)

    assert machine.ages() == {"first": 5 * HOUR, "second": 3 * HOUR}


@pytest.mark.parametrize(("uptime", "gained"), [(10, 0), (400 * DAY, HOUR)])
def test_count_goes_on_after_a_reboot_or_on_another_machine(machine, uptime, gained):
    machine.ages()
    machine.run(2)
    clocks._counts.clear()
    machine.uptime = uptime
    machine.ages()
    machine.run(1)

    assert machine.ages() == {"first": 3 * HOUR + gained}


def test_count_goes_on_when_its_file_cannot_be_written(machine):
    machine.path = machine.path / "absent" / "ages"
    machine.ages()
    machine.run(5)

    assert machine.ages() == {"first": 5 * HOUR}


@pytest.mark.parametrize("content", [None, "", '{"uptime": 1, "ages": {"1', '{"ages": 3}'])
def test_first_count_trusts_the_dates_but_for_jumps(machine, content):
    """An earlier release kept no count, and its backups must still expire on time."""
    if content is not None:
        machine.path.write_text(content)
    days = {"a": -45, "b": -38, "c": -37, "after a jump": -7, "last": -5, "future": 1}
    machine.dates = {name: machine.date + day * DAY for name, day in days.items()}

    expected = {"a": 10, "b": 3, "c": 2, "after a jump": 2, "last": 0, "future": 0}
    assert machine.ages() == {name: age * DAY for name, age in expected.items()}


@pytest.mark.parametrize(
    ("new", "latest", "seconds"),
    [
        ("20270104-100000F", "20270104-120000F", 2 * HOUR),
        ("20270104-100000F", "20270104-120000F_20270104-090000I", 2 * HOUR),
        ("20270103-020000F_20270104-020000D", "20270103-020000F_20280104-020000I", 365 * DAY),
    ],
)
def test_shift_goes_past_the_latest_label(new, latest, seconds):
    log = f"ERROR: [124]: new backup label '{new}' is not later than latest backup label '{latest}'"

    assert labels.shift(log) - seconds in labels.MARGIN_SECONDS
    assert labels.shift("ERROR: [056]: unable to find primary cluster") == 0


def test_zone_can_be_years_ahead():
    with labels.shifted(365 * DAY + 1) as environment:
        shown = subprocess.check_output(["date", "--date=@0", "+%F %T"], env=environment, text=True)

    assert shown == "1971-01-01 00:00:01\n"
