"""Test which libraries each PostgreSQL loads, and which of their settings are refused."""

from dataclasses import replace

import pytest

from citadelle.apply.checks import libraries
from citadelle.apply.plan import parameters
from citadelle.apply.record.applied import Record
from citadelle.apply.state.observed import Server, Setting
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.model.settings import preload, tuning
from citadelle.model.validation import inventory_rules
from tests.unit import factory
from tests.unit.apply._model import wanted

PLANS = "auto_explain.log_min_duration=500ms"


def applied(**inputs):
    """Return the record of a cluster that runs with these variables."""
    return Record(inputs, [], {}, {})


def test_order_on_nodes_and_copies():
    """Our libraries come first, none is repeated, and a copy loads none that runs jobs."""
    typed = "powa, pgaudit,pg_stat_kcache,pg_cron,powa"
    s = factory.topology(PG_EXTENSIONS="cron", PG_PRELOAD=typed).settings

    assert preload.on_nodes(s) == "pg_stat_statements,pgaudit,announce,pg_cron,powa,pg_stat_kcache"
    assert preload.on_copies(s) == ("pg_stat_statements", "pgaudit", "pg_stat_kcache")


@pytest.mark.parametrize(
    ("variables", "why"),
    [
        ({"PG_PRELOAD": "$libdir/auto_explain"}, "sans dossier"),
        ({"PG_PRELOAD": "auto_explain.so"}, "sans dossier"),
        ({"PG_PRELOAD": "auto_explain,pgauditlogtofile"}, "invoke trace"),
        ({"PG_SETTINGS": "shared_preload_libraries=auto_explain"}, "se règle par PG_PRELOAD"),
        ({"PG_PRELOAD": "credcheck", "PG_SETTINGS": "credcheck.password_valid_max=9"}, "expirent"),
    ],
)
def test_invalid_library_settings_are_refused(variables, why):
    with pytest.raises(CitadelleError, match=why):
        factory.topology(**variables)


@pytest.mark.parametrize(
    ("setting", "line"),
    [
        (PLANS, "Écrivez PG_PRELOAD=auth_delay,auto_explain dans"),
        ("pg_wait_sampling.history_size=9", "PG_EXTENSIONS=pg-wait-sampling et PG_PRELOAD=auth"),
        ("cron.log_run=off", "Écrivez PG_EXTENSIONS=cron dans"),
    ],
)
def test_new_idle_setting_is_refused_and_an_old_one_warns(setting, line):
    """The error and the warning both give the line to add to .env."""
    cluster = factory.cluster(PG_SETTINGS=setting, PG_PRELOAD="auth_delay")
    with pytest.raises(CitadelleError, match=line):
        libraries.check_settings(cluster, applied())

    libraries.check_settings(cluster, applied(PG_SETTINGS=f"work_mem=8MB; {setting}"))
    assert [line in one for one in inventory_rules.warnings(cluster.topology)] == [True]


def test_library_does_not_leave_without_its_settings():
    """The settings would silently stop having any effect."""
    with pytest.raises(CitadelleError, match="sans effet"):
        libraries.check_settings(
            factory.cluster(PG_SETTINGS=PLANS),
            applied(PG_SETTINGS=PLANS, PG_PRELOAD="auto_explain"),
        )


@pytest.mark.parametrize(
    "typed",
    [
        {"PG_PRELOAD": "« auto_explain »", "PG_SETTINGS": PLANS},
        {"PG_SETTINGS": f"« {PLANS} »"},
        {"PG_SETTINGS": f"work_mem=8MB\u00a0;\u00a0{PLANS}"},
    ],
)
def test_record_is_read_as_env_is(typed):
    """The record keeps values as typed, including a word processor's quotes and spaces."""
    cluster = factory.cluster(**typed)
    libraries.check_settings(cluster, applied(**typed))

    assert libraries.changed(cluster, applied(**typed)) is False


def test_copies_load_pg_squeeze():
    """pg_upgrade cannot load it later, and it starts no job with its default settings."""
    s = factory.topology(PG_EXTENSIONS="squeeze", PG_PRELOAD="pg_squeeze").settings

    assert preload.on_copies(s) == ("pg_stat_statements", "pgaudit", "pg_squeeze")


def test_settings_that_work_without_preloading_pass():
    """An application's own settings pass, as do those of libraries that a session loads."""
    chosen = "app.x=1; plpgsql.extra_warnings=all; hnsw.ef_search=80; pg_stat_statements.max=9000"

    assert preload.idle_settings(factory.topology(PG_SETTINGS=chosen).settings) == {}


@pytest.mark.parametrize(
    ("setting", "why"), [(PLANS, "sans effet"), ("credcheck.password_min_digit=9", "premier")]
)
def test_new_cluster_is_refused_and_a_stopped_one_starts(monkeypatch, setting, why):
    """While etcd is down, only the volumes show that a cluster exists."""
    cluster = factory.cluster(PG_SETTINGS=setting, PG_PRELOAD="credcheck")
    monkeypatch.setattr(engine, "names", lambda *_, **__: ["citadelle_data-pg1"])
    libraries.check_settings(cluster, None)

    monkeypatch.setattr(engine, "names", lambda *_, **__: [])
    with pytest.raises(CitadelleError, match=why):
        libraries.check_settings(cluster, None)


def test_untried_library_is_not_delivered_by_another_command():
    """A node that restarts by itself would load it."""
    with pytest.raises(CitadelleError, match="invoke up"):
        libraries.refuse_pending(factory.cluster(PG_PRELOAD="auth_delay"), applied())


def test_internal_roles_are_never_banned():
    """The operator's own exemptions are kept as well."""
    chosen = f"{tuning.NEVER_BANNED}=labo"
    s = factory.topology(PG_PRELOAD="credcheck", PG_SETTINGS=chosen).settings

    assert {s.replicator_user, "labo"} < {*tuning.local(s)[tuning.NEVER_BANNED].split(",")}


def test_node_without_the_library_is_not_done(certified_cluster):
    """The check reads the libraries that PostgreSQL has loaded, not its files."""
    usual = "pg_stat_statements,pgaudit,announce"
    server = Server({}, {parameters.LIBRARIES: Setting(usual, usual, needs_restart=True)})
    same = wanted(certified_cluster.home)
    other = replace(same, topology=factory.topology(PG_PRELOAD="auto_explain"))

    assert parameters.restarted(same, server) == ()
    assert [one.new for one in parameters.restarted(other, server)] == [f"{usual},auto_explain"]
