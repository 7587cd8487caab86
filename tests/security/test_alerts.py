"""Test that an alert goes from Prometheus to a mailbox and a webhook outside the cluster."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator

import pytest

from citadelle.apply.components import readiness
from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.lab.wire import receivers
from citadelle.model.cluster import Cluster
from tests.watch import _nagios

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

# The alert needs ten seconds without a primary, plus scraping, evaluation, grouping and sending.
TOLD_SECONDS = 60


@pytest.fixture(scope="module")
def received(copy: Cluster) -> Iterator[str]:
    """Pause every gateway until the alert arrives by mail and webhook; yield what arrived."""
    gateways = [copy.topology.container(name) for name in copy.topology.gateways]

    def missing() -> str | None:
        said = receivers.received_alerts(copy).splitlines()
        found = {line.split()[1] for line in said if "AucunPrimaire" in line}
        return ", ".join({*copy.settings.alert_mail_to, "/astreinte"} - found) or None

    with receivers.alert_servers(copy):
        engine.cli.docker("pause", *gateways)
        try:
            wait_until(missing, "Alerte « AucunPrimaire »", TOLD_SECONDS)
            if _nagios.installed():
                assert _nagios.check(copy, "AucunPrimaire") == _nagios.CRITICAL
        finally:
            engine.cli.docker("unpause", *gateways)
            # Wait for the load balancers' next checks, so that the next test finds a working
            # cluster.
            readiness.wait_settled(copy)
        yield receivers.received_alerts(copy)


def test_mail_says_what_to_do(received: str) -> None:
    """The mail goes to every recipient, in French, and describes the effect on users."""
    assert "COURRIEL astreinte@hopital.invalid [security-" in received
    assert "COURRIEL dba@hopital.invalid [security-" in received
    assert "] critique : AucunPrimaire\n" in received
    assert "\nAucun primaire : les applications n'écrivent plus.\n" in received
    assert "À faire : « invoke status »" in received


def test_mail_password_and_webhook_token_reach_their_servers(copy: Cluster, received: str) -> None:
    s = copy.settings
    assert s.alert_mail_password
    assert s.alert_webhook_token
    secrets = {"COMPTE citadelle": s.alert_mail_password, "JETON": s.alert_webhook_token}
    shown = [f"{k} {hashlib.sha256(v.reveal().encode()).hexdigest()}" for k, v in secrets.items()]

    assert [line for line in shown if line not in received] == []
