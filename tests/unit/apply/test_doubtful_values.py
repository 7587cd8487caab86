"""Test that a doubtful value is refused only if the cluster does not run with it yet."""

import pytest

from citadelle.apply.record import applied, applied_inputs, catalog_inputs, doubtful_values
from citadelle.base.errors import CitadelleError
from citadelle.model.validation import doubts, inventory_rules
from tests.unit import factory

DOUBTFUL = [
    (
        {"databases": "databases:\n  dpi\n  labo\n"},
        {"base dpi labo": "x"},
        "ligne 2 : « dpi labo »",
    ),
    ({"databases": "databases: dpi labo, paie"}, {"base dpi labo": "x"}, "« dpi labo » est lu"),
    ({"databases": "databases:\n- dpi\n  labo\n"}, {"base dpi labo": "x"}, "« dpi labo » est lu"),
    ({"databases": "roles:\n  anne\n  luc\n"}, {"rôle anne luc": "x"}, "« anne luc » est lu"),
    ({"ALERT_MAIL_TO": "a..b@C.fr"}, {"ALERT_MAIL_TO": "d@c.fr,a..b@C.fr"}, "un point de trop"),
    ({"ALERT_MAIL_FROM": "a.@c.fr"}, {"ALERT_MAIL_FROM": "a.@c.fr"}, "un point de trop"),
]


def record(inputs):
    return applied.Record(inputs, [], {}, {})


@pytest.mark.parametrize(("typed", "inputs", "words"), DOUBTFUL)
def test_new_value_is_refused_and_an_applied_one_gets_a_warning(typed, inputs, words):
    cluster = factory.cluster(**typed)

    with pytest.raises(CitadelleError, match=words):
        doubtful_values.refuse_doubtful(cluster, record({}))
    doubtful_values.refuse_doubtful(cluster, record(inputs))
    (warning,) = doubts.warnings(cluster.settings)
    assert words in warning
    assert warning in inventory_rules.warnings(cluster.topology)


@pytest.mark.parametrize(
    "typed",
    [
        {"PG_SETTINGS": "vacuum_cost_limit=2.000"},
        {"databases": "databases: {a: {settings: {work_mem: 2.000kB}}}"},
        {"databases": "roles: {anne: {settings: {statement_timeout: 2.000}}}"},
    ],
)
def test_dot_that_may_separate_thousands_is_refused_with_both_readings(monkeypatch, typed):
    cluster = factory.cluster(**typed)
    inputs = catalog_inputs.inputs(cluster.settings.declared) | typed
    monkeypatch.setattr(applied_inputs, "inputs", lambda _cluster: inputs)

    with pytest.raises(CitadelleError, match=r"écrivez 2000 ou 2\.00\b"):
        doubtful_values.refuse_doubtful(cluster, record({}))
    doubtful_values.refuse_doubtful(cluster, record(inputs))


@pytest.mark.parametrize("value", ["1.1", "0.125", "1.25", "1.1250"])
def test_clear_decimal_raises_no_doubt(value):
    settings = factory.topology(PG_SETTINGS=f"random_page_cost={value}").settings

    assert not [*doubts.warnings(settings)]


@pytest.mark.parametrize(
    "section", ["\n  dpi labo:", "\n- dpi labo", " 'dpi labo'", " « dpi labo »", "\n  dpi,\n  labo"]
)
def test_name_that_is_clearly_one_raises_no_doubt(section):
    assert not [*doubts.warnings(factory.topology(databases=f"databases:{section}").settings)]


def test_control_character_in_a_secret_gets_a_warning_that_hides_it():
    settings = factory.topology(ALERT_MAIL_PASSWORD="avant\rla suite").settings

    (warning,) = doubts.warnings(settings)

    assert "ALERT_MAIL_PASSWORD contient" in warning
    assert "avant" not in warning
