"""Test that a Prometheus that is stopped, or whose disk is full, announces the end of no alert.

With CITADELLE_WATCH_IMAGE, these tests need no cluster.
"""

import time

import pytest

from tests.watch import _monitors

pytestmark = pytest.mark.slow

DAMAGED, LOST = "SauvegardeAbimee", "FichiersPerdus"
# Prometheus remembers a sample for five minutes, and Alertmanager an alert for four.
FORGOTTEN_SECONDS = 8 * 60 / _monitors.SPEED
# Prometheus repeats an end each minute, and Alertmanager sends its changes as often.
REPEATED_SECONDS = 3 * 60 / _monitors.SPEED


def stays_firing(monitors, seconds):
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        assert monitors.told(DAMAGED) == ["firing"]
        time.sleep(2)


def test_end_is_announced_only_when_the_condition_has_ended(request, tmp_path):
    with _monitors.running(_monitors.watch_image(request), tmp_path) as monitors:
        monitors.publish(citadelle_repository_damaged=1)
        monitors.expect(DAMAGED, ["firing"])

        # The other node still tells what begins and what ends.
        monitors.fill("watch1")
        monitors.publish(citadelle_repository_damaged=1, citadelle_repository_lost_files=1)
        monitors.expect(LOST, ["firing"])
        monitors.publish(citadelle_repository_damaged=1, citadelle_repository_lost_files=0)
        monitors.expect(LOST, ["firing", "resolved"])
        stays_firing(monitors, FORGOTTEN_SECONDS)

        # Now no Prometheus repeats the alert.
        monitors.crash("watch2")
        stays_firing(monitors, FORGOTTEN_SECONDS)

        # Its first rules run before it has read its sources again.
        monitors.free("watch1")
        stays_firing(monitors, REPEATED_SECONDS)

        monitors.publish(citadelle_repository_damaged=0)
        monitors.expect(DAMAGED, ["firing", "resolved"])


def test_no_end_is_announced_while_no_prometheus_runs(request, tmp_path):
    with _monitors.running(_monitors.watch_image(request), tmp_path) as monitors:
        monitors.publish(citadelle_repository_damaged=1)
        monitors.expect(DAMAGED, ["firing"])

        monitors.signal("STOP", *_monitors.NODES)
        stays_firing(monitors, FORGOTTEN_SECONDS)
        monitors.expect("SupervisionAveugle", ["firing"], "watch1")

        monitors.signal("CONT", "watch1")
        monitors.expect("SupervisionAveugle", ["firing", "resolved"], "watch1")
        stays_firing(monitors, REPEATED_SECONDS)
        monitors.publish(citadelle_repository_damaged=0)
        monitors.expect(DAMAGED, ["firing", "resolved"])
