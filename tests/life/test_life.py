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

# A seed that is given asks for a search; without one, the draw is short.
SEARCH_STEPS, DEFAULT_STEPS = 40, 12
KNOWN = {
    # Between the two instants, accounts and a database are added. Later, databases are cloned,
    # dropped or made again in another locale, and an owner is locked. The first restore goes
    # back too far.
    "changes_since_two_instants": (
        "1 db_add a fr-FR; 2 db_add c fr-FR; 3 db_add d fr-FR; 4 db_account a reader; "
        "5 db_add b fr-FR; 6 db_account b reader; 7 db_password a; 8 db_password b; 9 db_clone a; "
        "10 db_drop d; 11 db_drop c; 12 db_add c de-DE; 13 toggle_lock a; 14 restore 3; "
        "15 restore 5 SIGKILL@11; 16 restore_as_advised copy7; 17 db_add_returned d; "
        "18 new_workstation; 19 db_clone c; 20 outdated_workstation etcd.repair; "
        "21 archives b; 22 db_drop b; 23 db_drop copy7"
    ),
    "changes_before_a_rollback_and_a_vault_written_during_a_takeover": (
        "1 db_add a fr-FR; 2 switchover; 3 upgrade; 4 db_password a; 5 db_add b fr-FR; "
        "6 rotate backup-key; 7 upgrade_back; 8 restore 1; 9 db_drop b; "
        "10 takeover_and_failback; 11 total_loss same-vault"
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
    elif seed := os.environ.get("CITADELLE_LIFE_SEED"):
        print(f"Seed {seed}")
        life.play(life.draw(int(seed), SEARCH_STEPS))
    else:
        life.play(life.draw(1, DEFAULT_STEPS))
