"""Play weeks of a disk's life on the deployed rules; CITADELLE_WATCH_IMAGE spares the cluster."""

import os
from collections.abc import Callable
from typing import NamedTuple

import pytest
import yaml

from tests.confined import Confined
from tests.watch import _monitors

pytestmark = pytest.mark.lengthy

DAYS = 40


class Life(NamedTuple):
    """The gigabytes used on a disk of 1,000 by day, and the days on which the alert fires."""

    used: Callable[[float], float]
    firing: tuple[int, int] | None = None
    job: str = "machine"
    enlarged: int = DAYS


def repository(day, full):
    """Each night adds a small backup. Each week, a full one is made before the oldest expires."""
    return 2 * full + 10 * int(day % 7) + (full if day % 7 > 6.8 else 0)


def working_days(day):
    return 5 * (day // 7) + min(day % 7, 5)


LIVES = {
    # This one is full on day 40.
    "croissance régulière": Life(lambda day: 600 + 10 * day, (26, DAYS)),
    "disque agrandi": Life(lambda day: 700 + 10 * day, (16, 20), enlarged=20),
    "ménage": Life(lambda day: 700 + 10 * day - (400 if day > 20 else 0), (16, 21)),
    "croissance soudaine": Life(lambda day: 300 + 60 * max(day - 30, 0), (32, DAYS)),
    "jours ouvrés": Life(lambda day: 580 + 14 * working_days(day), (23, DAYS)),
    "un chargement": Life(lambda day: 100 + min(max(day - 3, 0) * 3000, 700)),
    "un tri chaque nuit": Life(lambda day: 850 if day % 1 < 0.1 else 400),
    "dépôt stable": Life(lambda day: repository(day, 220), job="depot"),
    # This one is full on day 49, during a full backup.
    "dépôt qui grossit": Life(lambda day: repository(day, 200 + 2.5 * day), (35, DAYS), "depot"),
}


def _is_played(rule):
    """The other rules would only slow the test down."""
    return "disque:" in str(rule) or rule.get("record") == "supervision:ecrit"


def _inputs(name, life):
    days = [hour / 24 for hour in range(24 * DAYS + 1)]
    sizes = [2000 if day > life.enlarged else 1000 for day in days]
    free = [size - life.used(day) for size, day in zip(sizes, days, strict=True)]
    labels = f'{{job="{life.job}", instance="{name}", machine="{name}", mountpoint="/"}}'
    for kind, values in (("size", sizes), ("avail", free)):
        series = f"node_filesystem_{kind}_bytes{labels}"
        yield {"series": series, "values": " ".join(map(str, values))}


def _checks(name, life):
    """Yield that the alert fires at every hour of its period, and never outside, within a day."""
    windows = [(0, DAYS, False)]
    if life.firing:
        start, end = life.firing
        windows = [(0, start - 1, False), (start + 1, end - 0.5, True), (end + 0.5, DAYS, False)]
    alert = f'ALERTS{{alertname="DisqueBientotPlein", alertstate="firing", instance="{name}"}}'
    for start, end, fires in windows:
        hours = int(24 * (end - start))
        if hours > 0:
            yield {
                "expr": f"sum(count_over_time({alert}[{60 * hours - 1}m])) or vector(0)",
                "eval_time": f"{int(24 * end)}h",
                "exp_samples": [{"labels": "{}", "value": hours if fires else 0}],
            }


def test_alert_comes_days_before_a_disk_is_full_and_only_then(request, tmp_path):
    rules = _monitors.rendered("watch1", "alertes.yml")
    for group in rules["groups"]:
        group["rules"] = [rule for rule in group["rules"] if _is_played(rule)]
    weeks = {
        "interval": "1h",
        "input_series": [one for item in LIVES.items() for one in _inputs(*item)],
        "promql_expr_test": [one for item in LIVES.items() for one in _checks(*item)],
    }
    tests = {
        "rule_files": ["alertes.yml"],
        "evaluation_interval": "1h",
        "group_eval_order": ["disques", "alertes", "dernières valeurs"],
        "tests": [weeks],
    }
    (tmp_path / "alertes.yml").write_text(yaml.safe_dump(rules))
    (tmp_path / "tests.yml").write_text(yaml.safe_dump(tests))
    tool = Confined(
        _monitors.watch_image(request),
        user=os.getuid(),  # without capabilities, root cannot read another account's folder
        low_priority=True,
        options=[f"--volume={tmp_path}:/rules:ro", "--tmpfs=/tmp"],
    )

    assert "SUCCESS" in tool.run("promtool", "test", "rules", "/rules/tests.yml", seconds=900)
