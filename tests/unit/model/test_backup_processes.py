"""Test the number of pgBackRest's processes, and the limits that follow it."""

import os
import subprocess

import pytest

from citadelle.base.workspace import ROOT
from citadelle.deploy import render
from citadelle.model.settings import backup_processes
from tests.unit import factory


@pytest.mark.parametrize(
    ("memory", "chosen", "cores", "expected"),
    [
        ("3G", 0, 1, 2),
        ("3G", 0, 6, 6),
        ("3G", 0, 64, 8),
        ("24G", 0, 64, 24),
        ("24G", 0, 12, 12),
        ("512G", 0, 128, 32),
        ("512G", 1, 128, 1),
        ("3G", 48, 2, 48),
    ],
)
def test_processes_follow_the_cores_and_the_memory(tmp_path, memory, chosen, cores, expected):
    settings = factory.topology(PG_MEMORY_MB=memory, BACKUP_PROCESSES=chosen).settings
    bounds = backup_processes.bounds(settings)
    text = render.template("backup/processes.conf.j2", backup_processes=bounds)
    (tmp_path / "processes.conf").write_text(text)
    script = (ROOT / "docker/backup/process-max").read_text().replace("/etc/citadelle", ".")
    # nproc prints this variable in place of the machine's cores.
    environment = os.environ | {"OMP_NUM_THREADS": str(cores)}

    option = subprocess.check_output(["sh", "-c", script], cwd=tmp_path, env=environment, text=True)

    assert option == f"--process-max={expected}\n"
    assert bounds.scaled(8) >= expected
