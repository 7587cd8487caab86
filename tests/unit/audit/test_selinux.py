"""Test that the audit and `machines.check` say whether SELinux confines the containers."""

import shlex

import pytest

from citadelle.audit.controls import containers
from citadelle.clients import engine
from citadelle.machines import survey
from citadelle.model.topology.inventory import HERE
from tests.unit import factory

CONFINED, UNCONFINED = "system_u:system_r:container_t:s0:c1,c600\0", "system_u:system_r:spc_t:s0\0"


@pytest.fixture
def enforce(request, monkeypatch, tmp_path):
    """Make the survey read this value as selinuxfs's ``enforce``, which is absent for None."""
    if request.param is not None:
        (tmp_path / "enforce").write_text(request.param)
    script = survey.SELINUX_SCRIPT.replace("/sys/fs/selinux", shlex.quote(str(tmp_path)))
    monkeypatch.setattr(survey, "SELINUX_SCRIPT", script)


@pytest.mark.usefixtures("enforce")
@pytest.mark.parametrize(
    ("enforce", "pg2", "others", "ok", "said"),
    [
        (None, "", "", True, "SELinux n'y est pas activé"),
        ("1", CONFINED, CONFINED, True, "confine chaque conteneur"),
        ("1", UNCONFINED, UNCONFINED, False, "ne confine pas les conteneurs"),
        ("1", UNCONFINED, CONFINED, False, "ne confine pas pg2 ("),
        ("0", CONFINED, CONFINED, False, "permissive"),
    ],
    indirect=["enforce"],
)
def test_audit_reads_the_label_of_each_container(monkeypatch, pg2, others, ok, said):
    """A container that predates the engine's setting stays unconfined."""
    monkeypatch.setattr(engine, "execute", lambda name, *_: pg2 if name.endswith("pg2") else others)
    (control,) = [one for one in containers.CONTROLS if one.identifier == "CT-24"]

    finding = control.check(factory.cluster())

    assert finding.ok is ok
    assert said in finding.seen


@pytest.mark.usefixtures("enforce")
@pytest.mark.parametrize(
    ("enforce", "product", "labels", "confines", "warning"),
    [
        (None, "Docker", False, False, ""),
        ("1", "Docker", True, True, ""),
        ("1", "Docker", False, False, '"selinux-enabled": true'),
        ("1", "Podman", False, False, "label = true"),
        ("0", "Podman", True, False, "permissive"),
    ],
    indirect=["enforce"],
)
def test_check_names_the_missing_setting(product, labels, confines, warning):
    """An enforcing server confines nothing unless its engine labels the containers."""
    info = engine.system.Info(product, "26.1", selinux=labels)
    seen = survey.Survey(HERE, survey._facts(HERE, survey.SELINUX_SCRIPT), 0.0, info)

    assert seen.selinux_confines is confines
    assert [warning in one for one in survey.selinux_warnings(seen)] == [True] * bool(warning)
