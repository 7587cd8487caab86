"""Test how the primary learns of damaged pages, and how a standby follows its verdict."""

from subprocess import CompletedProcess
from types import SimpleNamespace

import pytest
from failover.keys import read
from monitor import damage, nosync, repository

from tests.unit.docker.failover_lab import PREFIX, Etcd


def keys_with(**changes):
    return read(Etcd(**changes).call, PREFIX)


def test_damage_seen_by_a_backup_stands_until_the_repository_says_otherwise(monkeypatch):
    answers = iter([(0, '{"pg3": "base/5/7"}'), (49, "unreachable"), (repository.MISSING, "")])
    moments = iter(range(0, 10**6, damage.REPOSITORY_SECONDS))
    pgbackrest = SimpleNamespace(run=lambda argv, **_: CompletedProcess(argv, *next(answers), ""))
    monkeypatch.setattr(repository, "subprocess", pgbackrest)
    monkeypatch.setattr(damage, "time", SimpleNamespace(monotonic=lambda: next(moments)))
    keys = keys_with(health_pg2={"checksum_failures": 1})
    known = damage.Damage(SimpleNamespace(name="pg1", archives=True))

    known.turn(keys)
    with pytest.raises(OSError, match="unreachable"):
        known.turn(keys)
    assert known.nodes(keys) == {"pg2", "pg3"}

    known.turn(keys)
    assert known.nodes(keys) == {"pg2"}


def test_standby_stays_barred_when_the_primary_is_lost(monkeypatch, tmp_path):
    for name in ("NOSYNC", "NOFAILOVER", "RESIGNED", "TRIAL"):
        monkeypatch.setattr(nosync, name, tmp_path / name)
    monkeypatch.setattr(nosync, "wake_patroni", lambda: None)

    def markers(**changes):
        nosync.Nosync("pg2").turn(keys_with(**changes))
        return {path.name for path in tmp_path.iterdir()}

    assert markers(health_pg1={"nofailover": ["pg2"]}) == {"NOFAILOVER"}
    assert markers(leader="") == {"NOFAILOVER"}
    assert markers(health_pg1={"nofailover": [], "replaced": ["pg2"]}) == {"NOSYNC"}
