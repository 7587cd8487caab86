"""Test Alertmanager's configuration when .env names a recipient.

The golden files cover the case without one.
"""

from __future__ import annotations

import pytest
import yaml

from citadelle.deploy import render
from citadelle.lab.wire import receivers
from citadelle.model.env import env_file
from tests.laboratory import CONTAINERS
from tests.unit import factory
from tests.unit.env_files import refusal

RECEIVERS = receivers.alert_variables("192.0.2.25")
(SENDER,) = [c for c in CONTAINERS if c.role == "alerts"]


def test_both_ways_are_described() -> None:
    """Mail and webhook use the certificate name, the account and the token from .env."""
    text = render.files(factory.topology(**RECEIVERS), SENDER, "")["alertmanager.yml"]
    receivers = {receiver["name"]: receiver for receiver in yaml.safe_load(text)["receivers"]}
    (mail,) = receivers["dba@hopital.invalid"]["email_configs"]
    (webhook,) = receivers["maison"]["webhook_configs"]

    assert mail["smarthost"] == "collecteur:465"
    assert mail["auth_password"] == RECEIVERS["ALERT_MAIL_PASSWORD"]
    assert mail["text"].startswith("{{ range .Alerts.Firing }}{{ .Annotations.resume }}\nÀ faire")
    assert webhook["url"] == "https://collecteur:443/astreinte"
    assert webhook["http_config"]["authorization"] == {
        "credentials": RECEIVERS["ALERT_WEBHOOK_TOKEN"]
    }


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"ALERT_MAIL_FROM": "a@b.fr,c@d.fr"}, "une seule adresse"),
        ({"ALERT_MAIL_PASSWORD": ""}, "ALERT_MAIL_PASSWORD est vide"),
        ({"ALERT_WEBHOOK_ADDRESS": "192.0.2.26"}, "un nom, deux adresses"),
        ({"ALERT_MAIL_ADDRESS": "127.0.0.1"}, "c'est lui-même"),
        ({"ALERT_WEBHOOK_PATH": "/50%"}, "un chemin commence par"),
    ],
)
def test_what_would_send_nothing_is_refused(changes: dict[str, str], words: str) -> None:
    assert words in refusal(**RECEIVERS | changes)


def test_every_alert_links_to_its_runbook() -> None:
    (watcher,) = [c for c in CONTAINERS if c.role == "watch"]
    topology = factory.topology(**RECEIVERS)
    groups = yaml.safe_load(render.files(topology, watcher, "")["alertes.yml"])["groups"]

    for rule in (rule for group in groups for rule in group["rules"] if "for" in rule):
        assert rule["annotations"]["runbook"] == f"docs/alertes.md#{rule['alert'].lower()}"
    assert ".Annotations.runbook" in render.files(topology, SENDER, "")["alertmanager.yml"]


def test_no_alert_is_judged_by_a_blind_prometheus() -> None:
    """It would announce an end. Each rule needs `held`, or else `or_fail`."""
    (watcher,) = [c for c in CONTAINERS if c.role == "watch"]
    rules = render.files(factory.topology(**RECEIVERS), watcher, "")["alertes.yml"]
    first, *other_groups = yaml.safe_load(rules)["groups"]
    blind, *alerts = (rule for rule in first["rules"] if "alert" in rule)

    assert blind["alert"] == "SupervisionAveugle"
    assert [rule["alert"] for rule in alerts if "supervision:ecrit" not in rule["expr"]] == []
    assert not any("alert" in rule for group in other_groups for rule in group["rules"])


def test_path_of_the_webhook_is_hidden() -> None:
    """It often is the webhook's only secret."""
    settings = factory.topology(**RECEIVERS).settings

    assert "ALERT_WEBHOOK_PATH" in settings.secrets()
    assert settings.masked().alert_webhook_path.reveal() == "[ALERT_WEBHOOK_PATH]"


@pytest.mark.parametrize(
    "missing", ["ALERT_MAIL_NAME", "ALERT_MAIL_FROM", "ALERT_MAIL_TO", "ALERT_WEBHOOK_NAME"]
)
def test_half_an_address_is_refused(missing: str) -> None:
    """No alert would be sent, and nobody would notice."""
    assert f"_ADDRESS est défini, {missing} est vide" in refusal(**RECEIVERS | {missing: ""})


@pytest.mark.parametrize(
    ("typed", "addresses"),
    [
        ("a@b.fr.", "a@b.fr"),
        ("Astreinte <a@b.fr>; jean.d'arc@b.fr", "a@b.fr jean.d'arc@b.fr"),
        ("jean.d\u2019arc@B.FR", "jean.d'arc@b.fr"),
        ('"Dupont, Hélène" <h@b.fr>, <c@b.fr>.', "h@b.fr c@b.fr"),
        ("a@b.fr (nuit, week-end); mailto:c@b.fr;", "a@b.fr c@b.fr"),
        ("a@b.fr c@b.fr\nd@b.fr, a@b.fr", "a@b.fr c@b.fr d@b.fr"),
        ("'a@b.fr' <a@b.fr>; 'c@b.fr'", "a@b.fr c@b.fr"),
        ("r&d+dba@localhost", "r&d+dba@localhost"),
    ],
)
def test_recipients_become_bare_addresses(typed: str, addresses: str) -> None:
    settings = factory.topology(**RECEIVERS | {"ALERT_MAIL_TO": typed}).settings

    assert settings.alert_mail_to == tuple(addresses.split())


@pytest.mark.parametrize(
    ("typed", "words"),
    [
        ("astreinte, a@b.fr", "« astreinte » n'est pas une adresse"),
        ("a@b.fr Astreinte <c@b.fr>", "séparez les adresses"),
        ("A <a@b.fr> C <c@b.fr>", "n'est pas une adresse"),
        ("Astreinte <a@b.fr", "n'est pas une adresse"),
        ("hélène@b.fr", "sans accent"),
        ("{{a}}@b.fr", "n'est pas une adresse"),
    ],
)
def test_no_recipient_is_dropped_silently(typed: str, words: str) -> None:
    assert words in refusal(**RECEIVERS | {"ALERT_MAIL_TO": typed})


@pytest.mark.parametrize("path", ["/bot123:AbC/send?chat=1", "/v1/a:b@c/(d)'e'?f[0]=%2F"])
def test_path_of_the_webhook_is_kept_as_typed(path: str) -> None:
    topology = factory.topology(**RECEIVERS | {"ALERT_WEBHOOK_PATH": path})

    assert topology.settings.alert_webhook_path.reveal() == path


@pytest.mark.parametrize(
    "url", ["https://chat.example/hooks/JETON", "chat.example?t=JETON", "dba:JETON@chat.example"]
)
@pytest.mark.parametrize(
    "name",
    [
        *("ALERT_WEBHOOK_ADDRESS", "ALERT_WEBHOOK_NAME", "ALERT_WEBHOOK_PORT"),
        *("ALERT_WEBHOOK_PATH", "ALERT_MAIL_TO", "LDAP_ADDRESS", "IMPORT_ADDRESS"),
    ],
)
def test_refusal_of_a_url_hides_its_token(name: str, url: str) -> None:
    assert "JETON" not in refusal(**RECEIVERS | {name: url})


@pytest.mark.parametrize("url", ["https://chat.example/hooks/a", "chat.example:8443"])
def test_refusal_of_a_url_names_the_variables_of_its_parts(url: str) -> None:
    said = refusal(**RECEIVERS | {"ALERT_WEBHOOK_ADDRESS": url})

    assert "son port dans ALERT_WEBHOOK_PORT, le chemin dans ALERT_WEBHOOK_PATH" in said


def _routed(topology) -> dict:
    return yaml.safe_load(render.files(topology, SENDER, "")["alertmanager.yml"])


def test_each_mailbox_has_its_own_route_and_message() -> None:
    """Alertmanager gives up a whole message when the relay refuses one of its recipients."""
    config = _routed(factory.topology(**RECEIVERS))
    mailboxes = RECEIVERS["ALERT_MAIL_TO"].split(",")
    sent_to = {
        r["name"]: [c["to"] for c in r.get("email_configs", ())] for r in config["receivers"]
    }
    continued = [route["receiver"] for route in config["route"]["routes"] if route.get("continue")]

    assert [sent_to[address] for address in mailboxes] == [[address] for address in mailboxes]
    assert continued == [*mailboxes, "maison"]


def test_relay_is_greeted_with_a_full_name() -> None:
    values = factory.env(**RECEIVERS, CLUSTER_NAME="dpi_prod")

    assert env_file.parse(values).mail_hello == "dpi-prod.hopital.invalid"
