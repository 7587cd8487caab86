"""Test that a command's log tells which calls ran, and holds no secret, SQL text or row."""

from __future__ import annotations

import re
import tarfile

import pytest

from citadelle.base import log_file
from citadelle.clients import connect
from citadelle.model.cluster import Cluster
from tests.operator import invoke

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

PLANTED = "Durand-1850799"
# PostgreSQL quotes the row in its error.
DUMP = f"""
CREATE TABLE public.patients (id integer, nom text DEFAULT '{PLANTED}');
COPY public.patients (id, nom) FROM stdin;
{PLANTED}\t{PLANTED}
\\.
"""


def last_log(scene):
    [text] = log_file.latest(scene.cluster.home, 1).values()
    return text


def test_log_of_a_switchover_has_each_kind_of_call(scene):
    scene.task("switchover")
    log = last_log(scene)

    for call in (
        f"SQL {scene.primary}/postgres CHECKPOINT : ok",
        "console pgbouncer1 PAUSE : ok",
        f"HTTP {scene.primary} POST /switchover : code 200",
        "console pgbouncer2 RESUME : ok",
        r"moteur exec \S+pgbouncer1 \w+ : ok",
    ):
        assert re.search(rf"Z {call}, \d+ ms \[\S+\.py:\d+ \S+\]$", log, re.MULTILINE), call
    assert "étape : Bascule par Patroni" in log
    assert "fin : code 0" in log.splitlines()[-1]


def test_log_of_a_failed_switchover_shows_how_far_it_went(scene):
    with connect.connection(scene.cluster, "pooled") as client:
        client.execute("BEGIN")
        client.execute("SELECT 1")
        scene.task("switchover", "--wait", "1", code=2)
    log = last_log(scene)
    first, *_, error, end = log.splitlines()

    assert "début : switchover --wait," in first
    assert re.findall("étape : (.*)", log)[-1].startswith("Fin des transactions longues")
    assert "POST /switchover" not in log
    assert "erreur : CitadelleError : Des transactions durent encore" in error
    assert "fin : code 2" in end


def test_planted_values_are_in_no_log_live_view_or_report(scene, tmp_path):
    home = scene.cluster.home
    dump = tmp_path / "dump.sql"
    dump.write_text(DUMP)
    added = invoke(home, "--debug", "db.add", "journal")
    changed = invoke(home, "db.password", "journal", "--yes", "--debug")
    loaded = invoke(home, "--debug", "db.load", str(dump), "--script", "--base", "journal")
    dropped = invoke(home, "--debug", "db.drop", "journal", "--yes")
    runs = (added, changed, loaded, dropped)
    assert [run.returncode for run in runs] == [0, 0, 2, 0], [run.stderr[-500:] for run in runs]
    assert PLANTED in loaded.stderr
    passwords = [re.search(r"[A-Za-z0-9]{24,}", run.stdout)[0] for run in (added, changed)]
    secrets = [secret.reveal() for secret in Cluster.load(home).settings.secrets().values()]

    scene.task("doctor", "--report", str(tmp_path / "report.tar.gz"))
    with tarfile.open(tmp_path / "report.tar.gz") as archive:
        report = archive.extractfile("rapport/commandes.log").read().decode()
    files = "".join(path.read_text() for path in home.command_logs.iterdir())
    live = "\n".join(re.findall(r"^\S+Z .*", "".join(run.stderr for run in runs), re.MULTILINE))

    for text in (files, live, report):
        assert "début : db.password" in text
        assert "début : db.load" in text
        assert "/postgres ALTER" in text or "/postgres DO" in text
        for value in (PLANTED, "SCRAM-SHA-256$", *passwords, *secrets):
            assert value not in text
