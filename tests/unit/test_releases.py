"""Test that the commands and JSON keys of earlier releases keep working."""

from dataclasses import replace

from nox import registry

import noxfile  # noqa: F401  # registers its sessions
from citadelle.base.workspace import Home
from citadelle.clients.etcd import Member
from tasks import namespace
from tests.operator import invoke
from tests.unit.former_homes import every_release
from tests.unit.observe.test_status import replica, status_with


@every_release
def test_released_tasks_and_flags_still_exist(release):
    """Short flags are checked too, because Invoke assigns them in the order of the parameters."""
    today = {name: task for task in namespace.to_contexts() for name in (task.name, *task.aliases)}
    assert release["tasks"].keys() - today.keys() == set()
    changed = []
    for name, options in release["tasks"].items():
        flags, positional = today[name].flags, []
        for long, *others in map(str.split, options):
            spellings = {long, *others} - {"positional"}
            changed += [(name, s) for s in spellings if s not in flags or flags[s] != flags[long]]
            positional += [long] if "positional" in others else []
        assert [f"--{one.name}" for one in today[name].positional_args] == positional, name

    assert changed == []


@every_release
def test_released_nox_sessions_still_exist(release):
    """Schedulers call the sessions by name."""
    assert {*release["sessions"]} - registry.get().keys() == set()


def keys(value, prefix=""):
    """Yield the dotted path of every key."""
    for item in value if isinstance(value, list) else [value]:
        for name, inner in item.items() if isinstance(item, dict) else ():
            yield prefix + name
            yield from keys(inner, f"{prefix}{name}.")


@every_release
def test_released_status_keys_still_exist(release):
    status = replace(status_with(replica()), etcd=[Member("etcd1", True, True)])

    assert {*release["status"]} - {*keys(status.as_json())} == set()


def test_fencer_task_still_runs(tmp_path):
    """A systemd unit installed by c34f391 still calls this task."""
    done = invoke(Home(tmp_path), "fencer")

    assert (done.returncode, "pods" in done.stdout) == (0, True)
