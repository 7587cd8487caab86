"""Test the survey and the preparation of a server on the files of an EL 9 or EL 10 machine."""

import re
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from citadelle.base.workspace import ROOT
from citadelle.machines import survey

EL9 = "5.14.0-611.5.1.el9_7.x86_64"
OLDER, EL10, NEWER = (f"6.12.0-211.{patch}.1.el10_2.x86_64" for patch in (7, 22, 104))
IPTABLES = survey.IPTABLES_MODULES.split()
# EL 10 has these in kernel-modules-core, and those of iptables in kernel-modules-extra.
CORE = [*survey.MODULES.split(), *survey.PODMAN_MODULES.split()]
TOOLS = "awk basename cat cmp cut dirname find grep head ls paste readlink sed sort timeout"
# These are the paths of the machine that the scripts read.
PATHS = re.compile(r"(?<![\w}$/.*-])(?=/(sys|etc|lib|run|opt|proc|usr)[/*\w])")


@pytest.fixture
def root():
    """Return a folder whose path can be pasted into a script, as TMPDIR's may not."""
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        yield Path(folder)


class Machine:
    """A folder that stands for a server's root, with the only programs that its scripts find."""

    def __init__(self, root, kernel, *programs):
        self.root = root
        (root / "bin").mkdir()
        for name in TOOLS.split():
            (root / "bin" / name).symlink_to(shutil.which(name))
        for name in ("systemctl", "python3", *programs):
            self.program(name, "echo version 5.6.0")
        self.program("uname", f"echo {kernel}")
        self.program("modinfo", f'grep -q "/$1.ko" {root}/lib/modules/{kernel}/modules.dep')
        self.program("dnf", f'for last; do :; done; grep -qxF "$last" {root}/offered')
        self.write("offered", "docker-ce")
        self.write("etc/os-release", 'ID=rocky\nID_LIKE="rhel centos fedora"')
        self.write("run/systemd/system/empty", "")
        self.add_kernel(kernel, CORE)

    def write(self, name, text):
        """Write a file, and return its path."""
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text + "\n")
        return path

    def program(self, name, script):
        """Install a program."""
        self.write(f"bin/{name}", f"#!/bin/sh\n{script}").chmod(0o755)

    def add_kernel(self, kernel, modules):
        """Install a kernel that has these modules."""
        lines = [f"kernel/net/{name}.ko.xz:" for name in modules]
        self.write(f"lib/modules/{kernel}/modules.dep", "\n".join(lines))

    def run(self, shell, text, *arguments):
        """Run a script as if this folder were the root."""
        shutil.copytree(ROOT / "scripts/server", self.root / "scripts/server", dirs_exist_ok=True)
        text = PATHS.sub(str(self.root), text).replace(":/sbin", "")
        argv = [shutil.which(shell), self.write("scripts/script", text), *arguments]
        environment = {"PATH": f"{self.root}/bin", "HOME": str(self.root)}
        return subprocess.run(argv, env=environment, capture_output=True, text=True, check=False)

    def absent_modules(self):
        """Return the modules for which the survey refuses this machine."""
        found = self.run("sh", survey.FACTS_SCRIPT + survey.HARDENING_SCRIPT).stdout
        assert f"unloaded={CORE[0]}" in found
        return re.findall(r"(?m)^absent=(.*)$", found)

    def prepare(self, engine):
        """Return the result of the preparation's dry run."""
        script = (ROOT / "scripts/install_local_tools.sh").read_text("utf-8")
        return self.run("bash", script, "--server", f"--{engine}", "--dry-run")

    def packages(self, engine):
        """Return the packages that the preparation would install."""
        done = self.prepare(engine)
        assert done.returncode == 0, done.stderr
        return " ".join(re.findall(r"paquets \(dnf\) : (.*)", done.stdout)).split()

    def kernel_packages(self, engine):
        """Return those of them that belong to a kernel."""
        return [name for name in self.packages(engine) if name.startswith("kernel")]


@pytest.mark.parametrize(
    ("kernel", "programs", "absent"),
    [
        (EL10, ["podman"], []),
        (EL10, ["dockerd"], IPTABLES),
        (EL10, ["dockerd", "podman"], IPTABLES),
        (EL9, ["podman"], IPTABLES),
    ],
)
def test_survey_demands_iptables_modules_only_of_an_engine_that_uses_them(
    root, kernel, programs, absent
):
    assert Machine(root, kernel, *programs).absent_modules() == absent


def test_survey_follows_the_engine_that_was_prepared(root):
    machine = Machine(root, EL10, "dockerd", "podman")
    machine.write("etc/systemd/system/podman-citadelle.socket", "")

    assert machine.absent_modules() == []


def test_docker_gets_the_modules_of_the_running_kernel_and_of_the_next(root):
    """Without a version, dnf would install only those of the repository's newest kernel."""
    machine = Machine(root, EL10, "dockerd", "docker")
    machine.add_kernel(OLDER, CORE)
    machine.add_kernel(NEWER, CORE)
    wanted = [f"kernel-modules-extra-{kernel}" for kernel in (EL10, NEWER)]
    machine.write("offered", "\n".join(wanted))

    assert machine.kernel_packages("docker") == wanted


def test_variant_of_the_kernel_has_its_own_package(root):
    machine = Machine(root, "6.12.0-211.22.1.el10_2.aarch64+64k", "dockerd", "docker")
    wanted = "kernel-64k-modules-extra-6.12.0-211.22.1.el10_2.aarch64"
    machine.write("offered", wanted)

    assert machine.kernel_packages("docker") == [wanted]


def test_kernel_that_has_the_modules_needs_no_package(root):
    machine = Machine(root, EL9)
    machine.add_kernel(EL9, CORE + IPTABLES)

    assert machine.kernel_packages("docker") == []


def test_modules_that_no_repository_has_are_named_before_any_change(root):
    done = Machine(root, EL10).prepare("docker")

    assert done.returncode == 2
    assert f"Docker demande kernel-modules-extra-{EL10}, qu'aucun dépôt" in done.stderr


@pytest.mark.parametrize("kernel", [EL9, EL10])
def test_podman_takes_neither_kernel_modules_nor_catatonit(root, kernel):
    """Podman's package brings catatonit, whose own package is in a disabled repository on EL 9."""
    assert Machine(root, kernel).packages("podman") == ["podman", "aardvark-dns", "nftables"]


@pytest.mark.parametrize(
    ("kernel", "engine", "enough"),
    [(EL10, "podman", True), (EL10, "docker", False), (EL9, "podman", False)],
)
def test_iptables_modules_are_loaded_only_for_an_engine_that_uses_them(
    root, kernel, engine, enough
):
    """A hardened server may forbid them."""
    machine = Machine(root, kernel)
    machine.add_kernel(kernel, CORE + IPTABLES)
    lines = (ROOT / "scripts/server/modules.conf").read_text("utf-8").splitlines()
    without_iptables = [line for line in lines if line not in IPTABLES]
    machine.write("etc/modules-load.d/citadelle.conf", "\n".join(without_iptables))
    done = machine.prepare(engine)

    assert done.returncode == 0, done.stderr
    assert ("modules du noyau" not in done.stdout) == enough
