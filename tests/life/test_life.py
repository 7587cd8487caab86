"""Play a site's life: commands follow one another, and a model says what each must leave.

CONTRIBUTING.md says how to choose a seed, and how to replay and shorten a list of steps.
"""

import os
import shutil
from contextlib import ExitStack

import pytest

from citadelle.base.pages import REPORTS
from tests import arena
from tests.life._life import Life
from tests.life._site import Site

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

STEPS = 40
KNOWN = {
    "changes_since_the_instant": (
        "1 db_add a fr-FR; 2 db_add d fr-FR; 3 db_password a; 4 db_add b fr-FR; 5 db_drop d; "
        "6 db_account b reader; 7 restore 2; 8 restore 2 SIGKILL@11; 9 restore_as_advised b; "
        "10 db_add_returned d; 11 archives a; 12 db_drop a; 13 db_drop b"
    ),
    "other_locale_and_a_lock": (
        "1 db_add a fr-FR; 2 db_add c fr-FR; 3 db_drop c; 4 db_add c de-DE; 5 toggle_lock a; "
        "6 restore 2; 7 new_workstation; 8 db_clone c; 9 outdated_workstation etcd.repair"
    ),
    "restore_too_early_then_to_the_right_instant": (
        "1 db_add a fr-FR; 2 db_account a reader; 3 db_add b fr-FR; 4 db_password b; "
        "5 restore 1; 6 restore 3"
    ),
    "vault_written_during_a_takeover": "1 takeover_and_failback; 2 total_loss same-vault",
    "changes_before_a_rollback": (
        "1 db_add a fr-FR; 2 switchover; 3 upgrade; 4 db_password a; 5 db_add b fr-FR; "
        "6 rotate backup-key; 7 upgrade_back; 8 restore 1"
    ),
}


@pytest.fixture
def life(tmp_path, monkeypatch):
    REPORTS.mkdir(exist_ok=True)
    with ExitStack() as cleanup, arena.raised("life", APP_LOCALE="fr-FR") as cluster:
        # The steps work on a copy, so the folder that removes the cluster is never encrypted.
        site = Site(cluster, tmp_path)
        cleanup.enter_context(site.cleanup)
        site.move()
        shutil.copytree(cluster.home.path, site.home.path, dirs_exist_ok=True)
        monkeypatch.setenv("CITADELLE_IDENTITY", str(site.key_file))
        yield Life(site, REPORTS / "life-pairs.json")
    shutil.rmtree(tmp_path)


@pytest.mark.parametrize("name", KNOWN)
def test_known_sequence(life, name):
    life.play(KNOWN[name].split(";"))


def test_drawn_sequence(life):
    if listed := os.environ.get("CITADELLE_LIFE_STEPS"):
        life.play(listed.split(";"))
    else:
        seed = int(os.environ.get("CITADELLE_LIFE_SEED", "1"))
        print(f"Seed {seed}")
        life.play(life.draw(seed, STEPS))
