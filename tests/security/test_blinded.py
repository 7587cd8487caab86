"""Test that monitoring reports when it cannot collect, and never shows stale data as current."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.clients.prometheus import Prometheus
from citadelle.model.cluster import Cluster
from tests.watch import _browser

pytestmark = [
    pytest.mark.disruptive,
    pytest.mark.slow,
    pytest.mark.skipif(not _browser.installed(), reason="apt install chromium"),
]

# This covers two of the longest scrape intervals, plus the scrape timeout.
BLIND_SECONDS = 60
FIGURES = re.compile(r'<dl id="sauvegardes">(.*?)</dl>', re.DOTALL)


def _page(copy: Cluster, scratch: Path) -> str:
    with _browser.browser(Prometheus(copy)) as browser:
        return browser.open(scratch)[0]


def _bound_writes(copy: Cluster, size: str) -> None:
    """Limit the size of the files that Prometheus writes, to simulate a full disk."""
    container = copy.topology.container(copy.topology.watch[0])
    engine.execute(container, "prlimit", "--pid=1", f"--fsize={size}:")


def test_source_that_hangs_is_unknown(copy: Cluster, tmp_path: Path) -> None:
    """The exporter accepts connections without answering, and its last values are recent."""
    source = copy.topology.container(f"{copy.topology.backup[0]}-metrics")
    prometheus = Prometheus(copy)
    engine.cli.docker("pause", source)
    try:
        wait_until(
            lambda: None if prometheus.query('up{job="depot"} == 0') else "répond encore",
            "Source muette",
            BLIND_SECONDS,
        )
        figures = FIGURES.search(_page(copy, tmp_path))
    finally:
        engine.cli.docker("unpause", source)

    assert figures
    assert {*re.findall("<dd>(.*?)</dd>", figures[1])} == {"inconnu"}


def test_page_reports_that_a_full_disk_stops_the_measurements(
    copy: Cluster, tmp_path: Path
) -> None:
    """Prometheus would otherwise keep answering with old values."""

    def shown() -> str | None:
        try:
            # Set the limit each time, because a restarted Prometheus does not have it.
            _bound_writes(copy, "1")
            page = _page(copy, tmp_path)
        except CitadelleError as error:
            return str(error)
        return None if "la supervision ne donne plus de mesures" in page else "encore des mesures"

    try:
        wait_until(shown, "Page qui dit ne plus rien savoir", BLIND_SECONDS)
    finally:
        # Retry, because Prometheus may be restarting.
        wait_until(lambda: _bound_writes(copy, "unlimited"), "Prometheus", BLIND_SECONDS)
