"""Run one-off containers that have only the privileges that their task needs."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field

from citadelle import pki
from citadelle.base.environment import NO_CORE
from citadelle.base.workspace import origin
from citadelle.clients import engine
from citadelle.clients.engine import cli, hosts, podman, processes, proxies
from citadelle.model.cluster import Cluster
from citadelle.model.topology.inventory import LocatedName, Machine

# Root needs exactly these capabilities to write files that belong to other users.
WRITE_ANY = ("CHOWN", "DAC_OVERRIDE", "FOWNER")
# These override the image's labels, so that the container is not listed as the cluster's.
UNLISTED = {"cluster": "", "ca": ""}
# Containers that serve applications keep the default of 1024 CPU shares and get priority.
LOW_SHARES = 128


@dataclass(frozen=True)
class Volume:
    """A volume mount, anonymous without a name. With ``nocopy``, the image never populates it."""

    name: str
    place: str
    read_only: bool = False
    nocopy: bool = False

    def __str__(self) -> str:
        flags = []
        if self.read_only:
            flags.append("ro")
        if self.nocopy:
            flags.append("nocopy")
        mode = ",".join(flags)
        return ":".join(filter(None, (self.name, self.place, mode)))


@dataclass(frozen=True)
class Bind:
    """A bind mount of a host file or directory."""

    source: str
    place: str
    read_only: bool = False

    def __str__(self) -> str:
        fields = ["type=bind", f"source={self.source}", f"target={self.place}"]
        if self.read_only:
            fields.append("readonly")
        return ",".join('"{}"'.format(one.replace('"', '""')) for one in fields)  # a line of CSV


@dataclass(frozen=True)
class Tmpfs:
    """A tmpfs mount. If ``owner`` (the container's UID) is set, only that user can access it."""

    place: str = "/tmp"  # noqa: S108  # in the container
    owner: int | None = None
    options: str = ""

    def __str__(self) -> str:
        own = "" if self.owner is None else f"mode=0700,uid={self.owner},gid={self.owner}"
        return f"{self.place}:{','.join(filter(None, (own, self.options)))}".rstrip(":")


Mount = Volume | Bind | Tmpfs


@dataclass(frozen=True)
class Confined:
    """A container with no network, capabilities or writable path, unless a field grants them.

    An empty ``user`` means the image's user, and ``rights`` are the capabilities to keep.
    ``downloads`` passes the HTTP proxies. The engine keeps the output only if ``logged``.
    ``beside`` names a container whose PID namespace is shared. ``ports`` are ADDRESS:PORT:INNER.
    With ``loads_modules``, the kernel loads the modules that it needs even under SELinux.
    """

    image: str
    network: str = "none"
    user: str | int = ""
    rights: Sequence[str] = ()
    _: KW_ONLY
    name: str = ""
    mounts: Sequence[Mount] = ()
    labels: Mapping[str, str] = field(default_factory=dict)
    environment: Mapping[str, str] = field(default_factory=dict)
    downloads: bool = False
    workdir: str = ""
    memory_mb: int = 0
    shm_mb: int = 0
    processes: int = 0
    open_files: int = 0
    low_priority: bool = False
    init: bool = False
    logged: bool = True
    terminal: bool = False
    stop_signal: str = ""
    beside: str = ""
    dns: Sequence[str] = ()
    hosts: Sequence[tuple[str, str]] = ()
    ports: Sequence[str] = ()
    loads_modules: bool = False

    def command(self, program: str, *arguments: str, stdin: bool = False) -> list[str]:
        """Return a ``docker run --rm`` command line, for a terminal, an input or messages."""
        return cli.command(
            "run", "--rm", *cli.options(interactive=stdin), *self._argv(program, arguments)
        )

    def stream_command(self, program: str, *arguments: str) -> list[str]:
        """Return a command line like `command`'s, which fails unless its whole output arrives."""
        wrapped = self.command(*processes.WRAPPER, program, *arguments, stdin=True)
        return [*processes.RELAY, *wrapped]

    def run(
        self,
        program: str,
        *arguments: str,
        stdin: bytes | None = None,
        seconds: float = cli.TIMEOUT_SECONDS,
        show_stderr: bool = False,
    ) -> str:
        """Run a program and return its output. With ``show_stderr``, the operator sees stderr."""
        argv = (*cli.options(interactive=bool(stdin)), *self._argv(program, arguments))
        return cli.docker(
            "run", "--rm", *argv, stdin=stdin, seconds=seconds, show_stderr=show_stderr
        )

    def spawn(self, program: str, *arguments: str) -> LocatedName:
        """Start a program in the background and return its container, which is removed on exit."""
        output = cli.docker("run", "--rm", "--detach", *self._argv(program, arguments))
        return LocatedName(output.strip(), engine.where(self.image))

    def detach(self, name: str, program: str, *arguments: str) -> None:
        """Start a program (by default the image's), and keep its container and log on exit."""
        cli.docker("run", "--detach", f"--name={name}", *self._argv(program, arguments))

    def create(self, program: str) -> None:
        """Create the container without starting it."""
        cli.docker("create", *self._argv(program, ()))

    def _argv(self, program: str, arguments: Sequence[str]) -> list[str]:
        # Never pull: a registry could hold someone else's image under the same name.
        return [
            "--pull=never",
            *self._options(),
            *cli.options(entrypoint=program),
            self.image,
            *arguments,
        ]

    def _options(self) -> list[str]:
        found = cli.options(
            network=self.network,
            read_only=True,
            user=str(self.user),
            cap_drop="ALL",
            cap_add=self.rights,
            security_opt=["no-new-privileges:true", *self._selinux()],
            name=self.name,
            volume=self._mounts(Volume),
            mount=self._mounts(Bind),
            tmpfs=self._tmpfs(),
            env=self.environment,
            workdir=self.workdir,
            memory=self.memory_mb << 20,
            shm_size=self.shm_mb << 20,
            pids_limit=self.processes,
            ulimit=self._ulimits(),
            cpu_shares=LOW_SHARES * self.low_priority,
            init=self.init,
            # Never the machine's default: journald would keep the output after the container.
            log_driver="json-file" if self.logged else "none",
            tty=self.terminal,
            stop_signal=self.stop_signal,
            pid=self.beside and f"container:{self.beside}",
            dns=self.dns,
            add_host=[*map(":".join, self.hosts)],
            publish=self.ports,
        )
        return [
            *found,
            *cli.labels(self.labels),
            *(proxies.for_download() if self.downloads else ()),
        ]

    def _ulimits(self) -> list[str]:
        limits = [f"core={NO_CORE}"]
        if self.open_files:
            limits.append(f"nofile={self.open_files}")
        return limits

    def _mounts(self, kind: type[Mount]) -> list[str]:
        return [str(one) for one in self.mounts if isinstance(one, kind)]

    def _tmpfs(self) -> list[str]:
        if hosts.is_podman(engine.where(self.image)):
            return podman.tmpfs(self._mounts(Tmpfs), [one.place for one in self.mounts])
        return self._mounts(Tmpfs)

    def _selinux(self) -> Iterator[str]:
        """Yield the SELinux option: the joined pod's level, or no label where it would be denied.

        RHEL's policy lets a labelled container neither read the host's files nor request a module.
        """
        machine = engine.where(self.image)
        mode, _, owner = self.network.partition(":")
        if self._mounts(Bind) or self.loads_modules:
            yield "label=disable"
        elif mode == "container" and engine.system.has_selinux(machine):
            level = engine.containers.get(LocatedName(owner, machine)).selinux_level
            yield f"label=level:{level or 's0'}"


def labels(cluster: Cluster, **more: str) -> dict[str, str]:
    """Return the labels that mark an object as the cluster's, so that `destroy` finds it."""
    return {
        "cluster": cluster.name,
        "ca": pki.fingerprint(cluster.home),
        "origin": origin(),
        **more,
    }


def owned(
    cluster: Cluster, kind: str, machines: Sequence[Machine] = (), **more: str | None
) -> list[str]:
    """Return the names of the cluster's objects of one kind, by default on every machine."""
    found = {"cluster": cluster.name, "ca": pki.fingerprint(cluster.home)}
    return engine.names(kind, machines=machines or cluster.topology.reachable, **(found | more))
