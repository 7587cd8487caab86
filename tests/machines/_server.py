"""Boot a hardened Debian 13 server with systemd-nspawn.

It runs systemd, sshd, sudo, firewalld and a container engine. It shares the host's kernel, so it
has no modules, SELinux or dm-crypt of its own.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import signal
import socket
import stat
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field
from ipaddress import IPv4Interface
from pathlib import Path

from citadelle.base.waiting import wait_until
from citadelle.deploy.images import debian
from citadelle.model.settings import Settings
from tests.machine import COMMAND_SECONDS, PATH, POWERED, child, held

ACCOUNT, PASSWORD = "exploitant", "l'été de $USER"
QUIET = "PODMAN_IGNORE_CGROUPSV1_WARNING=1"
BOOT_SECONDS = 180
# The system is cached outside the checkout, because the audit searches that for secrets.
CACHE = Path("/var/cache/citadelle-servers")
CGROUPS = Path("/sys/fs/cgroup")
PACKAGES = (
    *("systemd", "systemd-sysv", "systemd-container", "libpam-systemd", "dbus", "openssh-server"),
    *("sudo", "firewalld", "nftables", "iptables", "iproute2", "iputils-ping", "procps"),
    *("ca-certificates", "docker.io", "docker-cli", "docker-compose", "python3-venv", "git"),
    *("podman", "netavark", "aardvark-dns", "crun", "catatonit"),
)
# Docker is preinstalled and disabled, because the servers cannot reach a mirror.
SETUP = f"""
set -eu
useradd --create-home --shell /bin/bash --groups sudo {ACCOUNT}
printf '%s:%s\\n' {ACCOUNT} "$1" | chpasswd
systemctl disable docker docker.socket containerd podman podman.socket podman-restart
systemctl mask systemd-binfmt proc-sys-fs-binfmt_misc.automount console-getty \\
  apt-daily.timer apt-daily-upgrade.timer fstrim.timer podman-auto-update.timer
rm /etc/ssh/ssh_host_*
: > /etc/resolv.conf
"""
# These files follow the CIS benchmark and ANSSI's BP-028, except for the last two.
FILES = {
    "etc/ssh/sshd_config.d/hardening.conf": "DisableForwarding yes\nAllowTcpForwarding no\n"
    "PermitRootLogin no\nPasswordAuthentication no\nMaxSessions 4\nBanner /etc/issue.net\n"
    "AuthorizedKeysFile /etc/ssh/authorized_keys\n",
    "etc/sudoers.d/hardening": "Defaults requiretty, use_pty, umask=0077, timestamp_timeout=0\n",
    "etc/sysctl.d/60-hardening.conf": "net.ipv4.conf.all.rp_filter = 1\n"
    "net.ipv4.conf.all.send_redirects = 0\nnet.ipv4.conf.all.accept_redirects = 0\n"
    "net.ipv4.conf.all.drop_gratuitous_arp = 1\n",
    "etc/sysctl.d/50-debian.conf": "net.ipv4.ping_group_range = 0 2147483647\n",
    "usr/sbin/lab-init": '#!/bin/sh\nfor m in /sys/fs/cgroup/*/; do mount -o remount,bind,rw "$m"; '
    'done\nmount -o remount,noexec /tmp\nexec /lib/systemd/systemd "$@"\n',
}
# A Podman server lacks these files. The others have both engines, like RHEL with Docker added.
DOCKER_DAEMON = (
    "usr/sbin/dockerd",
    *(f"usr/lib/systemd/system/docker.{kind}" for kind in ("service", "socket")),
)
DOCKER = (*DOCKER_DAEMON, "usr/bin/docker")
# This script is the first process of a PID namespace, so killing it simulates a power cut. nspawn
# exits with 133 on a reboot. Only network sysctls are writable, as the others are the host's.
LAUNCH = """
set -eu
system=$1 state=$2 name=$3 address=$4 card=$5 switch=$6
shift 6
mount --make-rprivate /
mount -t tmpfs tmpfs /run
ip netns attach switch "$switch"
mount -t proc proc /proc
for group; do mkdir -p "$group"
  for file in cpuset.cpus cpuset.mems; do
    [ ! -f "$group/$file" ] || cat "$group/../$file" > "$group/$file"
  done
done
if [ -d /sys/fs/cgroup/systemd ]; then
  export SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=0
  legacy='SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1 systemd.unified_cgroup_hierarchy=0'
  [ ! -d /sys/fs/cgroup/unified ] || umount /sys/fs/cgroup/unified
fi
cd "$state"
mkdir -p work root docker containers disks
mount -t overlay overlay -o "lowerdir=$system,upperdir=$state/upper,workdir=$state/work" root
# A dedicated disk.
[ -e disk.img ] || mkfs.ext4 -q -m0 -Elazy_journal_init=1 disk.img 8G > /dev/null
mount -o loop,noinit_itable disk.img disks
libraries=$(echo "$system"/usr/lib/*-linux-gnu)
echo ready
exec >> console.log 2>&1 < /dev/null
code=133
while [ "$code" = 133 ]; do
  find "$@" -mindepth 1 -type d -delete
  ip netns add server
  ip -n switch link add "$name" type veth peer name eth0 address "$card" netns server
  ip -n switch link set "$name" master lan up
  ip -n server address add "$address" dev eth0
  ip -n server link set eth0 up
  ip -n server link set lo up
  code=0
  ( for group; do echo 0 > "$group/cgroup.procs"; done
    SYSTEMD_NSPAWN_API_VFS_WRITABLE=network exec nsenter --net=/run/netns/server \\
      "$libraries"/ld-linux-*.so.? --library-path "$libraries:$libraries/systemd" \\
      "$system/usr/bin/systemd-nspawn" --directory=root --machine="$name" --register=no \\
      --keep-unit --link-journal=no --resolv-conf=off --timezone=off --console=read-only \\
      --capability=CAP_NET_ADMIN --system-call-filter='@keyring bpf' \\
      --rlimit="NOFILE=$(ulimit -Hn)" --bind="$state/docker:/var/lib/docker" \\
      --bind="$state/containers:/var/lib/containers" \\
      --bind="$state/disks:/var/lib/disks" /usr/sbin/lab-init ${legacy:-}
  ) || code=$?
  ip -n switch link delete "$name"
  ip netns delete server
done
"""


def system(settings: Settings) -> Path:
    """Return the root file system that all servers share, building it on first use."""
    root = CACHE / hashlib.sha256(repr((PACKAGES, SETUP, PASSWORD)).encode()).hexdigest()[:12]
    if root.is_dir():
        return root
    shutil.rmtree(CACHE, ignore_errors=True)
    CACHE.mkdir(mode=0o700)
    partial = root.with_suffix(".partial")
    options = [f"--keyring={debian.KEYRING}", f"--include={','.join(PACKAGES)}"]
    argv = ["mmdebstrap", "--variant=minbase", *options, debian.SUITE, str(partial), "-"]
    sources = "\n".join(debian.sources(settings))
    subprocess.run(["unshare", "--mount", *argv], input=sources, text=True, check=True)
    subprocess.run(["chroot", partial, "sh", "-c", SETUP, "sh", PASSWORD], check=True)
    return partial.rename(root)


@dataclass
class Server:
    """A server, initially off, with its disk under ``state`` and ``keys`` copied to /etc/ssh."""

    system: Path
    keys: Path
    state: Path
    interface: IPv4Interface
    switch: int
    without: tuple[str, ...] = ()
    launcher: subprocess.Popen[str] | None = field(default=None, init=False)

    def __post_init__(self) -> None:
        self.name, self.address = self.state.name, self.interface.ip
        # The MAC address is fixed, because the other servers keep it in their ARP caches.
        self.card = f"02:00:{self.address.packed.hex(':')}"
        self.engine = "podman" if self.without else "docker"
        self.wipe()

    def wipe(self) -> None:
        """Reset the server to a new system. The power must be off."""
        shutil.rmtree(self.state, ignore_errors=True)
        upper = self.state / "upper"
        shutil.copytree(self.keys, upper / "etc/ssh")
        names = {"etc/hostname": self.name, "etc/hosts": f"127.0.0.1 localhost {self.name}\n"}
        for name, text in (FILES | names).items():
            (upper / name).parent.mkdir(parents=True, exist_ok=True)
            (upper / name).write_text(text)
        (upper / "usr/sbin/lab-init").chmod(0o755)
        for name in self.without:
            (upper / name).parent.mkdir(parents=True, exist_ok=True)
            os.mknod(upper / name, stat.S_IFCHR)  # overlayfs hides the system's file

    def power_on(self) -> None:
        """Start the server if it is off, without waiting for it to boot."""
        if self.launcher is None:
            words = (self.system, self.state, self.name, self.interface, self.card, self.switch)
            argv = ["sh", "-c", LAUNCH, "sh", *map(str, (*words, *self._cgroups()))]
            self.launcher = held(["--mount", "--pid", "--net"], argv)
            POWERED[self.state] = self

    def boot(self) -> None:
        """Start the server if it is off, and wait until systemd has started everything."""
        self.power_on()
        wait_until(self._silent, self.name, BOOT_SECONDS, f"Voir {self.state}/console.log.")
        self.run("systemctl", "is-system-running", "--wait", seconds=BOOT_SECONDS)

    def reboot(self) -> None:
        """Run `reboot` on the server, and wait until it is back."""
        before = Path(f"/proc/{self.pid}")
        self.run("reboot")
        wait_until(lambda: "s'arrête" if before.exists() else None, self.name, BOOT_SECONDS)
        self.boot()

    def unplug(self) -> None:
        """Drop all its packets at the switch; neither the server nor its peers are told."""
        self._set_port("nomaster")

    def plug(self) -> None:
        """Undo `unplug`."""
        self._set_port("master", "lan")

    def _set_port(self, *words: str) -> None:
        enter = ["nsenter", f"--target={self.switch}", "--net"]
        subprocess.run([*enter, "ip", "link", "set", self.name, *words], check=True)

    def cut_power(self) -> None:
        """Remove the network link, so that no peer is notified, then kill every process."""
        if self.launcher is None:
            return
        if self.launcher.poll() is None:
            enter = ["nsenter", f"--target={self.switch}", "--net"]
            # The link does not exist in the middle of a reboot.
            subprocess.run([*enter, "ip", "link", "delete", self.name], check=False)
            os.kill(child(self.launcher.pid), signal.SIGKILL)
        self.launcher.communicate()
        self.launcher = None
        del POWERED[self.state]
        subprocess.run(["find", *self._cgroups(), "-type", "d", "-delete"], check=True)

    @property
    def pid(self) -> int:
        """The PID, on the host, of the server's systemd."""
        assert self.launcher
        return child(child(child(self.launcher.pid)))

    def run(self, *argv: str, seconds: float = COMMAND_SECONDS) -> subprocess.CompletedProcess[str]:
        """Run a command on the server as root, without SSH."""
        enter = ["nsenter", f"--target={self.pid}", "--mount", "--net", "--pid", "--ipc", "--uts"]
        return subprocess.run(
            [*enter, "env", "-i", f"PATH={PATH}", "HOME=/root", "LC_ALL=C.UTF-8", QUIET, *argv],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            stdin=subprocess.DEVNULL,
            text=True,
            timeout=seconds,
            check=False,  # `sh` checks; `reboot` may be cut before it exits
        )

    def sh(self, script: str) -> str:
        """Run a script that must succeed, and return its output."""
        done = self.run("sh", "-ec", script)
        assert done.returncode == 0, done.stdout
        return done.stdout

    def _silent(self) -> str | None:
        with socket.socket() as probe:
            probe.settimeout(1)
            code = probe.connect_ex((str(self.address), 22))
        return os.strerror(code) if code else None

    def _cgroups(self) -> Iterator[Path]:
        """Yield the server's cgroup in each hierarchy, below that of the tests."""
        rows = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
        for _, controllers, place in rows:
            if controllers or len(rows) == 1:
                hierarchy = CGROUPS / controllers.removeprefix("name=")
                yield hierarchy / place.lstrip("/") / f"citadelle-{self.name}"
