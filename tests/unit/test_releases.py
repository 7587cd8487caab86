"""Test that the commands and JSON keys of the last release keep working."""

from dataclasses import replace

from nox import registry

import noxfile  # noqa: F401  # registers its sessions
from citadelle.clients.etcd import Member
from tasks import namespace
from tests.unit.former_homes import LAST_RELEASE as RELEASE
from tests.unit.observe.test_status import replica, status_with


def test_released_tasks_and_flags_still_exist():
    """Short flags are checked too, because Invoke assigns them in the order of the parameters."""
    today = {name: task for task in namespace.to_contexts() for name in (task.name, *task.aliases)}
    assert RELEASE["tasks"].keys() - today.keys() == set()
    changed = []
    for name, options in RELEASE["tasks"].items():
        flags, positional = today[name].flags, []
        for long, *others in map(str.split, options):
            spellings = {long, *others} - {"positional"}
            changed += [(name, s) for s in spellings if s not in flags or flags[s] != flags[long]]
            positional += [long] if "positional" in others else []
        assert [f"--{one.name}" for one in today[name].positional_args] == positional, name

    assert changed == []


def test_released_nox_sessions_still_exist():
    """Schedulers call the sessions by name."""
    assert {*RELEASE["sessions"]} - registry.get().keys() == set()


def keys(value, prefix=""):
    """Yield the dotted path of every key."""
    for item in value if isinstance(value, list) else [value]:
        for name, inner in item.items() if isinstance(item, dict) else ():
            yield prefix + name
            yield from keys(inner, f"{prefix}{name}.")


def test_released_status_keys_still_exist():
    status = replace(status_with(replica()), etcd=[Member("etcd1", True, True)])

    assert {*RELEASE["status"]} - {*keys(status.as_json())} == set()
