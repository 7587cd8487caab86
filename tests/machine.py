"""Simulate a machine on this host, with its own processes, mounts, devices and engine.

The machine has no network until a test adds one. It uses the host's kernel and, unless it has its
own system, the programs in the host's /usr. It runs in a PID namespace, so all its processes end
with the first one, whatever happens to the tests.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from citadelle.base import files
from citadelle.base.waiting import wait_until
from citadelle.base.workspace import ROOT
from citadelle.lab.sandbox import LOG_LINES

# These timeouts allow for a loaded host with two cores.
MACHINE_SECONDS = 30
ENGINE_SECONDS = 120
COMMAND_SECONDS = 1200
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# A folder of the host is mounted here, read-only.
PLUGGED = "/mnt"
# The host's daemon.json is not used, because it may point to the data of the host's engine.
SETTINGS = "/run/daemon.json"
# This script also hides the host's checkout, home folders, containers and resolver settings.
BOOT = """
set -eu
plugged=$1 state=$2 checkout=$3 system=$4 settings=$5
mount --make-rprivate /
for part in ${system:+etc usr}; do mount --bind -o ro "$system/$part" "/$part"; done
mkdir -p "$state/docker" "$state/opt"
mkdir -p /var/lib/docker /opt
mount --bind "$plugged" /mnt
mount -o remount,bind,ro /mnt
mount --bind "$state/docker" /var/lib/docker
mount --bind "$state/opt" /opt
mount -t tmpfs -o mode=0755 tmpfs /run
for hidden in "$checkout" /root /home; do mount -t tmpfs -o mode=0700 tmpfs "$hidden"; done
: > /run/resolv.conf
echo "$settings" > /run/daemon.json
mount --bind /run/resolv.conf /etc/resolv.conf
mount -t proc proc /proc
ip link set lo up
echo ready
exec python3 -c 'import signal
signal.signal(signal.SIGCHLD, signal.SIG_IGN)
while True: signal.pause()'
"""
LOGS = f"""
engine=docker; command -v dockerd > /dev/null || engine=podman
for name in $($engine ps --all --format '{{{{.Names}}}}'); do
  echo "==> $name <=="; $engine logs --tail {LOG_LINES} "$name"
done
"""
# The machines and servers that are powered on, by the folder of their disk.
POWERED = {}


def save_logs(path: Path) -> None:
    """Write the end of the log of each container of the machines that are on, if there are any."""
    lines = []
    for state, machine in POWERED.items():
        with suppress(subprocess.TimeoutExpired, OSError, IndexError):  # it is frozen, or gone
            lines += [f"=== {state.name} ===", machine.run("sh", "-c", LOGS, seconds=120).stdout]
    if lines:
        files.replace(path, "\n".join(lines).encode(), 0o600)


@dataclass
class Machine:
    """A machine that reads the host's folder ``plugged`` and has a new disk under ``state``."""

    plugged: Path
    state: Path
    # The root of another Debian system, whose programs replace those of the host.
    system: Path | None = field(default=None, kw_only=True)
    # Its engine's daemon.json.
    settings: Mapping[str, object] = field(default_factory=dict, kw_only=True)
    # The unshare process, which is the parent of the machine's first process.
    init: subprocess.Popen[str] = field(init=False)
    engine: subprocess.Popen[str] | None = field(default=None, init=False)

    def __post_init__(self) -> None:
        shutil.rmtree(self.state, ignore_errors=True)
        self.state.mkdir(parents=True)
        self.power_on()

    @property
    def pid(self) -> int:
        """The PID, on the host, of the machine's first process."""
        return child(self.init.pid)

    @property
    def inside(self) -> list[str]:
        """Return the start of a command line that enters the machine."""
        return ["nsenter", f"--target={self.pid}", "--mount", "--net", "--pid", "--ipc", "--uts"]

    @property
    def cgroup(self) -> str:
        """The cgroup that separates the machine's containers from those of the host."""
        return f"citadelle-{self.state.name}"

    def power_on(self) -> None:
        """Start the first process, and wait until it has set up the machine's mounts."""
        places = map(str, (self.plugged, self.state, ROOT, self.system or ""))
        layout = ["sh", "-c", BOOT, "sh", *places, json.dumps(self.settings)]
        self.init = held(["--mount", "--net", "--pid", "--ipc", "--uts"], layout)
        POWERED[self.state] = self

    def run(
        self, *argv: str, cwd: str = "/", seconds: float = COMMAND_SECONDS
    ) -> subprocess.CompletedProcess[str]:
        """Run a command on the machine, with a minimal environment."""
        clean = ["env", "-i", f"PATH={PATH}", "HOME=/root", "LC_ALL=C.UTF-8"]
        shell = ["sh", "-c", 'cd "$1" && shift && exec "$@"', "sh", cwd]
        return subprocess.run(
            [*self.inside, *clean, *shell, *argv],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            stdin=subprocess.DEVNULL,
            text=True,
            timeout=seconds,
            check=False,
        )

    def start_engine(self) -> None:
        """Start the machine's engine, and wait until it answers."""
        log = self.state / "dockerd.log"
        options = [
            f"--config-file={SETTINGS}",
            f"--cgroup-parent=/{self.cgroup}",
            "--exec-opt=native.cgroupdriver=cgroupfs",
        ]
        with log.open("ab") as output:
            self.engine = subprocess.Popen(
                [*self.inside, "env", "-i", f"PATH={PATH}", "dockerd", *options],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                text=True,
            )

        def missing() -> str | None:
            done = self.run("docker", "version", seconds=ENGINE_SECONDS)
            return None if done.returncode == 0 else done.stdout.strip()

        wait_until(missing, f"Moteur de {self.state.name}", ENGINE_SECONDS, f"Voir {log}.")

    def cut_power(self) -> None:
        """End every process at once; the disk stays as it is."""
        POWERED.pop(self.state, None)
        # Kill the first process. Its parent, unshare, exits once all the others have ended.
        os.kill(self.pid, signal.SIGKILL)
        for process in (self.init, *([self.engine] if self.engine else [])):
            process.wait(MACHINE_SECONDS)
        if self.init.stdout:
            self.init.stdout.close()
        root = Path("/sys/fs/cgroup")
        # cgroup v2 has one hierarchy, and cgroup v1 has one for each controller.
        for top in (*root.glob(self.cgroup), *root.glob(f"*/{self.cgroup}")):
            for folder in sorted((*top.rglob("*/"), top), reverse=True):
                folder.rmdir()

    def wipe(self) -> None:
        """Empty the machine's disk. The power must be off."""
        shutil.rmtree(self.state)
        self.state.mkdir()

    def restart(self) -> None:
        """Cut the power, then start the machine and its engine on the same disk."""
        self.cut_power()
        self.power_on()
        self.start_engine()

    def stop(self) -> None:
        """Cut the power, then delete the disk."""
        self.cut_power()
        shutil.rmtree(self.state)


def held(spaces: list[str], layout: list[str]) -> subprocess.Popen[str]:
    """Start a process in new namespaces, and wait until it prints "ready".

    The process and its namespaces end with the calling thread, even if the tests are killed.
    """
    outside = ["setpriv", "--pdeathsig=KILL", "unshare", *spaces, "--fork", "--kill-child"]
    init = subprocess.Popen([*outside, *layout], stdout=subprocess.PIPE, text=True)
    assert init.stdout is not None
    said = init.stdout.readline()
    assert said == "ready\n", said
    return init


def child(pid: int) -> int:
    """Return the first child of a process."""
    return int(Path(f"/proc/{pid}/task/{pid}/children").read_text().split()[0])
