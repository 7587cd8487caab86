"""Test that an alert goes from Prometheus to a mailbox and a webhook outside the cluster."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator

import pytest

from citadelle.apply import readiness
from citadelle.base.progress import wait_until
from citadelle.clients import engine
from citadelle.lab.wire import receivers
from citadelle.model.cluster import Cluster
from tests.watch import _nagios

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

# Ten seconds without a primary, and what it takes to see, judge, gather and send.
TOLD_SECONDS = 60


@pytest.fixture(scope="module")
def told(copy: Cluster) -> Iterator[str]:
    """Keep the supervision from every PostgreSQL until it has told both of its readers."""
    gateways = [copy.topology.container(name) for name in copy.topology.gateways]

    def missing() -> str | None:
        said = receivers.received_alerts(copy).splitlines()
        found = {line.split()[0] for line in said if "AucunPrimaire" in line}
        return ", ".join({"COURRIEL", "WEBHOOK"} - found) or None

    with receivers.alert_servers(copy):
        engine.cli.docker("pause", *gateways)
        try:
            wait_until(missing, "Alerte « AucunPrimaire »", TOLD_SECONDS)
            if _nagios.installed():
                assert _nagios.check(copy, "AucunPrimaire") == _nagios.CRITICAL
        finally:
            engine.cli.docker("unpause", *gateways)
            # The load balancers look again every second or two: the next test finds it serving.
            readiness.wait_settled(copy)
        yield receivers.received_alerts(copy)


def test_mail_says_what_to_do(told: str) -> None:
    """To everybody on the list, in French, with what users feel."""
    assert "COURRIEL astreinte@hopital.invalid dba@hopital.invalid [security-" in told
    assert "] critique : AucunPrimaire\n" in told
    assert "\nAucun primaire : les applications n'écrivent plus.\n" in told
    assert "À faire : « invoke status »" in told


def test_secrets_of_the_house_are_shown_to_it(copy: Cluster, told: str) -> None:
    """The relay's password and the webhook's token."""
    s = copy.settings
    assert s.alert_mail_password
    assert s.alert_webhook_token
    secrets = {"COMPTE citadelle": s.alert_mail_password, "JETON": s.alert_webhook_token}
    shown = [f"{k} {hashlib.sha256(v.reveal().encode()).hexdigest()}" for k, v in secrets.items()]

    assert [line for line in shown if line not in told] == []
