"""Test the systemd timer that renews certificates."""

import shlex
import shutil
import subprocess

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.deploy import operator_files
from tests.unit import factory


def test_units_name_the_cluster_and_its_owner(tmp_path):
    """Characters that systemd would interpret in the folder's name are escaped."""
    home = Home(tmp_path / 'site 100% "a"')
    home.path.mkdir()
    home.env_file.touch()
    service, timer = operator_files.write_renewal(factory.cluster(home), tmp_path)
    lines = (line.partition("=") for line in service.read_text().splitlines())
    said = {name: value for name, _, value in lines}

    assert (service.stem, timer.name) == ("citadelle-certs", "citadelle-certs.timer")
    assert shlex.split(said["Environment"]) == [f"CITADELLE_HOME={home.path}".replace("%", "%%")]
    assert shlex.split(said["ExecStart"])[-1] == "certs.renew"
    assert said["User"] == str(home.env_file.stat().st_uid)


def new_key(path, passphrase):
    """Write an SSH key pair, and return the path of its private half."""
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", passphrase, "-f", path], check=True)
    return path


@pytest.mark.skipif(not shutil.which("ssh-keygen"), reason="OpenSSH manque")
def test_ssh_key_must_open_without_a_passphrase(tmp_path):
    cluster = factory.cluster(Home(tmp_path / "site"))
    locked = new_key(tmp_path / "exploitant", "quatre mots du dictionnaire")
    unattended = new_key(tmp_path / "timer", "")

    assert operator_files.check_timer_ssh_key(cluster, unattended) is None
    for wrong in (locked, unattended.with_suffix(".pub")):
        with pytest.raises(CitadelleError, match="sans phrase de passe"):
            operator_files.check_timer_ssh_key(cluster, wrong)


def test_ssh_key_stays_out_of_the_folder_that_git_keeps(tmp_path):
    with pytest.raises(CitadelleError, match="hors du dossier du cluster"):
        operator_files.check_timer_ssh_key(factory.cluster(Home(tmp_path)), tmp_path / "timer")
