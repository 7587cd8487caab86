"""Test that Gitea and node-pg-migrate work at the first address of `db.add`, not the second."""

import os
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
import pytest

from tests import conda
from tests.applications._applications import PASSWORD, Login
from tests.applications._operator import succeed
from tests.operator import invoke

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

GITEA = """
I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
[security]
INSTALL_LOCK = true
[database]
DB_TYPE = postgres
SSL_MODE = verify-full
HOST = {PGHOST}:{PGPORT}
NAME = {PGDATABASE}
USER = {PGUSER}
PASSWD = {PGPASSWORD}
DB_RETRIES = 1
"""


def _variables(arena, login, database):
    """Return libpq's variables for the first pooler, since both programs accept one host."""
    host, port = login.poolers.split(",")[0].split(":")
    ca = str(arena.home.pki / "server" / "ca.crt")
    place = {"PGHOST": host, "PGPORT": port, "PGDATABASE": database, "PGSSLMODE": "verify-full"}
    return place | {"PGUSER": login.user, "PGPASSWORD": login.password, "PGSSLROOTCERT": ca}


def _run(folder, variables, *argv):
    """Return the exit code, and all that was printed."""
    environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "USER": "git"} | variables
    options = {"cwd": folder, "env": environment, "text": True, "timeout": 600}
    done = subprocess.run(argv, capture_output=True, check=False, **options)
    return done.returncode, done.stdout + done.stderr


def _advice(arena, name):
    lines = invoke(arena.home, "doctor").stdout.splitlines()
    return " ".join(line for line in lines if f"Base {name}, rôle {name}," in line)


def test_gitea_works_in_session_mode_and_doctor_explains_transaction_mode(arena, tmp_path):
    login = Login.read(succeed(arena, "db.add", "gitea"))
    program = (conda.program("gitea", "gitea=1.25.5"), "-w", tmp_path, "-c", tmp_path / "app.ini")

    def gitea(database, *words):
        variables = _variables(arena, login, database)
        (tmp_path / "app.ini").write_text(GITEA.format(**variables))
        return _run(tmp_path, variables, *program, *words)

    assert "unnamed prepared statement does not exist" in gitea("gitea", "migrate")[1]
    assert "lib/pq" in _advice(arena, "gitea")
    user = ("--username=essai", f"--password={PASSWORD}", "--email=essai@example.test")
    for words in (("migrate",), ("admin", "user", "create", *user), ("admin", "user", "list")):
        code, said = gitea(login.database, *words)
        assert code == 0, said
    assert "essai@example.test" in said


def test_two_migrations_at_once_apply_it_once(arena, tmp_path):
    """node-pg-migrate uses an advisory lock to exclude the second run."""
    login = Login.read(succeed(arena, "db.add", "migree"))
    shutil.copytree(Path(__file__).with_name("node"), tmp_path, dirs_exist_ok=True)
    assert _run(tmp_path, dict(os.environ), "npm", "ci", "--ignore-scripts")[0] == 0
    (tmp_path / "migrations").mkdir()
    migration = "INSERT INTO applied DEFAULT VALUES; SELECT pg_sleep(3);"
    (tmp_path / "migrations" / "1700000000000_once.sql").write_text(migration)
    ca = str(arena.home.pki / "server" / "ca.crt")

    def migrate(database):
        variables = _variables(arena, login, database) | {"NODE_EXTRA_CA_CERTS": ca}
        return _run(tmp_path, variables, "node_modules/.bin/node-pg-migrate", "up")

    with (
        psycopg.connect(**login.keywords() | {"sslrootcert": ca}, autocommit=True) as client,
        ThreadPoolExecutor() as pool,
    ):
        client.execute("CREATE TABLE applied ()")
        for code, said in pool.map(migrate, ["migree"] * 2):
            assert code != 0
            assert "migree_session" in said
        assert client.execute("TABLE applied").rowcount == 0
        done = [*pool.map(migrate, [login.database] * 2)]
        assert client.execute("TABLE applied").rowcount == 1, done
    assert "verrou consultatif" in _advice(arena, "migree")
