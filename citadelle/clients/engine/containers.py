"""Inspect, start, stop and remove containers. A call with no names does nothing."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import NamedTuple

from citadelle.base import call_log
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.clients.engine import api, cli, hosts, images, podman
from citadelle.model.topology.inventory import HERE, LocatedName, Machine

NEVER = datetime.min.replace(tzinfo=UTC)
# This bounds the calls that wait for no program, so that a slow engine cannot delay a failover.
SECONDS = 120.0
RETRY_SECONDS = 0.1


class Port(NamedTuple):
    """A container's port (``5432/tcp``), and where the machine publishes it."""

    inner: str
    address: str
    number: str


@dataclass(frozen=True)
class Container:
    """The state of a container, with Docker's ``status`` names and Citadelle's ``labels``.

    ``service`` is its name in the Compose file, and ``lasting`` is false for a one-off container.
    ``joined`` is the container whose network namespace it shares. ``volumes`` are by mount point.
    """

    name: str
    id: str = ""
    image: str = ""
    image_id: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    entrypoint: tuple[str, ...] = ()
    service: str = ""
    lasting: bool = False
    status: str = "running"
    created: datetime = NEVER
    started: datetime = NEVER
    finished: datetime = NEVER
    pid: int = 0
    exit_code: int = 0
    error: str = ""
    oom_killed: bool = False
    health: str = "healthy"
    health_check: tuple[str, ...] = ()
    restart_policy: str = "unless-stopped"
    joined: str = ""
    addresses: Mapping[str, str] = field(default_factory=dict)
    ports: tuple[Port, ...] = ()
    volumes: Mapping[str, str] = field(default_factory=dict)
    selinux_level: str = ""

    @property
    def running(self) -> bool:
        """Whether the container is running, paused or restarting."""
        return self.status in ("running", "paused", "restarting")


def parse(found: api.Json, machine: Machine = HERE) -> Container:
    """Build a Container from the JSON of `inspect`."""
    state, config, host = found["State"], found["Config"], found["HostConfig"]
    labels, network = config["Labels"] or {}, found["NetworkSettings"]
    mode, _, owner = host["NetworkMode"].partition(":")
    form, *test = (config.get("Healthcheck") or {}).get("Test") or ["NONE"]
    return Container(
        name=LocatedName(found["Name"].lstrip("/"), machine),
        id=found["Id"],
        image=LocatedName(images.short(config["Image"]), machine),
        image_id=LocatedName(found["Image"], machine),
        labels=api.own_labels(labels),
        entrypoint=tuple(config.get("Entrypoint") or ()),
        service=labels.get("com.docker.compose.service", ""),
        lasting=labels.get("com.docker.compose.oneoff") == "False",
        status=podman.STATES.get(state["Status"], state["Status"]),
        created=datetime.fromisoformat(found["Created"]),
        started=datetime.fromisoformat(state["StartedAt"]),
        finished=datetime.fromisoformat(state["FinishedAt"]),
        pid=state["Pid"],
        exit_code=state["ExitCode"],
        error="" if state["Error"].endswith(podman.NO_FAILURE) else state["Error"],
        oom_killed=state["OOMKilled"],
        health=((state.get("Health") or {}).get("Status") or "starting") if test else "healthy",
        health_check=("sh", "-c", *test) if form == "CMD-SHELL" else (*test,),
        restart_policy=host["RestartPolicy"]["Name"] or "no",
        joined=owner if mode == "container" else "",
        addresses={name: one["IPAddress"] for name, one in (network["Networks"] or {}).items()},
        ports=() if mode == "container" else ports(network["Ports"]),  # Podman repeats the pod's
        volumes={m["Destination"]: m["Name"] for m in found["Mounts"] if m["Type"] == "volume"},
        selinux_level=found["ProcessLabel"].split(":", 3)[-1],
    )


def ports(bindings: api.Json | None) -> tuple[Port, ...]:
    """Return the ports in a port map of the API."""
    rows = ((inner, one) for inner, some in (bindings or {}).items() for one in some or ())
    return tuple(Port(inner, one["HostIp"], one["HostPort"]) for inner, one in rows)


def named(rows: Iterable[api.Json], machine: Machine) -> list[LocatedName]:
    """Return the names in a list from the API, skipping containers left nameless by removal."""
    return [
        LocatedName(min(row["Names"], key=len).lstrip("/"), machine) for row in rows if row["Names"]
    ]


def get(name: str) -> Container:
    """Return a container that must exist."""
    return parse(api.inspect("container", name)[0], hosts.where(name))


def find(*names: str) -> list[Container]:
    """Return the named containers that exist."""
    found = zip(names, api.inspect("container", *names, missing_ok=True), strict=True)
    return [parse(one, hosts.where(name)) for name, one in found if one]


def everything(machine: Machine = HERE) -> list[Container]:
    """Return all the containers of a machine, including those that are not Citadelle's."""
    return find(*named(api.list_objects("container", machine, {}), machine))


def using(volume: str) -> list[str]:
    """Return the names of the containers that mount a volume, running or not."""
    machine = hosts.where(volume)
    return [*named(api.list_objects("container", machine, {}, volume=[volume]), machine)]


def _run_on(names: Iterable[str], *argv: str, seconds: float = cli.TIMEOUT_SECONDS) -> None:
    if names := [*names]:
        cli.docker(*argv, *names, seconds=seconds)


def start(*names: str) -> None:
    """Start the containers that are not running, in the given order."""
    _run_on(names, "start")


def stop(*names: str, grace: int = 0) -> None:
    """Stop containers, killing them after ``grace`` seconds (by default, their own timeout)."""
    _stop(names, grace)
    for name in names:
        if hosts.is_podman(hosts.where(name)):
            ensure_stopped(name, grace)


def _stop(names: Iterable[str], grace: int) -> None:
    _run_on(
        names,
        "stop",
        *cli.options(time=grace),
        seconds=SECONDS + grace if grace else cli.TIMEOUT_SECONDS,
    )


def ensure_stopped(name: str, grace: int = 0) -> None:
    """On Podman, stop a container that is still in its restart loop after a stop request.

    Between an exit and the restart, Podman's API accepts a stop and ignores it (StopContainer in
    pkg/api/handlers/compat/containers_stop.go).
    """

    def inspect(one: str) -> api.Json:
        return dict(api.call(hosts.where(name), f"{api.LIBPOD}/containers/{one}/json"))

    def restarting() -> str | None:
        try:
            found = inspect(name)
        except api.MissingError:
            return None
        if podman.is_down(found["State"]):
            return None
        # If its pause container is down, it is not restarted and stays `stopped`.
        owners = (inspect(one)["State"] for one in found["Dependencies"] or ())
        if found["State"]["Status"] == "stopped" and any(map(podman.is_down, owners)):
            return None
        _stop([name], 1 if _cancel_restart(name) else grace)
        return "Podman le relance"

    advice = f"Lancez « sudo podman stop {name} » sur sa machine, puis la même commande."
    wait_until(restarting, f"Arrêt de {name}", SECONDS + grace, advice, poll=0.05)


def _cancel_restart(name: str) -> bool:
    """Run `podman init`, which starts no program. Return False if refused, as after a restart."""
    with (
        ignoring(CitadelleError),
        call_log.call("moteur", f"init {name}"),
        api.connection(hosts.where(name), SECONDS) as link,
        api.send(link, f"{api.LIBPOD}/containers/{name}/init", {}),
    ):
        return True
    return False


def restart(*names: str, grace: int = 0) -> None:
    """Restart the containers one after the other."""
    _run_on(names, "restart", *cli.options(time=grace))


def kill(*names: str, signal: str = "") -> None:
    """Send SIGKILL, or another signal, to each container's main process."""
    _run_on(names, "kill", *cli.options(signal=signal), seconds=SECONDS)


def pause(*names: str) -> None:
    """Freeze the processes of the containers."""
    _run_on(names, "pause")


def unpause(*names: str) -> None:
    """Unfreeze the processes of the containers."""
    _run_on(names, "unpause")


def set_restart_policy(policy: str, *names: str) -> None:
    """Set the restart policy of the containers, also of those that are in a restart loop.

    Docker cancels the update of a container whose program exits at that moment, because its runtime
    then fails (update in daemon/update.go).
    """
    left, deadline = [*names], time.monotonic() + SECONDS
    while left:
        try:
            _run_on(left, "update", f"--restart={policy}", seconds=SECONDS)
        except CitadelleError as error:
            if "Cannot update container" not in str(error) or time.monotonic() > deadline:
                raise
            time.sleep(RETRY_SECONDS)  # Docker needs a moment to see that the program has exited
            left = [name for name in left if get(name).restart_policy != policy]
        else:
            return


def remove(*names: str) -> None:
    """Kill and remove the containers that exist, with their anonymous volumes."""
    argv = ("rm", "--force", "--volumes")
    on_podman = [name for name in names if hosts.is_podman(hosts.where(name))]
    _run_on((name for name in names if not hosts.is_podman(hosts.where(name))), *argv)
    # Podman would wait for a clean stop, and keeps a container whose network another has joined.
    found = find(*on_podman)
    for batch in ([one for one in found if one.joined], [one for one in found if not one.joined]):
        with ignoring(CitadelleError):  # it has just exited, or the removal reports the error
            kill(*(one.name for one in batch if one.running))
        _run_on((one.name for one in batch), *argv)


def processes(name: str) -> str:
    """Return the command lines of a container's processes, one per line."""
    rows = api.call(hosts.where(name), f"/containers/{name}/top")["Processes"]
    return "\n".join(" ".join(row) for row in rows or ())


def log_command(name: str, since: str = "", lines: int = 0, *, follow: bool = False) -> list[str]:
    """Return a command line that prints a container's log. ``since`` is a time or a duration."""
    return cli.command("logs", *cli.options(since=since, tail=lines, follow=follow), name)


def logs(container: str, since: str = "", lines: int = 0) -> str:
    """Return a container's stdout and stderr, optionally since an RFC 3339 time."""
    with call_log.call("moteur", f"logs {container}"):
        try:
            result = subprocess.run(
                log_command(container, since, lines),
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                timeout=cli.TIMEOUT_SECONDS,
                check=False,  # checked below, to quote the output
            )
        except subprocess.TimeoutExpired:
            raise CitadelleError(
                f"docker logs {container} ne finit pas : voir « docker ps »."
            ) from None
        output = result.stdout.decode(errors="replace")
        if result.returncode:
            raise CitadelleError(f"docker logs {container} a échoué : {output.strip()}")
    return output
