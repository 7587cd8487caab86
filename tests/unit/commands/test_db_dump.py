"""Test that db.dump refuses bad options before any restore, and always removes its own copy."""

from contextlib import nullcontext
from unittest.mock import Mock

import pyrage
import pytest
from invoke.program import Program

import tasks
from citadelle.base.errors import CitadelleError
from citadelle.commands.db import dumps
from citadelle.recovery.restore import side_copy
from citadelle.recovery.restore.copies import Copy

KEY = f"--recipient={pyrage.x25519.Identity.generate().to_public()}"


@pytest.fixture
def removed(certified_cluster, tmp_path, monkeypatch):
    """The copies that the command removes."""
    found = []
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(dumps, "available_cluster", lambda: certified_cluster)
    monkeypatch.setattr(dumps, "cluster_lock", nullcontext)
    monkeypatch.setattr(Copy, "remove", lambda copy: found.append((copy.name, copy.network)))
    return found


def exit_code(*options):
    with pytest.raises(SystemExit) as end:
        Program(namespace=tasks.namespace).run(["invoke", "db.dump", "app", *options])
    return end.value.code


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        (["--mask=m.yml"], "ajoutez --recipient"),
        (["--at=dernier"], "ajoutez --recipient"),
        (["--to=app.dump.age"], "serait en clair"),
        (["--recipient", ""], "valeur vide"),
        (["--recipient"], "recipient"),
        ([KEY, "--mask", ""], "valeur vide"),
        ([KEY, "--mask="], "valeur vide"),
        ([KEY, "--mask"], "mask"),
        ([KEY, "--mask=m.yml"], "introuvable"),
        ([KEY, "--at=bientôt"], "--at :"),
        ([KEY, "--create"], "Ôtez --create"),
        ([KEY, "--to=absent/"], "est absent"),
        ([KEY, "--to=app.sql"], "pas du SQL"),
        ([KEY, f"--to={__file__}"], "existe déjà"),
    ],
)
def test_bad_options_touch_nothing(removed, capsys, tmp_path, options, cause):
    assert exit_code(*options)
    assert cause in capsys.readouterr().err
    assert removed == [*tmp_path.iterdir()] == []


@pytest.mark.parametrize(("error", "code"), [(KeyboardInterrupt, 130), (CitadelleError("x"), 2)])
def test_its_copy_is_removed_before_and_after(removed, monkeypatch, error, code):
    monkeypatch.setattr(side_copy, "start", Mock(side_effect=error))

    assert exit_code(KEY) == code
    assert removed == [("citadelle-backup1-dump", "none")] * 2
