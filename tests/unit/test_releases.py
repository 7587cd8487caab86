"""Test that the commands, JSON keys and ``.env`` files of earlier releases keep working."""

import re
from dataclasses import replace
from pathlib import Path

import pytest
import yaml
from nox import registry

import noxfile  # noqa: F401  # registers its sessions
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients.etcd import Member
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.env import encryption, env_file, migration
from tasks import namespace
from tests import team
from tests.operator import change_env, invoke
from tests.unit.observe.test_status import replica, status_with

RELEASES = {
    path.stem: yaml.safe_load(path.read_text(encoding="utf-8"))
    for path in sorted(Path(__file__).with_name("releases").glob("*.yml"))
}
FORMAT_1, FORMAT_2 = RELEASES["c34f391"], RELEASES["d460831"]
FORMAT_9 = RELEASES["91f51f08"]

every_release = pytest.mark.parametrize("release", RELEASES.values(), ids=list(RELEASES))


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


def home_of(release, path, without=""):
    """Return a home as a release deployed it, without the variable named by ``without``."""
    home = Home(path)
    lines = [f"{line}\n" for line in release["env"] if not line.startswith(f"{without}=")]
    home.env_file.touch(0o600)
    home.env_file.write_text(env.fill_example("".join(lines), {}))
    for plane in ("server",) if release is FORMAT_1 else ("server", "backup"):
        (home.pki / plane).mkdir(parents=True)
        (home.pki / plane / "ca.crt").touch()
    if release is not FORMAT_1:
        env.create_inventory(home)
    return home


@pytest.mark.parametrize(
    "tuned",
    [
        {},
        {"PG_SHARED_BUFFERS_MB": "2048"},
        {"PG_MAX_CONNECTIONS": "500"},
        {"PGBOUNCER_POOL_SIZE": "10"},
        {"MONITORING_USER": "supervision"},
    ],
    ids=str,
)
def test_format_1_means_the_same_before_and_after_its_migration(tmp_path, tuned):
    """Loading the old format must not modify any file."""
    home = home_of(FORMAT_1, tmp_path)
    change_env(home, PG1_PRIORITY="70", HAPROXY2_RW_PUBLISHED_PORT="6010", **tuned)
    text, read = home.env_file.read_text(), Cluster.load(home)
    assert (home.env_file.read_text(), home.machines.exists()) == (text, False)

    env.migrate(home)
    migrated = Cluster.load(home)
    drawn = {name.lower(): migrated.settings.secrets()[name] for name in migration.LATER_SECRETS}

    assert read.with_settings(**drawn) == migrated
    assert read.topology.priority("pg1") == 70
    assert read.topology.endpoint("rw", "haproxy2").port == 6010


@pytest.mark.parametrize("name", ["PG_SETTINGS", "LOG_DAYS", "WATCH_PUBLISHED_PORTS"])
def test_missing_variable_takes_its_default(tmp_path, name):
    """The default applies even before `invoke env` has migrated the file."""
    home = home_of(FORMAT_2, tmp_path, without=name)
    read = Cluster.load(home)

    assert name in env.migrate(home)[0]
    assert read == Cluster.load(home)


def test_missing_variable_can_be_changed(tmp_path):
    """`invoke db.add` changes a variable that an older file may lack."""
    home = home_of(FORMAT_2, tmp_path, without="EXTRA_DATABASES")
    env.change(home, {"EXTRA_DATABASES": "dossiers"})

    assert Cluster.load(home).settings.extra_databases == ("dossiers",)


@pytest.mark.parametrize("encrypted", [False, True])
def test_console_statistics_get_their_own_password(tmp_path, monkeypatch, encrypted):
    """A command that runs before .env is completed must deliver the password that it will hold."""
    home = home_of(FORMAT_9, tmp_path)
    if encrypted:
        alice = team.with_age_key(tmp_path, "alice")
        alice.acts(monkeypatch)
        encryption.encrypt(home, [alice.recipient])
    before = Cluster.load(home)
    password = before.settings.pgbouncer_stats_password.reveal()

    assert env.migrate(home) == ([migration.STATS_USER, migration.STATS_PASSWORD], [])

    assert Cluster.load(home) == before
    assert [one.reveal() for one in before.settings.secrets().values()].count(password) == 1
    assert (password in home.env_file.read_text()) is not encrypted


@pytest.mark.parametrize("name", env_file.NO_DEFAULT)
def test_secret_in_use_is_never_drawn_again(tmp_path, name):
    """A missing secret or cluster name is an error, since a new one would not match the cluster."""
    home = home_of(FORMAT_2, tmp_path)
    env.migrate(home)
    text = re.sub(rf"(?m)^{name}=.*\n", "", home.env_file.read_text())
    home.env_file.write_text(text)
    for command in (Cluster.load, env.migrate):
        with pytest.raises(CitadelleError, match=f"il manque {name}, "):
            command(home)

    assert home.env_file.read_text() == text


def test_format_1_put_back_over_a_cluster_with_backups(tmp_path):
    """The file is refused, because a new BACKUP_KEY would not open the existing backups."""
    home = home_of(FORMAT_2, tmp_path)
    home.env_file.write_text(env.fill_example("\n".join(FORMAT_1["env"]), {}))
    for command in (Cluster.load, env.migrate):
        with pytest.raises(CitadelleError, match="BACKUP_KEY"):
            command(home)
