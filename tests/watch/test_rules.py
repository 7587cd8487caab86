"""Test that each alert fires only for its own cause, and that a lost source ends none.

Prometheus' own tool plays the rules, as they are deployed, on the series of the running cluster.
"""

from __future__ import annotations

import os

import pytest
import yaml

from citadelle.clients.prometheus import FIRING
from citadelle.deploy import images, render
from citadelle.model.catalog import catalog_file
from citadelle.model.topology.roles import Role
from tests.confined import Confined
from tests.laboratory import CONTAINERS, PG
from tests.watch import _series
from tests.watch._scenes import MINUTES, SCENES, STEP_SECONDS, Scene, logical, up
from tests.watch._series import DAY, NO_SAMPLE, STALE

pytestmark = [
    pytest.mark.essential,
    pytest.mark.disposable(reason="Their scenes name the default nodes."),
]

DECLARED = "databases: {mesures: {slots: {cdc: {role: lecteur}}}}"
QUIET_DAYS = 45
# A source stays lost for longer than Prometheus remembers a sample, which is five minutes.
LOST_MINUTES = 8
# These report an event for five minutes. The last one's remedy is to turn a source off.
NOT_HELD = {"PrimaireBloque", "FailoverImprevu", "DeuxPrimaires"}
# A healthy cluster has these metrics only with some options, or after some time.
OPTIONAL = {
    *("citadelle_archive_gap_segments", "citadelle_backup_damaged_pages"),
    *("citadelle_copy_last_timestamp_seconds", "citadelle_copy_lock_days"),
    *("citadelle_repository_lost_files", "citadelle_database_access_refused"),
    *("citadelle_drill_last_timestamp_seconds", "citadelle_drill_problems"),
    *("citadelle_dump_archives_damaged", "citadelle_dump_archives_overdue"),
    *("citadelle_logical_slot_inactive_seconds", "alertmanager_notifications_failed_total"),
}
# Each way of losing a source gives its `up`, and what becomes of its other series. They end
# without a mark if Prometheus restarts.
LOSSES = {"muette": (0.0, STALE), "vide": (1.0, STALE), "périmée": (0.0, NO_SAMPLE)}


@pytest.fixture(scope="module")
def rules(cluster):
    """The rules of the running cluster, as if it declared the scenes' logical slot."""
    topology = cluster.with_settings(declared=catalog_file.parse(DECLARED)).topology
    watcher = next(c for c in CONTAINERS if c.role is Role.WATCH)
    return render.files(topology, watcher, "")["alertes.yml"]


def _rules(text):
    return [rule for group in yaml.safe_load(text)["groups"] for rule in group["rules"]]


@pytest.fixture(scope="module")
def names(rules):
    return _series.metrics_read_by(rule["expr"] for rule in _rules(rules))


@pytest.fixture(scope="module")
def healthy(cluster, prometheus, names):
    return _series.Healthy(cluster, prometheus, names)


@pytest.fixture
def play(cluster, rules, tmp_path):
    """A function that has promtool check tests, with an interval between evaluations."""

    def run(interval, tests):
        (tmp_path / "alertes.yml").write_text(rules, encoding="utf-8")
        file = {"rule_files": ["alertes.yml"], "evaluation_interval": interval, "tests": tests}
        (tmp_path / "tests.yml").write_text(yaml.dump(file, Dumper=yaml.CSafeDumper))
        tool = Confined(
            images.name(cluster.topology, "watch"),
            user=os.getuid(),  # without capabilities, root cannot read another account's folder
            options=[f"--volume={tmp_path}:/rules:ro", "--tmpfs=/tmp"],
        )
        assert "SUCCESS" in tool.run("promtool", "test", "rules", "/rules/tests.yml", seconds=900)

    return run


def _quiet(healthy, step, count):
    """Return the samples of a healthy cluster that has the declared slot on each node."""
    samples = healthy.extended(step, count)
    for node in PG:
        for selector, value in logical(node).items():
            samples[healthy.new(selector)] = _series.expand(value, count)
    return samples


def _samples(healthy, scene, minutes=MINUTES):
    """Return the samples of a scene; after MINUTES, the cluster is healthy again."""
    step = scene.step_seconds
    count, changed_count = minutes * 60 // step + 1, MINUTES * 60 // step + 1
    samples = _quiet(healthy, step, count)
    for selector, value in scene.changes.items():
        for one in _selected(healthy, samples, selector):
            later = samples.get(one, [STALE] * count)[changed_count:]
            samples[one] = _series.expand(value, changed_count) + later
    for source, answers in [(one.source, row) for one, row in samples.items() if one.name == "up"]:
        if set(answers) & {0.0}:
            _end_series(samples, source, [i for i, value in enumerate(answers) if value == 0])
    return samples


def _selected(healthy, samples, selector):
    if selected := [*filter(selector.selects, samples)]:
        return selected
    return [selector if selector.name == "up" else healthy.new(selector)]


def _end_series(samples, source, positions, mark=STALE):
    for one, row in samples.items():
        if one.source == source and one.name != "up":
            for position in positions:
                row[position] = mark


def _lose(samples, source, positions, loss):
    answer, mark = LOSSES[loss]
    (row,) = [row for one, row in samples.items() if up(*source).selects(one)]
    for position in positions:
        row[position] = answer
    _end_series(samples, source, positions, mark)


def _test(name, step, samples, checks):
    """Return a test of promtool; a check is a time, an expression and the alerts that it finds."""
    return {
        "name": name,
        "interval": f"{step}s",
        "input_series": [
            {"series": str(one), "values": _series.notation(row)} for one, row in samples.items()
        ],
        "promql_expr_test": [
            {
                "expr": f"group by (alertname) ({expression})",
                "eval_time": moment,
                "exp_samples": [{"labels": f'{{alertname="{a}"}}', "value": 1} for a in alerts],
            }
            for moment, expression, alerts in checks
        ],
    }


def _scene_test(healthy, scene):
    fired = f"count_over_time({FIRING}[{MINUTES}m])"
    check = (f"{MINUTES}m", fired, scene.alerts)
    return _test(scene.name, scene.step_seconds, _samples(healthy, scene), [check])


def test_every_alert_has_a_scene(rules):
    """An alert that no test has seen fire cannot be trusted; test_full_disk.py plays one more."""
    known = {rule["alert"] for rule in _rules(rules) if "for" in rule} - {"SupervisionAveugle"}

    assert known == {name for scene in SCENES for name in scene.alerts}


@pytest.mark.lengthy
def test_cluster_has_every_metric_that_a_rule_reads(healthy, names):
    assert names - OPTIONAL - {one.name for one in healthy.values} == set()


@pytest.mark.lengthy
def test_files_are_rewritten_as_often_as_the_quiet_days_assume(healthy):
    ages = {
        one.label("file").rpartition("/")[2]: -value
        for one, value in healthy.values.items()
        if one.name == "node_textfile_mtime_seconds"
    }

    assert [name for name, age in ages.items() if age > _series.REWRITTEN_SECONDS[name] + 60] == []


@pytest.mark.lengthy
def test_nothing_fires_during_quiet_weeks(healthy, play):
    """A pending alert counts too, since the rules are only evaluated about once an hour."""
    step = 120
    samples = _quiet(healthy, step, QUIET_DAYS * DAY // step + 1)
    check = (f"{QUIET_DAYS}d", f'count_over_time(ALERTS{{gravite!="aucune"}}[{QUIET_DAYS}d])', ())

    play("62m", [_test("semaines calmes", step, samples, [check])])


@pytest.mark.lengthy
def test_harmless_scenes_alert_nobody(healthy, play):
    """They are evaluated as often as in config/watch/prometheus.yml.j2."""
    play("5s", [_scene_test(healthy, scene) for scene in SCENES if not scene.alerts])


@pytest.mark.lengthy
def test_each_fault_fires_its_own_alerts(healthy, play):
    play("1m", [_scene_test(healthy, scene) for scene in SCENES if scene.alerts])


@pytest.mark.lengthy
@pytest.mark.parametrize("loss", LOSSES)
def test_lost_source_is_an_alert(healthy, play, loss):
    tests = []
    for job, node in dict(one.source for one in healthy.values if one.name == "up").items():
        samples = _samples(healthy, Scene("", {}))
        _lose(samples, (job, node), range(12, MINUTES * 60 // STEP_SECONDS + 1), loss)
        names = 'alertname=~"NoeudMuet|MesuresAbsentes"'
        told = f'ALERTS{{{names}, alertstate="firing", job="{job}", instance="{node}"}}'
        renamed = f'label_replace(count({told}), "alertname", "une", "", "")'
        tests.append(_test(job, STEP_SECONDS, samples, [(f"{MINUTES}m", renamed, ["une"])]))

    play("1m", tests)


@pytest.mark.lengthy
@pytest.mark.parametrize("loss", LOSSES)
def test_lost_source_ends_no_alert(healthy, play, loss):
    """The alert fires all the while, and ends once its source shows that the fault is gone."""
    back, end = MINUTES + LOST_MINUTES, 2 * MINUTES + LOST_MINUTES
    positions = range(MINUTES * 60 // STEP_SECONDS + 1, back * 60 // STEP_SECONDS + 1)
    tests = []
    for scene in SCENES:
        alerts = set(scene.alerts) - NOT_HELD
        if loss == "vide":
            alerts.discard("NoeudMuet")  # its source answers
        samples = _samples(healthy, scene, end)
        changed = [one for selector in scene.changes for one in filter(selector.selects, samples)]
        sources = {one.source for one in changed if one.label("job")}
        if not alerts or not sources or any(one.name == "up" for one in changed):
            continue
        for source in sources:
            _lose(samples, source, positions, loss)
        firing = f'ALERTS{{alertstate="firing", alertname=~"{"|".join(alerts)}"}}'
        throughout = f"count_over_time({firing}[{LOST_MINUTES}m]) > {LOST_MINUTES}"
        checks = [(f"{back}m", throughout, alerts), (f"{end}m", firing, ())]
        tests.append(_test(scene.name, scene.step_seconds, samples, checks))

    assert len(tests) > len(SCENES) // 3
    play("1m", tests)
