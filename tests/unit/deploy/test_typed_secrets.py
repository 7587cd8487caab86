"""Test that every component reads a password manager's password exactly as ``.env`` has it."""

from __future__ import annotations

import configparser
import re
import string
import subprocess
from pathlib import Path

import bcrypt
import pytest
import yaml
from passlib.hash import sha512_crypt
from psycopg import pq
from psycopg.conninfo import make_conninfo

from citadelle.audit import runner
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT, Home
from citadelle.databases import accounts
from citadelle.deploy import compose, render, secret_scan
from citadelle.model import env
from citadelle.model.env import env_file, env_secrets
from citadelle.model.topology.credentials import EXTERNAL_SECRETS, held_by
from citadelle.model.topology.inventory import kind_of
from citadelle.model.topology.roles import Role
from tests.unit import factory
from tests.unit.env_files import refusal, write_env

MANAGER = "Xk9!mQ2#vL8@pR4%wZ7+tB1="
PLAIN = "kT7.bQ2~mX9_zR4-pL6wN8"
FINGERPRINT = "0123456789abcdef" * 4
# Each secret is one of these, with its number in the middle.
SHAPES = {
    "manager": MANAGER,
    "every sign": f"a{string.punctuation} z",
    "escapes": "\\n:k\\\\T7\\:bQ2::mX9\\x41\\",
    "quotes": '"kT7;bQ2""mX9`id`zR4p"',
    "apostrophes": "'kT7''bQ2;mX9`id`zR4p'",
    "variables": "${HOME}%(a)s%s$(id){{ s }}{0}",
    "comments": "#kT7 ;bQ2 #mX9 --zR4 /*p",
}


class Typed:
    """A cluster all of whose secrets have one shape."""

    def __init__(self, shape: str) -> None:
        names = enumerate(env_secrets.SECRETS)
        self.secrets = {name: f"{shape[:12]}{n:02}{shape[12:]}" for n, name in names}
        self.cluster = factory.cluster(**self.secrets)

    def files(self, role: Role) -> dict[str, str]:
        """Return what the first container of a role reads."""
        topology = self.cluster.topology
        container = next(one for one in topology.consumers if one.role is role)
        return dict(render.files(topology, container, FINGERPRINT))


@pytest.fixture(params=SHAPES.values(), ids=SHAPES)
def typed(request: pytest.FixtureRequest) -> Typed:
    """Return a cluster of each shape."""
    return Typed(request.param)


@pytest.mark.parametrize(
    ("role", "name"), [(Role.TOOLS, "APP_PASSWORD"), (Role.METRICS, "MONITORING_PASSWORD")]
)
def test_libpq_reads_pgpass(typed: Typed, tmp_path: Path, role: Role, name: str) -> None:
    """No connection is made, because libpq reads the file and then refuses the sslmode."""
    text = typed.files(role)["pgpass"]
    (file := tmp_path / "pgpass").touch(0o600)
    file.write_text(text)
    host, _, _, user, _ = text.splitlines()[-1].split(":", 4)
    way = make_conninfo(host=host, user=user, passfile=str(file), sslmode="none")

    assert pq.PGconn.connect_start(way.encode()).password.decode() == typed.secrets[name]


def test_pgbouncer_reads_its_list(typed: Typed) -> None:
    """In PgBouncer's loader.c, two double quotes inside a quoted value stand for one."""
    text = typed.files(Role.PGBOUNCER)["userlist.txt"]
    found = re.findall(r'^"(\w+)" "((?:[^"\n]|"")*)"$', text, re.MULTILINE)

    assert {user: password.replace('""', '"') for user, password in found} == {
        user: typed.secrets[f"{user.upper()}_PASSWORD"]
        for user in ("pgbouncer_auth", "pgbouncer_admin", "pgbouncer_stats")
    }


def test_patroni_reads_its_files(typed: Typed) -> None:
    """The test uses the same YAML parser as Patroni."""
    own = yaml.safe_load(typed.files(Role.PG)["patroni.yml"])
    tools = yaml.safe_load(typed.files(Role.TOOLS)["patronictl.yml"])
    roles = own["postgresql"]["authentication"]
    logins = {
        "POSTGRES": [roles["superuser"]],
        "REPLICATOR": [roles["replication"]],
        "REWIND": [roles["rewind"]],
        "PATRONI_REST": [own["restapi"]["authentication"], tools["restapi"]["authentication"]],
        "ETCD_PATRONI": [own["etcd3"], tools["etcd3"]],
    }

    for name, rows in logins.items():
        assert {row["password"] for row in rows} == {typed.secrets[f"{name}_PASSWORD"]}


@pytest.mark.parametrize("role", [Role.BACKUP, Role.JOBS])
def test_repository_s_key_is_the_rest_of_its_line(typed: Typed, role: Role) -> None:
    """Our take.py and pgBackRest's ini.c interpret no quote, escape or comment."""
    found = configparser.ConfigParser(interpolation=None, strict=False)
    found.read_string(typed.files(role)["pgbackrest.conf"])

    assert found["global"]["repo1-cipher-pass"] == typed.secrets["BACKUP_KEY"]


@pytest.mark.parametrize("user", ["root", "patroni"])
def test_etcdctl_is_given_the_password(typed: Typed, tmp_path: Path, user: str) -> None:
    """The image's script runs with printenv in place of etcdctl."""
    (tmp_path / "etcd_users").write_text(typed.files(Role.TOOLS)["etcd_users"])
    script = (ROOT / "docker/tools/citadelle-etcdctl").read_text().replace("/etc/citadelle/", "")
    argv = ["sh", "-c", script.replace("exec etcdctl", "printenv"), "sh", user, "ETCDCTL_PASSWORD"]
    said = subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True, check=True).stdout

    assert said == typed.secrets[f"ETCD_{user.upper()}_PASSWORD"] + "\n"


def test_hashes_are_those_of_the_passwords(typed: Typed) -> None:
    """The hashes are for HAProxy's page, the monitoring page and a PostgreSQL role."""
    topology, secrets = typed.cluster.topology, typed.secrets
    admin, page = render.admin_hash(topology, FINGERPRINT), render.page_hash(topology, FINGERPRINT)
    verifier = accounts.verifier("app", secrets["APP_PASSWORD"])

    assert sha512_crypt.verify(secrets["HAPROXY_ADMIN_PASSWORD"], admin)
    assert bcrypt.checkpw(secrets["WATCH_PASSWORD"].encode(), page.encode())
    assert accounts.password_matches(verifier, secrets["APP_PASSWORD"])


def test_audit_finds_each_secret_with_its_holders(typed: Typed) -> None:
    """A secret is found however it is escaped, and only where it belongs."""
    needles = secret_scan.of_settings(typed.cluster.settings)
    topology = typed.cluster.topology
    for container in {(one.role, kind_of(one.node)): one for one in topology.consumers}.values():
        rendered = dict(render.files(topology, container, FINGERPRINT))
        places = [(name, [text.encode()]) for name, text in rendered.items()]
        found = {hit.name for hit in secret_scan.search(places, needles).hits}

        assert found == held_by(container) - EXTERNAL_SECRETS.keys(), container.name


def test_audit_masks_an_escaped_secret(typed: Typed) -> None:
    """A control may quote a line of a file."""
    line = typed.files(Role.TOOLS)["pgpass"].splitlines()[-1]

    assert runner.masked(typed.cluster, line).endswith(":app:[APP_PASSWORD]")


def test_rotation_keeps_the_old_passwords(typed: Typed, tmp_path: Path) -> None:
    """A rotation that is run again reads them back."""
    (kept := tmp_path / "rotation").write_text(compose.env_file(typed.secrets))

    assert compose.read_env(kept) == typed.secrets


def test_commands_write_what_is_read_back(typed: Typed, tmp_path: Path) -> None:
    """A later change to the file leaves those lines alone."""
    file = write_env(tmp_path)
    env.change(Home(tmp_path), typed.secrets)
    env.change(Home(tmp_path), {"POOLING": "strict"})
    found = env_file.load(file).secrets()

    assert {name: secret.reveal() for name, secret in found.items()} == typed.secrets


@pytest.mark.parametrize(
    ("line", "meant"),
    [
        *(
            (form.format(MANAGER), MANAGER)
            for form in (
                "{}",
                "'{}'",
                '"{}"',
                "'{}' # coffre",
                "\u2018{}\u2019",
                "«\u00a0{}\u00a0»",
            )
        ),
        (f"'{MANAGER} #a\\b${{HOME}}'", f"{MANAGER} #a\\b${{HOME}}"),
        (f"{MANAGER}'\\\\\"", f"{MANAGER}'\\\\\""),
        (f"{PLAIN} # coffre", PLAIN),
    ],
)
def test_line_is_read_as_typed(tmp_path: Path, line: str, meant: str) -> None:
    assert env_file.load(write_env(tmp_path, APP_PASSWORD=line)).app_password.reveal() == meant


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        (f"{MANAGER} #suite", "commentaire ou suite du secret"),
        (f"kT7 #{MANAGER}", "commentaire ou suite du secret"),
        (f"'{MANAGER}\\\\a'", "changerait ce secret"),
        (f'"{MANAGER}\\n"', "changerait ce secret"),
        (f"'{MANAGER}'#a'", "changerait ce secret"),
        (f"'{MANAGER}'a'", "guillemet non fermé"),
        (f"'{MANAGER}", "guillemet non fermé"),
        (f"{MANAGER}\u00a0a", "ASCII imprimable"),
        (f"SCRAM-SHA-256$4096:{MANAGER}", "empreinte SCRAM"),
    ],
)
def test_doubtful_line_is_refused(tmp_path: Path, line: str, reason: str) -> None:
    """The message gives the line number and the variable, but not the secret."""
    with pytest.raises(CitadelleError, match=f"APP_PASSWORD.*{reason}") as error:
        env_file.load(write_env(tmp_path, APP_PASSWORD=line))

    assert f"ligne {factory.NAMES.index('APP_PASSWORD') + 1}" in str(error.value)
    assert MANAGER[:6] not in str(error.value)


@pytest.mark.parametrize(
    ("name", "value", "reason"),
    [
        *(
            (name, MANAGER * 3 + "a", "trop long")
            for name in ("WATCH", "ETCD_ROOT", "ETCD_PATRONI")
        ),
        *((name, MANAGER + "$$", "Patroni") for name in ("POSTGRES", "REPLICATOR", "REWIND")),
    ],
)
def test_what_a_component_cannot_carry(name: str, value: str, reason: str) -> None:
    """The value is refused only for that component's secret."""
    assert reason in refusal(**{f"{name}_PASSWORD": value})
    assert factory.topology(APP_PASSWORD=value).settings.app_password.reveal() == value
