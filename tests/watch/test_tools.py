"""Test the integration with a site's own tools: Nagios, another Prometheus and Grafana."""

from __future__ import annotations

import json

import pytest

from citadelle.base.waiting import wait_until
from citadelle.base.workspace import ROOT
from citadelle.clients.prometheus import Prometheus
from citadelle.model.cluster import Cluster
from citadelle.observe import alerts
from tests.target import needs_watch
from tests.watch import _nagios

pytestmark = [pytest.mark.essential, needs_watch]

DASHBOARD = json.loads((ROOT / "config" / "clients" / "grafana.json").read_text(encoding="utf-8"))
QUERIES = {panel["title"]: panel["targets"][0]["expr"] for panel in DASHBOARD["panels"]}
# This allows two rounds of the least frequent scrape, and one more since a rate needs two samples.
ROUNDS_SECONDS = 190
# Rules are evaluated every five seconds, so an alert may briefly outlast its cause.
JUDGED_SECONDS = 15
nagios = pytest.mark.skipif(
    not _nagios.installed(), reason="apt install monitoring-plugins-standard"
)


@nagios
def test_every_alert_has_its_check(cluster: Cluster) -> None:
    """Every check is OK on a healthy cluster."""

    def firing() -> str | None:
        names = alerts.names(cluster)
        return ", ".join(n for n in names if _nagios.check(cluster, n) != _nagios.OK) or None

    # The logins that earlier stages had refused count for two minutes, plus one scrape.
    refusals_seconds = 135
    wait_until(firing, "Alertes éteintes", refusals_seconds + JUDGED_SECONDS)


@nagios
def test_silence_is_no_good_news(cluster: Cluster) -> None:
    """With a wrong password, the cluster's state is unknown and must not be reported as OK."""
    assert _nagios.check(cluster, "AucunPrimaire", "pas-le-bon") == _nagios.CRITICAL


def test_another_prometheus_gets_everything(prometheus: Prometheus) -> None:
    """The request is the one that docs/supervision.md gives."""
    text = prometheus.ask("/federate?match[]=%7B__name__%21%3D%22%22%7D").text

    assert 'patroni_primary{datacentre="' in text
    # This metric comes from a recording rule instead of an exporter.
    assert "citadelle_certificate_end_timestamp_seconds{" in text


@pytest.mark.parametrize("title", QUERIES)
def test_panel_of_grafana_has_data(prometheus: Prometheus, title: str) -> None:
    """A metric that was renamed would leave the panel empty for ever."""
    query = QUERIES[title].replace("$__rate_interval", "1m")

    wait_until(lambda: None if prometheus.query(query) else "vide", title, ROUNDS_SECONDS)
