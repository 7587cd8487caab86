"""Test that PG_SETTINGS tunes PostgreSQL, but cannot weaken the cluster's guarantees."""

from __future__ import annotations

import re

import pytest
import yaml

from citadelle.audit.controls import parameters
from citadelle.base.errors import CitadelleError
from citadelle.deploy import compose, render
from citadelle.model.env import env_file
from citadelle.model.parsing import pg_settings
from citadelle.model.settings import tuning
from tests.laboratory import CONTAINERS
from tests.unit import factory

PG1 = next(container for container in CONTAINERS if container.name == "pg1")
BASE = "postgresql.base.conf"


def reloaded_lines(chosen: str) -> list[str]:
    """Return the lines of the file that PostgreSQL reloads, without its comments."""
    text = render.files(factory.topology(PG_SETTINGS=chosen), PG1, "")[BASE]
    return [line for line in text.splitlines() if line and not line.startswith("#")]


def rendered_files(chosen: str) -> dict[tuple[str, str], object]:
    """Return all that is rendered, by container and file."""
    topology = factory.topology(PG_SETTINGS=chosen)
    found: dict[tuple[str, str], object] = {
        (container.name, name): text
        for container in topology.consumers
        for name, text in render.files(topology, container, "0" * 64).items()
    }
    digests = dict.fromkeys((container.name for container in topology.containers), "")
    found["compose", "file"] = compose.file(topology, digests)
    return found | {("compose", "values"): compose.values(topology, "", {})}


@pytest.mark.parametrize(
    ("typed", "name", "value"),
    [
        *(
            (typed, "work_mem", "64MB")
            for typed in (
                *("work_mem = '64MB'", "work_mem=64 MB", "Work_Mem=64mb", "work_mem=64\u00a0Mo"),
                *(' ; work_mem="64 Mio";;', "work_mem=64M", "\nwork_mem=64MB;\n"),
            )
        ),
        ("random_page_cost=1,1", "random_page_cost", "1.1"),
        ("vacuum_cost_limit=2 000", "vacuum_cost_limit", "2000"),
        ("checkpoint_timeout=15m", "checkpoint_timeout", "15min"),
        ("log_min_duration_statement=1,5 S", "log_min_duration_statement", "1.5s"),
        ("jit=non", "jit", "off"),
        ("DateStyle='iso, dmy'", "datestyle", "iso, dmy"),
        ("timezone=Europe/Paris", "timezone", "Europe/Paris"),
        ("app.label='64 mo; l''été = #1 \\n'", "app.label", "64 mo; l'été = #1 \\n"),
        ("application_name=non", "application_name", "non"),
        ("temp_tablespaces=''", "temp_tablespaces", ""),
        ("wal_level=Logical", "wal_level", "logical"),
        ("track_commit_timestamp=true", "track_commit_timestamp", "on"),
        ("wal_keep_size=1 Go", "wal_keep_size", "1024"),
        ("max_worker_processes='016'", "max_worker_processes", "16"),
    ],
)
def test_one_spelling_comes_out(typed: str, name: str, value: str) -> None:
    """The normalised form parses back to itself."""
    found = pg_settings.parse(typed)

    assert found == ((name, value),)
    assert pg_settings.parse(pg_settings.format_pairs(found)) == found


@pytest.mark.parametrize(
    ("value", "reason"),
    [
        ("FSync=off", "« fsync » ne se règle pas ici : un commit acquitté"),
        ("jit_provider=/tmp/x", "n'exécute que le code livré"),
        ("include='/tmp/x'", "ne vient que des fichiers livrés"),
        ("include '/tmp/x'", "attendu « nom=valeur »"),
        ("max_connections=500", "se règle par PG_MAX_CONNECTIONS"),
        ("max_slot_wal_keep_size=-1", "remplirait le disque"),
        ("summarize_wal=on", "peut empêcher la promotion"),
        ("wal_level=Minimal", "ni réplica ni sauvegarde"),
        ("wal_level=logique", "attendu replica ou logical"),
        ("datestyle=German", "en ISO"),
        ("default_transaction_isolation=serializable", "un réplica refuserait"),
        ("max_locks_per_transaction=16", "un entier, 32 au moins"),
        ("max_worker_processes=1.5", "un entier, 2 au moins"),
        ("wal_keep_size=0", "16MB au moins"),
        ("max_locks_per_transaction=100000", "PG_MEMORY_MB = 3072 ne suffit pas"),
        ("max_worker_processes=500", "PG_MEMORY_MB = 3072 ne suffit pas"),
        ("vacuum_cost_limit=1,000", "écrivez 1000 ou 1.00"),
        ("max_wal_size", "attendu « nom=valeur »"),
        ("max_wal_size=", "attendu « nom=valeur »"),
        ("work_mem='4MB", "attendu « nom=valeur »"),
        ("work_mem=4MB, jit=off", "séparés par « ; »"),
        ("app.a='1\nfsync=off'", "ni saut de ligne"),
        ("work_mem=4MB;WORK_MEM=8MB", "« work_mem » est donné deux fois"),
    ],
)
def test_refusal_gives_its_reason(value: str, reason: str) -> None:
    with pytest.raises(CitadelleError, match="PG_SETTINGS") as refused:
        env_file.parse(factory.env(PG_SETTINGS=value))

    assert reason in str(refused.value)


def test_what_is_pinned_or_audited_is_refused() -> None:
    """The command line would silently override such a setting, or the audit would fail."""
    found = yaml.safe_load(render.files(factory.topology(), PG1, "")["patroni.yml"])
    shared = {*found["bootstrap"]["dcs"]["postgresql"]["parameters"]}
    names = {*found["postgresql"]["parameters"], *parameters.QUIET}
    names |= shared - {*tuning.shared(factory.topology().settings)}

    assert [name for name in names if not pg_settings.refusal(name)] == []


def test_what_a_release_took_is_still_taken() -> None:
    """Settings that exceed the container's memory cause a warning instead of an error."""
    chosen = (
        "work_mem=4GB;maintenance_work_mem=8GB;temp_buffers=1GB;wal_buffers=-1;jit=off;"
        "max_slot_wal_keep_size=64GB;autovacuum_max_workers=200;max_parallel_workers=64;"
        "log_temp_files=0;checkpoint_completion_target=.9;jit_above_cost=1e6;wal_compression=lz4"
    )
    s = factory.topology(PG_SETTINGS=chosen).settings

    assert s.pg_settings == tuple(tuple(item.split("=")) for item in chosen.split(";"))
    assert ["PG_MEMORY_MB" in line for line in tuning.memory_warnings(s)] == [True] * 2


def test_each_setting_has_one_line() -> None:
    """The operator's value replaces ours, and cannot escape from its quotes."""
    lines = reloaded_lines(
        "max_slot_wal_keep_size=64GB; DateStyle=iso; app.a='l''été \\'; wal_level=logical"
    )
    names = [line.partition(" ")[0] for line in lines]

    assert all(re.fullmatch(r"[a-z_.]+ = '([^'\\]|''|\\\\)*'", line) for line in lines)
    assert len(names) == len({*names})
    assert {"max_slot_wal_keep_size = '64GB'", "app.a = 'l''été \\\\'"} < {*lines}
    assert "wal_level" not in names


@pytest.mark.parametrize(
    "chosen", ["work_mem=1GB", "timezone=Europe/Paris", "max_parallel_workers=64"]
)
def test_reloaded_setting_changes_one_file(chosen: str) -> None:
    """No container is replaced for it."""
    before, after = rendered_files(""), rendered_files(chosen)

    assert {key[1] for key in before if before[key] != after[key]} == {BASE}


def test_patroni_gets_what_it_alone_may_set() -> None:
    """docker/overrides/etcd3.py accepts only values of the same types as the defaults."""
    chosen = "max_locks_per_transaction=256; wal_level=logical; track_commit_timestamp=oui"
    shared = yaml.safe_load(render.dynamic_configuration(factory.topology(PG_SETTINGS=chosen)))
    wanted = {"max_locks_per_transaction": 256, "wal_level": "logical", "wal_keep_size": 256}
    wanted["track_commit_timestamp"] = "on"

    assert wanted.items() <= shared["postgresql"]["parameters"].items()


def test_container_has_room_for_every_worker() -> None:
    """The process limit grows by one for each worker beyond the defaults."""
    chosen = "max_worker_processes=108; autovacuum_max_workers=13; max_wal_senders=11"
    default, more = (factory.topology(PG_SETTINGS=text).settings for text in ("", chosen))

    assert tuning.processes(more) - tuning.processes(default) == 111


def test_usual_memory_settings_fit() -> None:
    """The estimate allows for a parallel hash join."""
    s = factory.topology(PG_SETTINGS="work_mem=64MB; maintenance_work_mem=1GB").settings

    assert [*tuning.memory_warnings(s)] == []


@pytest.mark.parametrize(
    ("plugin", "trusted"),
    [("test_decoding", None), ("wal2json", "pgoutput, test_decoding, wal2json")],
)
def test_plugin_of_a_declared_slot_is_trusted(plugin, trusted):
    slots = f"{{un: {{role: cdc, plugin: {plugin}}}}}"
    declared = (
        f"databases: {{a: {{slots: {slots}}}}}\nroles: {{cdc: {{databases: {{a: read-only}}}}}}"
    )
    settings = factory.topology(databases=declared).settings

    assert tuning.local(settings).get("output_plugin_libraries") == trusted
