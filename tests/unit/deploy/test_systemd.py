"""Test the systemd timer that renews certificates."""

import shlex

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
