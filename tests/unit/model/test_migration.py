"""Test that the folder of every earlier format opens whole, and is converted once."""

import re
import shutil
import subprocess
from dataclasses import replace

import pyrage
import pytest

from citadelle.audit.controls.secrets import generated_files
from citadelle.backup import vault
from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.model import catalog_edit, env
from citadelle.model.catalog import catalog_file
from citadelle.model.cluster import Cluster
from citadelle.model.env import encryption, env_file, env_lines, env_secrets, migration, one_secret
from citadelle.model.env.migration import session_state, steps
from tests import team
from tests.unit.former_homes import (
    FORMAT_1,
    FORMAT_2,
    FORMAT_7,
    FORMAT_9,
    encrypt,
    every_release,
    home_of,
)

DATABASES = """\
# Nos bases
databases:
  dpi:
    # Vu avec l'éditeur.
    session_state: avertissement  # ticket 12
    pool_size: 5
  labo: {session_state: refus}
  paie: {}
  vieille: {pool_mode: session}
"""
CONVERTED_DATABASES = """\
# Nos bases
databases:
  dpi:
    # Vu avec l'éditeur.
    # ticket 12
    pool_size: 5
  labo: {}
  paie: {}
  vieille: {pool_mode: session}
"""
SEVERAL_MACHINES = """\
datacenters: [dc1]
machines:
  a: {ssh: a, address: 192.0.2.1, datacenter: dc1, nodes: [etcd1]}
  b: {ssh: b, address: 192.0.2.2, datacenter: dc1, nodes: [etcd2]}
"""


@pytest.fixture
def alice(tmp_path_factory, monkeypatch):
    operator = team.with_age_key(tmp_path_factory.mktemp("keys"), "alice")
    operator.acts(monkeypatch)
    return operator


@pytest.fixture
def home(tmp_path):
    """Return a folder of release 1.6.0 that tolerates session state."""
    home = home_of(FORMAT_9, tmp_path / "site", PGBOUNCER_SESSION_STATE="avertissement")
    home.databases.write_text(DATABASES)
    return home


def contents(home):
    paths = filter(lambda path: path.is_file(), home.path.rglob("*"))
    return {str(path.relative_to(home.path)): path.read_bytes() for path in paths}


def notes(home):
    return {note.name: note for note in migration.pending(home)}


def secrets_in(home, content):
    secrets = Cluster.load(home).settings.secrets()
    return [name for name, one in secrets.items() if one.reveal().encode() in content]


def test_example_and_last_step_have_the_current_format():
    assert env_lines.parse_lines(env.EXAMPLE.read_text()).format == env_file.FORMAT
    assert max(steps.STEPS) == env_file.FORMAT


@every_release
def test_release_means_the_same_in_memory_and_once_written(tmp_path, release):
    home = home_of(release, tmp_path)
    before = contents(home)
    read = Cluster.load(home)
    announced = migration.pending(home)
    drawn = migration.read(home).drawn
    assert contents(home) == before

    former = migration.write(home)

    converted = Cluster.load(home)
    written = {name.lower(): converted.settings.secrets()[name] for name in drawn}
    assert read.with_settings(**written) == converted
    assert not migration.is_needed(home)
    assert migration.pending(home) == announced
    assert (former / ".env").read_bytes() == before[".env"]
    assert secrets_in(home, home.conversion.read_bytes()) == []


@every_release
def test_untouched_file_gets_the_defaults_of_a_new_one(tmp_path, release):
    home = home_of(release, tmp_path)
    stored = env_file.read(home.env_file).values
    migration.write(home)
    values = env_file.read(home.env_file).values

    for name, default in env_file.defaults().items():
        expected = stored.get(name, values[name]) if name in env_secrets.SECRETS else default
        assert values[name] == expected, name


@pytest.mark.parametrize(
    ("tuned", "name", "value"),
    [
        ({"PG_SHARED_BUFFERS_MB": "8G"}, "PG_SHARED_BUFFERS_MB", "8G"),
        ({"PG_MAX_CONNECTIONS": "500"}, "PG_MAX_CONNECTIONS", "500"),
        ({"PGBOUNCER_POOL_SIZE": "10"}, "PGBOUNCER_SESSIONS", "2"),
        ({"MONITORING_USER": "supervision"}, "WATCH_USER", "supervision_web"),
        ({"PATRONI_LOOP_WAIT": "10"}, "PATRONI_TTL", "26"),
        ({"PATRONI_RETRY_TIMEOUT": "6"}, "PATRONI_RETRY_TIMEOUT", "6"),
        ({"REMOTE_REPLICATION": "synchrone"}, "REMOTE_REPLICATION", "synchrone"),
        ({"HAPROXY2_RW_PUBLISHED_PORT": "6010"}, "HAPROXY_RW_PUBLISHED_PORTS", "5000,6010"),
    ],
    ids=str,
)
def test_tuned_file_stays_valid(tmp_path, tuned, name, value):
    home = home_of(FORMAT_1, tmp_path, PG1_PRIORITY="70", **tuned)
    migration.write(home)

    assert Cluster.load(home).topology.priority("pg1") == 70
    assert env_file.read(home.env_file).values[name] == value


@pytest.mark.parametrize(("stored", "converted"), [("2", 8), ("5", 5)])
def test_former_default_that_a_release_wrote_is_replaced(tmp_path, stored, converted):
    """Releases 1.5.0 and 1.6.0 appended the value of SUCCESSION_SECONDS to an older file."""
    home = home_of(FORMAT_9, tmp_path, SILENT_MACHINE_SECONDS=stored)

    assert Cluster.load(home).settings.silent_machine_seconds == converted


def test_choice_made_after_the_conversion_is_kept(tmp_path):
    home = home_of(FORMAT_7, tmp_path)
    assert str(notes(home)["REMOTE_REPLICATION"]) == "REMOTE_REPLICATION : asynchrone → secours"
    migration.write(home)

    env.change(home, {"REMOTE_REPLICATION": "asynchrone"})

    assert Cluster.load(home).settings.remote_replication == "asynchrone"


def test_lone_primary_no_longer_acknowledges_unless_that_is_chosen_again(tmp_path):
    home = home_of(FORMAT_9, tmp_path)
    assert str(notes(home)["SYNCHRONOUS_STRICT"]) == "SYNCHRONOUS_STRICT : non → oui"
    migration.write(home)

    env.change(home, {"SYNCHRONOUS_STRICT": "non"})

    assert Cluster.load(home).settings.synchronous_strict == "non"


def test_comment_that_hid_a_rule_moves_and_is_refused_from_then_on(tmp_path):
    kept, hidden = "hostssl app app 192.0.2.0/24 scram-sha-256", "hostssl all all all reject"
    line = f"PG_HBA_EXTRA={kept} # le bureau ; {hidden}\n"
    home = home_of(FORMAT_9, tmp_path, without="PG_HBA_EXTRA")
    home.env_file.write_text(home.env_file.read_text() + line)
    assert "un commentaire cachait" in notes(home)["PG_HBA_EXTRA"].effect

    migration.write(home)

    assert env_file.read(home.env_file).values["PG_HBA_EXTRA"] == kept
    assert f"\n# le bureau ; {hidden}\n" in home.env_file.read_text()
    home.env_file.write_text(re.sub("(?m)^PG_HBA_EXTRA=.*\n", line, home.env_file.read_text()))
    with pytest.raises(CitadelleError, match="PG_HBA_EXTRA : tout ce qui suit « # » serait ignoré"):
        Cluster.load(home)


def test_value_is_written_where_the_default_would_cut_the_site_off(tmp_path):
    home = home_of(FORMAT_2, tmp_path, CLUSTER_NAME="dpi_prod", ALERT_MAIL_ADDRESS="192.0.2.25")
    home.machines.write_text(SEVERAL_MACHINES)
    found = notes(home)

    assert found["POOLED_PATH_BETWEEN_MACHINES"].new == "tunnel"
    assert "invoke flows" in found["POOLED_PATH_BETWEEN_MACHINES"].effect
    assert found["ALERT_MAIL_HELLO"].new == "dpi-prod"


def test_session_state_leaves_and_the_operators_comments_stay(home):
    line = "PGBOUNCER_SESSION_STATE=avertissement"
    commented = f"\n# Pour le DPI.\n{session_state.ENV_COMMENT}{line} # provisoire"
    home.env_file.write_text(home.env_file.read_text().replace(line, commented))
    former = migration.write(home)

    assert "\n\n# Pour le DPI.\n# provisoire\nTRANSACTION_POOLING" in home.env_file.read_text()
    assert home.databases.read_text() == CONVERTED_DATABASES
    assert (former / "databases.yml").read_text() == DATABASES


@pytest.mark.parametrize(
    ("variables", "named"),
    [
        ({"PGBOUNCER_SESSION_STATE": "Warn", "EXTRA_DATABASES": "rh"}, "app rh dpi paie"),
        ({"without": "PGBOUNCER_SESSION_STATE"}, "app dpi paie"),
        ({}, "dpi"),
        ({"TRANSACTION_POOLING": "non"}, ""),
    ],
)
def test_databases_that_tolerated_state_are_named(tmp_path, variables, named):
    home = home_of(FORMAT_9, tmp_path, **variables)
    home.databases.write_text(DATABASES)
    effect = notes(home)["PGBOUNCER_SESSION_STATE"].effect

    assert re.findall(r"(\w+) → \1_session", effect) == named.split()


@pytest.mark.parametrize(
    "entries",
    [
        "  a: {session_state: warn, pool_size: 5}\n  b: {pool_size: 5, session_state: refus}\n",
        "  a: &m\n    Session-State: 'warn'\n    pool_size: 5\n  b:\n    <<: *m\n",
        "  a: {pool_size: 5, session_state: &w warn}\n  b: {session_state: *w, pool_size: 5}\n",
        "  a:\n    session_state:\n      warn\n    pool_size: 5\n  b: {pool_size: 5}",
        "  a:\n    session_state:\n    pool_size: 5\n  b: {pool_size: 5}\n",
        '  a: {\n    "session_state": "warn"  # é, à\n    , pool_size: 5}\n  b: {pool_size: 5}\n',
        "  - a:\n      - session_state: warn\n      - pool_size: 5\n  - b: {pool_size: 5}\n",
        "  a: {pool_size: 5}\r\n  b:\r\n    session_state: >\r\n      warn\r\n    pool_size: 5",
    ],
)
def test_key_leaves_however_it_is_written(home, entries):
    home.databases.write_text(f"databases:\n{entries}")
    migration.write(home)

    expected = catalog_file.parse("databases: {a: {pool_size: 5}, b: {pool_size: 5}}")
    assert Cluster.load(home).settings.declared == expected


@pytest.mark.parametrize(
    ("entries", "rules"),
    [
        ("  a: {archives: {monthly: 3}}\n  b: {archives: {Yearly: '2'}}\n", [(3, 0), (0, 2)]),
        ("  {é: {archives: {monthly: 3}}, b: {archives: {yearly: 2}}}", [(3, 0), (0, 2)]),
        ("  a:\r\n    archives:\r\n      monthly: 3  # trois\r\n    pool_size: 5", [(3, 0)]),
        ("  a:\n    archives: &r\n      yearly: 2\n  b: {archives: *r}\n", [(0, 2), (0, 2)]),
        ("  a: &m {archives: {monthly: 3}}\n  b:\n    <<: *m\n", [(3, 0), (3, 0)]),
        ("  a: {pool_size: &n 5}\n  b:\n    archives:\n      monthly: *n\n", [(5, 0)]),
        (
            "  a: {archives: &r {monthly: 3}}\n  b: {archives: {<<: *r, yearly: 2}}\n",
            [(3, 0), (3, 2)],
        ),
        ("  a: {archives: {monthly: 3, yearly: 2}}\n  b: {archives: {monthly: }}\n", [(3, 2)]),
    ],
)
def test_rule_with_one_number_keeps_its_meaning_and_its_lines(home, entries, rules):
    key = pyrage.x25519.Identity.generate().to_public()
    text = f"archive_recipients: {key}\ndatabases:\n{entries}"
    home.databases.write_text(text)
    zeros = [note for name, note in notes(home).items() if name.endswith(("monthly", "yearly"))]
    migration.write(home)

    assert [*Cluster.load(home).settings.catalog.archived.values()] == rules
    assert len(zeros) == len([rule for rule in rules if 0 in rule])
    assert home.databases.read_text().count("\n") == text.count("\n")


def test_conversion_never_replaces_a_number_with_zero(home):
    home.databases.write_text(
        "databases:\n  a: {archives: &m {monthly: 3}}\n  b: {archives: &y {yearly: 2}}\n"
        "  c: {archives: {<<: [*m, *y]}}\n"
    )

    with pytest.raises(CitadelleError, match="ligne 2 : archives : attendu des nombres"):
        migration.write(home)


def test_database_and_setting_with_the_keys_name_stay(home):
    text = "databases:\n  session_state:\n    settings: {app.session_state: warn}\n"
    home.databases.write_text(text)
    migration.write(home)

    assert home.databases.read_text() == text


def test_invalid_folder_is_refused_by_its_own_lines_and_left_alone(home):
    home.databases.write_text(DATABASES.replace("pool_size: 5", "pool_size: 0"))
    home.databases.write_text(home.databases.read_text().replace("  # ticket 12", ""))
    before = contents(home)
    for command in (Cluster.load, migration.write):
        with pytest.raises(CitadelleError, match=r"databases\.yml, ligne 6 :"):
            command(home)

    assert contents(home) == before


def test_database_is_added_to_a_folder_that_is_not_converted_yet(home):
    """`db.load` takes the declarations only when it writes them."""
    catalog_edit.add(Cluster.load(home), "neuve", {})

    assert "neuve" in Cluster.load(home).settings.databases
    assert (home.former_formats / "avant-10/databases.yml").read_text() == DATABASES


@pytest.mark.parametrize("release", [FORMAT_1, FORMAT_9], ids=["1", "9"])
@pytest.mark.parametrize("writes", range(5))
def test_interruption_is_harmless(tmp_path, monkeypatch, release, writes):
    home = home_of(release, tmp_path)
    if release is FORMAT_9:
        home.databases.write_text(DATABASES)
    before = contents(home)
    topology = Cluster.load(home).topology
    announced = migration.pending(home)
    written = []
    replace_verified = files.replace_verified

    def interrupted(path, *arguments):
        if len(written) == writes + (release is FORMAT_9):
            raise KeyboardInterrupt
        written.append(path)
        replace_verified(path, *arguments)

    with monkeypatch.context() as patch:
        patch.setattr(files, "replace_verified", interrupted)
        with pytest.raises(KeyboardInterrupt):
            migration.write(home)
    between = Cluster.load(home).topology
    former = migration.write(home)

    assert between.inventory == topology.inventory == Cluster.load(home).topology.inventory
    assert between.settings.declared == topology.settings.declared
    assert migration.pending(home) == announced
    assert contents(Home(former)).items() == {
        (name, content) for name, content in before.items() if name in (".env", "databases.yml")
    }


def test_former_files_are_private_and_out_of_git(home):
    former = migration.write(home)
    subprocess.run(["git", "init", "-q", home.path], check=True)
    listed = subprocess.check_output(["git", "ls-files", "-o", "--exclude-standard"], cwd=home.path)

    assert b"anciens-formats" not in listed
    assert former.stat().st_mode & 0o777 == 0o700
    assert {path.stat().st_mode & 0o777 for path in former.iterdir()} == {0o600}
    assert former / ".env" not in generated_files(Cluster.load(home), home.build)


def test_linked_file_stays_a_link(home, tmp_path):
    target = home.databases.rename(tmp_path / "bases.yml")
    home.databases.symlink_to(target)
    migration.write(home)

    assert target.read_text() == CONVERTED_DATABASES


def test_former_secrets_are_encrypted_and_decrypted_with_the_others(home, alice):
    stored = env_file.read(home.env_file).values
    with home.env_file.open("a") as file:
        file.write(f"# {stored['APP_PASSWORD']}\n")
    former = migration.write(home)
    home.env_file.write_text(home.env_file.read_text().replace(f"# {stored['APP_PASSWORD']}", ""))

    encryption.encrypt(home, [alice.recipient])
    assert secrets_in(home, b"".join(contents(home).values())) == []

    encryption.decrypt(home)
    assert env_file.read(former / ".env").values == stored


def test_encrypted_folder_keeps_its_ciphertexts(home, alice):
    encrypt(home, alice)
    stored = env_file.read(home.env_file).values
    before = Cluster.load(home)
    password = one_secret.show(home, steps.STATS_PASSWORD).decode().strip()

    migration.write(home)

    del stored["PGBOUNCER_SESSION_STATE"], stored["SYNCHRONOUS_STRICT"]
    assert Cluster.load(home) == before
    assert stored.items() <= env_file.read(home.env_file).values.items()
    assert [one.reveal() for one in before.settings.secrets().values()].count(password) == 1
    assert secrets_in(home, b"".join(contents(home).values())) == []


def test_secret_that_is_not_written_yet_is_not_shown(tmp_path):
    with pytest.raises(CitadelleError, match="invoke env"):
        one_secret.show(home_of(FORMAT_1, tmp_path), "BACKUP_KEY")


def test_old_vault_takes_the_same_path(home, tmp_path):
    passphrase = "quatre mots pour un essai"
    vault.export(home, passphrase, tmp_path / "coffre.age")
    other = Home(tmp_path / "ailleurs")
    vault.restore(other, passphrase, tmp_path / "coffre.age")
    assert replace(Cluster.load(other), home=home) == Cluster.load(home)

    migration.write(other)

    assert replace(Cluster.load(other), home=home) == Cluster.load(home)


def test_former_files_put_back_are_converted_again(home):
    former = migration.write(home)
    converted = contents(home)
    shutil.copytree(former, home.path, dirs_exist_ok=True)
    migration.write(home)

    assert contents(home) == converted


@pytest.mark.parametrize(("value", "refusal"), [("11", "au format 11"), ("dix", "ligne 1 : SITE")])
def test_unknown_format_is_refused_by_name(home, value, refusal):
    home.env_file.write_text(f"SITE_FORMAT={value}\nNOUVELLE=1\n{home.env_file.read_text()}")
    with pytest.raises(CitadelleError, match=refusal):
        Cluster.load(home)


def test_missing_variable_can_be_changed(tmp_path):
    """`invoke db.add` changes a variable that the file may lack."""
    home = home_of(FORMAT_2, tmp_path, without="EXTRA_DATABASES")
    env.change(home, {"EXTRA_DATABASES": "dossiers"})

    assert Cluster.load(home).settings.extra_databases == ("dossiers",)


@pytest.mark.parametrize("name", env_secrets.NO_DEFAULT)
def test_secret_in_use_is_never_drawn_again(tmp_path, name):
    """A missing secret or cluster name is an error, since a new one would not match the cluster."""
    home = home_of(FORMAT_2, tmp_path)
    migration.write(home)
    text = re.sub(rf"(?m)^{name}=.*\n", "", home.env_file.read_text())
    home.env_file.write_text(text)
    for command in (Cluster.load, env.complete):
        with pytest.raises(CitadelleError, match=f"il manque {name}, "):
            command(home)

    assert home.env_file.read_text() == text


def test_format_1_put_back_over_a_cluster_with_backups(tmp_path):
    """The file is refused, because a new BACKUP_KEY would not open the existing backups."""
    home = home_of(FORMAT_2, tmp_path)
    home.env_file.write_text(env.fill_example("\n".join(FORMAT_1["env"]), {}))
    for command in (Cluster.load, migration.write, env.complete):
        with pytest.raises(CitadelleError, match="BACKUP_KEY"):
            command(home)
