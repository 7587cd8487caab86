"""The manual's tables that the model holds are generated; ``--write-golden`` writes them again.

A page names a table in a comment, `<!-- table: NAME -->`, and ends it with `<!-- end -->`.
"""

from __future__ import annotations

import math
import re
from collections import defaultdict

import pytest

from citadelle.audit.inspection import privileges
from citadelle.base.workspace import ROOT
from citadelle.databases.masking import rules
from citadelle.model.env import defaults
from citadelle.model.network.flows import FLOWS, LOOKUPS, WATCH_PAIR_FLOWS
from citadelle.model.network.listeners import LISTENERS, WATCH_PAIR_LISTENERS
from citadelle.model.settings import FIELDS
from citadelle.model.topology.credentials import CREDENTIALS, PASSWORD_LISTENERS
from citadelle.shared import thresholds
from tests.unit import factory

DOCS = ROOT / "docs"
ALERTS = ROOT / "config" / "watch" / "alertes.yml.j2"
GENERATED = re.compile(r"^<!-- table: ([\w-]+) -->\n.*?^<!-- end -->$", re.MULTILINE | re.DOTALL)
COLUMN_KINDS = {
    "text": "texte",
    "integer": "entier",
    "uuid": "UUID",
    "binary": "`bytea`",
    "moment": "date",
    "range": "plage de dates",
}
# The runbooks give the thresholds that only an alert reads.
MEASURES = {
    "REPLICA_LAG_BYTES": "retard d'un réplica (mentionné par la page)",
    "SLOT_WAL_BYTES": "WAL que retient un slot",
    "BACKUP_DELAY_SECONDS": "retard de la sauvegarde prévue",
    "COPY_AGE_SECONDS": "âge de la copie du dépôt",
    "DRILL_AGE_DAYS": "âge du test de restauration",
    "DISK_FREE_PERCENT": "place libre sur un disque",
    "DISK_LEFT_DAYS": "délai avant qu'un disque soit plein",
    "CLOCK_SKEW_SECONDS": "décalage d'une horloge",
    "CONNECTIONS_PERCENT": "connexions prises",
    "POOL_WAIT_SECONDS": "attente au pooler",
    "LOCK_WAIT_SECONDS": "attente derrière un verrou",
    "TRANSACTION_SECONDS": "durée d'une transaction, même préparée",
    "HELD_XID_AGE": "transactions que `VACUUM` ne peut pas nettoyer",
    "XID_AGE": "transactions sans gel (wraparound)",
    "MULTIXACT_AGE": "multixacts sans gel",
    "NOTIFY_QUEUE_PERCENT": "file de `NOTIFY` (ou 128 Mio)",
    "SEQUENCE_PERCENT": "valeurs prises d'une séquence ou d'une colonne entière",
    "BLOAT_PERCENT": "bloat d'une table ou d'un index (et 20 Mo)",
}
# The last word of a threshold's name gives its units, the largest first.
UNITS = {
    "BYTES": {"Gio": 2**30, "Mio": 2**20, "ko": 1000},
    "SECONDS": {"h": 3600, "min": 60, "s": 1},
    "DAYS": {"jours": 1},
    "PERCENT": {"%": 1},
    "AGE": {"milliard": 10**9, "million": 10**6},
    "LOGINS": {"connexions": 1},
}


def code(names):
    """Return names as a list of code spans."""
    return ", ".join(f"`{name}`" for name in names)


def flows():
    ports = defaults()
    yield "De", "Vers", "Réseau", "Port", "Chiffrement", "Authentification"
    for flow in (*FLOWS, *WATCH_PAIR_FLOWS):
        port = f"`{flow.port}` ({ports[flow.port]})"
        yield flow.source, flow.target, flow.network, port, flow.encryption, flow.proof
    for flow in LOOKUPS:
        yield flow.source, flow.target, flow.network, flow.port, flow.encryption, flow.proof


def listeners():
    ports = defaultdict(list)
    for listener in (*LISTENERS, *WATCH_PAIR_LISTENERS):
        authority = f"`{listener.client_plane}`" if listener.client_plane else "aucune autorité"
        demand = (f"`{listener.server_plane}`", f"{authority}, {listener.client_auth}")
        if listener.port not in ports[demand]:
            ports[demand].append(listener.port)
    yield "Ports", "Autorité du serveur", "Certificat du client"
    for demand, names in ports.items():
        yield code(names), *demand


def secrets():
    yield "Secret", "Ce qu'il ouvre", "Conteneurs qui l'ont en clair"
    for credential in CREDENTIALS:
        opened = " ; ".join(PASSWORD_LISTENERS[name] for name in credential.listeners)
        holders = code(credential.holders) or "aucun"
        if credential.node_kind:
            holders += f" de `{credential.node_kind}`"
        yield f"`{credential.secret}`", opened, holders


def capabilities():
    containers = defaultdict(set)
    for container in privileges.expected_containers(factory.topology()):
        added = code(sorted(container.rights.added)) or "aucune"
        containers[added].add(re.sub(r"\d", "N", container.name))
    yield "Conteneurs", "Capacités au démarrage"
    for added, names in sorted(containers.items()):
        yield code(sorted(names)), added


def bounds():
    """The bounds are those that the refusal of a value gives the operator."""
    yield "Variable", "Défaut", "Minimum", "Maximum"
    for name, field in FIELDS.items():
        if field.metadata["kind"] == "integer" and not name.endswith("_PORT"):
            with pytest.raises(ValueError, match="entre") as refusal:
                field.metadata["parse"]("-1")
            low, high = re.search(r"entre (\d+) et (\d+)", str(refusal.value)).groups()
            yield f"`{name}`", defaults()[name], low, high


def mask_rules():
    yield "Règle", "Synonymes", "Types de colonne", "Variante"
    for action in rules.Action:
        if action in (rules.Action.TODO, rules.Action.SUBSTITUTE):
            continue
        synonyms = [word for word, meant in rules.WORDS.items() if meant is action]
        synonyms.remove(action)
        kinds = ", ".join(COLUMN_KINDS[kind] for kind in rules.KINDS.get(action, ()))
        style = f"`{{{action}: {rules.STYLES[action]}}}`" if action in rules.STYLES else ""
        yield f"`{action}`", code(synonyms), kinds or "tous", style


def level(name, field):
    """Return one level of a threshold as the manual writes it."""
    value = getattr(getattr(thresholds, name), field)
    if math.isnan(value):
        return ""
    units = UNITS[name.rpartition("_")[2]]
    unit = next((unit for unit, size in units.items() if value >= size), [*units][-1])
    text = f"{value / units[unit]:g} {unit}".replace(".", ",")
    return re.sub(r"^(\d{2,} million)$", r"\1s", text)


def levels():
    fields = ("notice", "warning", "urgent", "alert", "switchover")
    yield "Mesure", "Mention", "Avertissement", "Urgence", "Alerte", "Switchover refusé"
    for name, value in vars(thresholds).items():
        if isinstance(value, thresholds.Threshold):
            cells = {field: level(name, field) for field in fields}
            if any(text for field, text in cells.items() if field != "alert"):
                yield MEASURES[name], *cells.values()


TABLES = {
    "bounds": bounds,
    "capabilities": capabilities,
    "flows": flows,
    "listeners": listeners,
    "mask-rules": mask_rules,
    "secrets": secrets,
    "thresholds": levels,
}
PAGES = [page for page in sorted(DOCS.glob("*.md")) if GENERATED.search(page.read_text("utf-8"))]


def generated(match):
    """Return the table that a comment names, between its two comments."""
    head, *rows = (f"| {' | '.join(cells)} |" for cells in TABLES[match[1]]())
    rule = "|---" * (head.count("|") - 1) + "|"
    return "\n".join([f"<!-- table: {match[1]} -->", "", head, rule, *rows, "", "<!-- end -->"])


def check(page, expected, write_golden):
    """Compare a page with what it should hold, after writing that if asked."""
    if write_golden:
        page.write_text(expected, encoding="utf-8")

    assert page.read_text(encoding="utf-8") == expected, "stale: run this with --write-golden"


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_tables_are_current(page, write_golden):
    check(page, GENERATED.sub(generated, page.read_text(encoding="utf-8")), write_golden)


def test_every_table_is_on_one_page():
    named = [name for page in PAGES for name in GENERATED.findall(page.read_text(encoding="utf-8"))]

    assert sorted(named) == sorted(TABLES)


def test_every_alert_has_its_runbook(write_golden):
    """Runbooks follow the order of the rules, and begin with the severity and the delay."""
    page = DOCS / "alertes.md"
    rule = r"alert: (\w+)\n.*?for: (\d+)(\w)\n.*?gravite: (\w+)"
    alerts = re.findall(rule, ALERTS.read_text(encoding="utf-8"), re.DOTALL)
    units = {"s": "s", "m": "min"}
    text = page.read_text(encoding="utf-8")
    for name, count, unit, severity in alerts:
        opening = f"### {name}\n\n{severity.capitalize()}, après {count} {units[unit]}. "
        text = re.sub(rf"### {name}\n\n(\w+, après \d+ \w+\. )?", opening, text)

    assert re.findall(r"^### (\w+)$", text, re.MULTILINE) == [alert[0] for alert in alerts]
    check(page, text, write_golden)


def test_runbook_gives_the_threshold_of_its_alert():
    sections = re.split(r"^### ", (DOCS / "alertes.md").read_text("utf-8"), flags=re.MULTILINE)
    runbooks = {text.split()[0]: " ".join(text.split()) for text in sections}
    rules = ALERTS.read_text(encoding="utf-8").split("- alert: ")[1:]
    wanted = [
        (rule.split()[0], level(name, "alert"))
        for rule in rules
        for name in re.findall(r"thresholds\.(\w+)\.alert", rule)
    ]

    assert wanted
    assert [(name, text) for name, text in wanted if f" {text}" not in runbooks[name]] == []
