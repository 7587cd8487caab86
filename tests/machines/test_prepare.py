"""Test that a machine's missing prerequisites are reported, then installed, with any sudo setup."""

from dataclasses import replace

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import engine, ssh
from citadelle.clients.ssh import tunnel
from citadelle.machines import prepare, survey
from citadelle.model.topology.inventory import LocatedName
from tests.machines._cluster import reinstall
from tests.machines._server import ACCOUNT, PASSWORD


def test_account_without_rights(lab, machines):
    """The problem names the account, and disappears once the account has joined the group."""
    first, host = machines[0], lab.hosts[machines[0].name]
    host.sh(f"gpasswd --delete {ACCOUNT} docker")
    tunnel.close(first)
    said = [one.partition(" :")[0] for one in survey.problems(survey.inspect(first))]
    host.sh(f"usermod -aG docker {ACCOUNT}")

    assert said == [f"« {ACCOUNT} » n'a pas accès à Podman"]
    assert [*survey.problems(survey.inspect(first))] == []


def test_stopped_engine(lab, machines):
    """The engine is started only where it was stopped, and sudo does not log the password."""
    machine, host = machines[2], lab.hosts[machines[2].name]
    host.sh("systemctl stop docker docker.socket")
    plans = prepare.plans(machines)
    assert [*plans] == [machine]
    assert "démarrage du démon" in plans[machine]

    prepare.install(ssh.obtain_sudo(plans, lambda _: PASSWORD), Steps())

    assert engine.cli.docker("version", on=machine)
    journal = host.sh("journalctl --identifier=sudo")
    assert (prepare.SCRIPT in journal, PASSWORD in journal) == (True, False)


@pytest.mark.parametrize(
    ("rule", "typed", "refusal"),
    [
        ("", "faux", "refuse ce mot de passe"),
        ("", "", "demande un mot de passe"),
        ("Defaults noexec", PASSWORD, f"Defaults:{ACCOUNT} !noexec"),
        (f"Defaults noexec\nDefaults:{ACCOUNT} !noexec", PASSWORD, None),
        (f"{ACCOUNT} ALL=(ALL) !ALL", PASSWORD, f"{ACCOUNT} ALL="),
        (f"{ACCOUNT} ALL=(ALL) NOPASSWD: ALL", "", None),
        ("Defaults !requiretty", PASSWORD, None),
    ],
)
def test_sudo_gives_root_or_the_error_says_what_to_fix(lab, machines, rule, typed, refusal):
    machine, host = machines[0], lab.hosts[machines[0].name]
    host.sh(f"echo '{rule}' > /etc/sudoers.d/zz")
    try:
        if refusal:
            with pytest.raises(CitadelleError, match=refusal):
                ssh.obtain_sudo([machine], lambda _: typed)
        else:
            assert ssh.obtain_sudo([machine], lambda _: typed)[machine].run("id -un") == "root"
    finally:
        host.sh("rm /etc/sudoers.d/zz")


def test_other_engine_only_without_data(lab, machines):
    """On a server with both engines, `engine:` switches between them unless we have a volume."""
    machine = machines[-1]
    lab.hosts[machine.name].cut_power()  # an earlier test may have given it nodes
    reinstall(lab, machine.name)
    volume = LocatedName("essai_data-pg9", machine)
    for name in ("Podman", "Docker"):
        asked = replace(machine, engine=name.lower())
        roots = ssh.obtain_sudo([asked], lambda _: PASSWORD)
        assert f"engine: {asked.engine}" in " ".join(survey.problems(survey.inspect(asked)))
        engine.volumes.create(volume, {"cluster": "essai"})
        with pytest.raises(CitadelleError, match="a ici des données"):
            prepare.install(roots, Steps())
        engine.volumes.remove(volume)

        prepare.install(roots, Steps())

        tunnel.close(machine)
        assert engine.system.info(machine).product == name
        assert [*survey.problems(survey.inspect(asked))] == []
