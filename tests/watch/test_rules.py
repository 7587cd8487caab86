"""Test that each alert fires only for its own cause, and that a planned switchover alerts nobody.

Prometheus' own tool runs the scenarios against the rules as they are deployed.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest
import yaml

from citadelle.deploy import images, render
from citadelle.model.catalog import catalog_file
from citadelle.model.cluster import Cluster
from citadelle.model.topology.roles import Role
from tests.confined import Confined
from tests.laboratory import CONTAINERS
from tests.watch._scenes import MINUTES, SCENES, WELL, Scene

pytestmark = pytest.mark.essential

# Scenes without an alert are evaluated as often as in config/watch/prometheus.yml.j2. For the
# others, once a minute is enough and runs faster.
FILES = {
    "calmes.yml": ("5s", [scene for scene in SCENES if not scene.alerts]),
    "alertes-voulues.yml": ("1m", [scene for scene in SCENES if scene.alerts]),
}
DECLARED = "databases: {mesures: {slots: {cdc: {role: lecteur}}}}"
# This finds the alerts that fired at any time during a scene.
FIRED = f'group by (alertname) (count_over_time(ALERTS{{alertstate="firing"}}[{MINUTES}m]))'


def promtool_test(scene: Scene) -> dict[str, object]:
    """Return a scene as promtool takes it."""
    measured = {**WELL, **scene.changes}
    wanted = [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in scene.alerts]
    return {
        "name": scene.name,
        "interval": f"{scene.step_seconds}s",
        "input_series": [{"series": s, "values": scene.constantly(v)} for s, v in measured.items()],
        "promql_expr_test": [{"expr": FIRED, "eval_time": f"{MINUTES}m", "exp_samples": wanted}],
    }


@pytest.fixture(scope="module")
def rules(cluster: Cluster) -> str:
    """Return the alert rules of the running cluster, as if it declared the scenes' logical slot."""
    topology = cluster.with_settings(declared=catalog_file.parse(DECLARED)).topology
    watcher = next(c for c in CONTAINERS if c.role is Role.WATCH)
    return render.files(topology, watcher, "")["alertes.yml"]


def test_every_alert_has_a_scene(rules: str) -> None:
    """An alert that no test has seen fire cannot be trusted."""
    known = {rule["alert"] for group in yaml.safe_load(rules)["groups"] for rule in group["rules"]}

    assert known == {name for scene in SCENES for name in scene.alerts}


@pytest.mark.lengthy
def test_alerts(cluster: Cluster, rules: str, tmp_path: Path) -> None:
    """One run of promtool checks all the scenes, each with its own series."""
    (tmp_path / "alertes.yml").write_text(rules, encoding="utf-8")
    for file, (interval, scenes_there) in FILES.items():
        scenes = {
            "rule_files": ["alertes.yml"],
            "evaluation_interval": interval,
            "tests": [promtool_test(scene) for scene in scenes_there],
        }
        (tmp_path / file).write_text(yaml.safe_dump(scenes), encoding="utf-8")
    tool = Confined(
        images.name(cluster.topology, "watch"),
        user=os.getuid(),  # without capabilities, root cannot read another account's folder
        options=[f"--volume={tmp_path}:/rules:ro", "--tmpfs=/tmp"],
    )

    said = tool.run("promtool", "test", "rules", *(f"/rules/{file}" for file in FILES))
    assert said.count("SUCCESS") == len(FILES)
