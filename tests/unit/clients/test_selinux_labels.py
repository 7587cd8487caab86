"""Test the SELinux labels of one-off containers, and of the folders on dedicated disks."""

import os
import subprocess

import pytest

from citadelle.clients import engine
from citadelle.clients.oneoff import disk_volumes, namespace
from citadelle.clients.oneoff.confined import Bind, Confined

LABEL, LEVEL = disk_volumes.SELINUX_LABEL, "s0:c1,c600"


@pytest.mark.parametrize(
    ("container", "labels"),
    [
        (Confined("pod"), []),
        (Confined("pod", "container:pg1-net"), [f"level:{LEVEL}"]),
        (Confined("pod", mounts=[Bind("/srv", "/disk")]), ["disable"]),
        (namespace.helper("pod", "container:pg1-net"), ["disable"]),
        (namespace.helper("pod", "none"), ["disable"]),
        (namespace.helper("pod", "host"), []),
    ],
)
def test_label_is_removed_only_for_host_files_and_injected_faults(monkeypatch, container, labels):
    """With a label, tc is denied the module sch_netem, and reports that the kernel has none."""
    pod = engine.Container("pg1-net", selinux_level=LEVEL)
    monkeypatch.setattr(engine.system, "has_selinux", lambda _: True)
    monkeypatch.setattr(engine.containers, "get", lambda _: pod)

    options = [one.partition("--security-opt=label=")[2] for one in container._options()]

    assert [*filter(None, options)] == labels


@pytest.mark.parametrize(
    ("current", "wanted", "relabelled"),
    [
        ("system_u:object_r:unlabeled_t:s0", LABEL, True),
        ("system_u:object_r:nfs_t:s0", LABEL, False),
        (LABEL, LABEL, False),
        ("?", "", False),
    ],
)
def test_folder_is_relabelled_unless_it_is_on_nfs(tmp_path, current, wanted, relabelled):
    """On NFS, chcon fails with "Operation not supported"."""
    tools = f'stat() {{ echo "{current}"; }}; chcon() {{ echo "$@"; }}; sync() {{ :; }}'
    arguments = ("c", "c/data", str(os.getuid()), str(os.getgid()), "750", wanted)

    output = subprocess.check_output(
        ["sh", "-euc", f"{tools}\n{disk_volumes.MAKE}", "sh", *arguments], cwd=tmp_path, text=True
    )

    assert (tmp_path / "c/data").is_dir()
    assert output == f"-RPh {LABEL} c/data\n" * relabelled
