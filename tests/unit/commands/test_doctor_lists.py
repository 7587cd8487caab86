"""Test what `doctor --queries` and `--space` print, and that they say what they leave out."""

import json
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from invoke.context import Context
from invoke.exceptions import Exit

from citadelle.base.errors import CitadelleError
from citadelle.commands import cluster, doctor_lists
from citadelle.observe import doctor_queries, measured_disks
from tests.unit.factory import CLUSTER

SINCE = datetime(2027, 1, 4, tzinfo=UTC)
TABLE = {"base": "app", "name": "public.t", "is_index": False, "bytes": 10**9, "wasted": 8 * 10**8}


def disk(instance, mountpoint="/var/lib/citadelle", *forecast):
    job = "depot" if instance == "backup1" else "machine"
    labels = {"instance": instance, "mountpoint": mountpoint, "job": job}
    values = zip(measured_disks.SERIES, (1e12, 2e11, *forecast), strict=False)
    return [labels | {"__name__": name, "value": value} for name, value in values]


@pytest.fixture
def samples(monkeypatch):
    """Return the samples that Prometheus gives, on a cluster that has one bloated table."""
    found = [
        *disk("pg1"),
        *disk("pg1", "/var/lib/disques/data-etcd1", 0),
        *disk("pg2"),
        *disk("pg3"),
        *disk("backup1", "/var/lib/pgbackrest/backup", 2e10, 9.5),
    ]
    monkeypatch.setattr(cluster, "available_cluster", lambda: CLUSTER)
    monkeypatch.setattr(measured_disks.Prometheus, "__init__", lambda *_, **__: None)
    monkeypatch.setattr(measured_disks.Prometheus, "query", lambda *_: found)
    monkeypatch.setattr(doctor_lists, "Patroni", lambda _: SimpleNamespace(require_leader=str))
    monkeypatch.setattr(doctor_lists.doctor_facts, "bloat", lambda *_: ([TABLE], []))
    return found


@pytest.mark.usefixtures("samples")
def test_space_begins_with_the_first_disk_to_be_full(capsys):
    cluster.doctor(Context(), space=True)

    _, first, second, third, *rest = capsys.readouterr().out.splitlines()
    assert "backup1 (dépôt) : 200,0 Go libres sur 1,0 To ; plein dans 9 jours" in first
    assert "etcd1 (données)" in second
    assert "pas de croissance" in second
    assert "pas de prévision" in third
    assert "VACUUM (FULL, ANALYZE) public.t" in rest[-1]


def test_space_names_a_disk_that_is_not_measured(samples, capsys):
    samples[:] = [one for one in samples if one["instance"] != "pg2"]

    with pytest.raises(Exit, match="disque de pg2") as end:
        cluster.doctor(Context(), json=True, space=True)
    assert end.value.code == 1
    assert json.loads(capsys.readouterr().out)["bloat"][0]["wasted"] == TABLE["wasted"]


@pytest.mark.usefixtures("samples")
def test_space_gives_the_disks_without_a_primary(monkeypatch, capsys):
    def no_leader(_):
        raise CitadelleError("Pas de primaire.")

    monkeypatch.setattr(doctor_lists, "Patroni", no_leader)
    with pytest.raises(Exit, match="tables n'ont pas été lues"):
        cluster.doctor(Context(), space=True)
    assert "plein dans 9 jours" in capsys.readouterr().out


@pytest.mark.parametrize("as_json", [False, True])
def test_queries_name_a_silent_node_and_drive_no_terminal(monkeypatch, capsys, as_json):
    query = doctor_queries.Query("app", "a", 1, 4, 2.0, ["pg1"], 'TABLE "\x1b]0;x\x07[red]"')
    ranking = doctor_queries.Ranking([query], 8.0, {"pg1": SINCE}, {"pg3": "arrêté"})
    monkeypatch.setattr(cluster, "available_cluster", lambda: CLUSTER)
    monkeypatch.setattr(doctor_queries, "costliest", lambda *_: ranking)

    with pytest.raises(Exit, match="pg3 n'a pas été lu") as end:
        cluster.doctor(Context(), json=as_json, queries=True)
    said = capsys.readouterr().out
    assert end.value.code == 1
    assert "[red]" in said
    assert "\x1b]" not in said
    assert as_json or "25 % du temps (2 s) : 4 appels de 500 ms" in said


def test_one_list_is_asked_at_a_time():
    with pytest.raises(Exit, match="choisissez l'un"):
        cluster.doctor(Context(), queries=True, space=True)


@pytest.mark.parametrize(
    ("sql", "shown"),
    [
        ("SELECT a -- Durand\n  FROM t /* x /* Durand */ */ LIMIT $1", "SELECT a FROM t LIMIT $1"),
        ("SELECT \"é\", U&'Durand', 'Du'\n'rand', n'Durand', b'1'", 'SELECT "é", ?, ?, n?, ?'),
        ("SELECT 'Durand", "[masqué]"),
        ("", "[masqué]"),
    ],
)
def test_text_of_a_query_keeps_no_value(sql, shown):
    assert doctor_queries.without_values(sql) == shown
