"""Each of the eight markers, as releases wrote it, is named with the command that resumes it."""

import json
from types import SimpleNamespace

import pytest

from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.databases import accounts
from citadelle.databases.dump import load_state
from citadelle.deploy import containers
from citadelle.observe import operations
from citadelle.observe.operations import Kind, Step, maintenance_state, restore_state
from citadelle.observe.operations.maintenance_state import Maintenance
from citadelle.recovery.restore import in_place
from tests.unit import factory

TAKEOVER = {"node": "pg3", "lost": "dc1", "started": "2026-11-28", "timeline": 2, "foreseen": ""}
UPGRADE = {"before": "17", "to": "18", "node": "pg1", "kept": "pg2", "at": "2026-12-17T10:41:00Z"}


@pytest.fixture
def site(monkeypatch, tmp_path):
    """Return a fake site whose components report the markers that a test sets."""
    found = SimpleNamespace(
        cluster=factory.cluster(Home(tmp_path)), restore="", loads={}, copy=None, maintenance=None
    )

    def find(name):
        if not name.endswith("-copy"):
            return [SimpleNamespace(running=True)]
        return [SimpleNamespace(labels={"request": found.copy})] if found.copy else []

    monkeypatch.setattr(engine.containers, "find", find)
    monkeypatch.setattr(engine, "execute", lambda *_, **__: found.restore)
    monkeypatch.setattr(restore_state, "read", lambda one: restore_state.peek(one, one.pg))
    monkeypatch.setattr(load_state, "run_sql", lambda *_, **__: json.dumps(found.loads))
    monkeypatch.setattr(accounts, "was_opened", lambda *_: True)
    monkeypatch.setattr(maintenance_state, "read", lambda _: found.maintenance)
    monkeypatch.setattr(containers, "unreachable", lambda *_: [])
    return found


def write(site, marker, content):
    """Put a marker where it belongs: in a file of build/, or on a component."""
    if hasattr(site, marker):
        setattr(site, marker, content)
    else:
        text = content if isinstance(content, str) else json.dumps(content)
        files.replace(site.cluster.home.build / marker, text.encode())


def listed(site):
    """Return the kind and the command of what `status` would show."""
    states = dict.fromkeys(site.cluster.topology.container_names, "healthy")
    found = operations.in_progress(site.cluster, states, "pg1", site.maintenance)
    assert all(one.command.removeprefix("invoke upgrade ") in one.message for one in found)
    return [(one.kind, one.command) for one in found]


def refused(site):
    """Return the steps that are refused on pg1."""
    steps = set()
    for step in Step:
        try:
            operations.check(site.cluster, step, "pg1")
        except CitadelleError:
            steps.add(step)
    return steps


HERE = factory.topology().machine("pg1").name
RESTORE_STEPS = {Step.START_POSTGRES, Step.COPY_REPLICA, Step.REPLACE_RESTORE}
TAKEOVER_STEPS = {*Step} - RESTORE_STEPS
UPGRADE_STEPS = TAKEOVER_STEPS - {Step.UPGRADE}
DRAINED_STEPS = {Step.RESTART_NODE, Step.REBUILD_NODE, Step.ROTATE, Step.RESTORE}
MARKERS = [
    ("secours.json", TAKEOVER, "takeover", "dr.promote --node pg3", TAKEOVER_STEPS),
    ("secours.json", TAKEOVER | {"finished": "x"}, "takeover", "dr.failback", TAKEOVER_STEPS),
    ("version.json", UPGRADE | {"stage": "en cours"}, "upgrade", "upgrade --to 18", UPGRADE_STEPS),
    ("version.json", UPGRADE | {"stage": "à finir"}, "upgrade", "upgrade --to 18", set()),
    ("version.json", UPGRADE | {"stage": "faite"}, "upgrade", "upgrade --keep", set()),
    (
        "version.json",
        UPGRADE | {"stage": "retour en cours"},
        "upgrade",
        "upgrade --back",
        UPGRADE_STEPS,
    ),
    ("version.json", UPGRADE | {"stage": "retour à finir"}, "upgrade", "upgrade --back", set()),
    ("rotation.env", "ETCD_ROOT_PASSWORD=ancien\n", "rotation", "rotate --passwords", set()),
    ("maintenance", Maintenance(HERE, "a", "b"), "maintenance", "machines.resume", DRAINED_STEPS),
    (
        "maintenance",
        Maintenance("autre", "a", "b", boot="1"),
        "maintenance",
        "machines.reboot",
        set(),
    ),
    ("restore", 'restoring --to "10:00"', "restore", 'restore --to "10:00"', RESTORE_STEPS),
    ("restore", 'settled --to "10:00"', "restore", 'restore --to "10:00"', RESTORE_STEPS),
    ("restore", "cancelling ", "restore", "restore.cancel", RESTORE_STEPS),
    ("loads", {"dpi": ["load", "/a b.sql", 1, ""]}, "load", "db.load '/a b.sql' --base dpi", set()),
    (
        "loads",
        {"x": ["load", "/a", 1, "o", "s"]},
        "load",
        "db.load /a --base x --owner o --source s",
        set(),
    ),
    ("loads", {"dpi": ["dumpall", "/tout.sql"]}, "load", "db.load /tout.sql", set()),
    ("loads", {"essai": ["clone", "app"]}, "load", "db.clone app essai", set()),
    ("copy", '--to "10:00" --base app', "swap", 'restore --to "10:00" --base app', set()),
]


@pytest.mark.parametrize(("marker", "content", "kind", "command", "blocked"), MARKERS)
def test_marker_is_listed_and_blocks_its_steps(site, marker, content, kind, command, blocked):
    """Each marker is listed with its command, and blocks exactly these steps."""
    write(site, marker, content)

    assert listed(site) == [(kind, f"invoke {command}")]
    assert refused(site) == blocked


def test_restore_is_not_cancelled_on_a_site_that_was_taken_over(site):
    """The cancellation would start the lost site's primary."""
    write(site, "restore", 'restoring --to "10:00"')
    write(site, "secours.json", TAKEOVER | {"finished": "x"})

    with pytest.raises(CitadelleError, match=r"dr\.failback"):
        in_place.cancel(site.cluster, Steps())


def test_finished_copy_or_load_is_not_in_progress(site):
    """Neither a copy restored aside nor a loaded database that is open is in progress."""
    site.copy, site.loads = '--to "10:00"', {"app": ["clone", "autre"]}

    assert (listed(site), refused(site)) == ([], set())
    assert not operations.needs_full_replacement(site.cluster)


def test_replacement_counts_once_its_values_are_in_force(site):
    """Before that, no container has changed."""
    write(site, "compose.env", "PG_PORT=5432\n")
    write(site, "remplacement", "PG_PORT=5433\n")
    assert (listed(site), operations.needs_full_replacement(site.cluster)) == ([], False)

    write(site, "compose.env", "PG_PORT=5433\n")
    assert listed(site) == [(Kind.REPLACEMENT, "invoke up")]
    assert operations.needs_full_replacement(site.cluster)


def test_damaged_file_is_shown_and_blocks(site):
    """`status` must still answer, while `up` must not take it for the absence of a takeover."""
    write(site, "secours.json", '{"node": "pg3"')

    assert (listed(site), refused(site)) == ([(Kind.TAKEOVER, "")], TAKEOVER_STEPS)
