"""Run the ``docker`` command against the engine that has the objects named in its arguments."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from citadelle.base import call_log, urls
from citadelle.base.errors import CitadelleError
from citadelle.clients.engine import hosts, proxies
from citadelle.model.topology.inventory import HERE, LocatedName, Machine

# An error quotes at most this many lines of output. The rest is in the component's log.
ERROR_LINES = 8
# This default allows for building or loading an image. Callers in a hurry pass a shorter one.
TIMEOUT_SECONDS = 600.0
# After SIGTERM, Compose finishes within a second, or longer on a busy machine.
ENDING_SECONDS = 20.0
# This matches Docker's error, then Podman's, for a volume whose directory is missing.
UNMOUNTED = re.compile(
    r"failed to mount local volume: mount (.+?):/.*no such file or directory"
    r"|mounting volume .* special device (.+) does not exist"
)
NO_IMAGE = re.compile(r"No such image: (\S+\w)|(\S+): image not known")
# These follow a subcommand such as `compose` or `volume`.
VERBS = ("up", "down", "start", "stop", "create", "rm", "connect", "disconnect", "prune")
LABEL = "fr.citadelle."


class UnmountedDiskError(CitadelleError):
    """A container cannot start because the disk of one of its volumes is not mounted."""


def command(*argv: str, on: Machine | None = None) -> list[str]:
    """Return a ``docker`` command line for the engine that has the objects that it names.

    ``on`` selects the machine for a command that names no object, such as ``load``.

    Raises:
        CitadelleError: when the objects are on several machines, which only `docker` handles.
    """
    machines = [on] if on else _machines(argv)
    if len(machines) > 1:
        names = ", ".join(machine.name for machine in machines)
        raise CitadelleError(f"docker {argv[0]} : une machine à la fois, pas {names}.")
    (machine,) = machines
    host = (
        [f"--host=unix://{hosts.socket(machine)}"]
        if machine.ssh or hosts.is_podman(machine)
        else []
    )
    return [*_without_overrides(argv), client(), *host, *proxies.client_options(argv), *argv]


def _without_overrides(argv: Sequence[str]) -> list[str]:
    """Return the ``env`` command that hides from Compose the variables that would redirect it.

    Compose ranks its environment above ``--env-file``, and COMPOSE_PROJECT_NAME above its file.
    """
    if argv[0] != "compose":
        return []
    names = {name for name in os.environ if name.startswith("COMPOSE_")}
    option, _, path = argv[1].partition("=")
    if option == "--env-file" and Path(path).is_file():
        lines = Path(path).read_text(encoding="utf-8").splitlines()
        names |= {line.partition("=")[0] for line in lines} & os.environ.keys()
    return ["env", *options(unset=sorted(names))] if names else []


def options(**values: str | int | Sequence[str] | Mapping[str, str] | None) -> list[str]:
    """Return options by their long names; those that are empty, zero or false are left out."""
    found = []
    for key, value in ((key, value) for key, value in values.items() if value):
        option = f"--{key.replace('_', '-')}"
        if isinstance(value, Mapping):
            found += [f"{option}={name}={one}" for name, one in value.items()]
        elif isinstance(value, str | int):
            found += [option if value is True else f"{option}={value}"]
        else:
            found += [f"{option}={one}" for one in value]
    return found


def labels(ours: Mapping[str, str]) -> list[str]:
    """Return the options that set Citadelle labels on an object."""
    return options(label={LABEL + key: value for key, value in ours.items()})


def _machines(argv: Iterable[str]) -> list[Machine]:
    """Return the distinct machines of the objects in a command line, by default the local one."""
    return list(dict.fromkeys(w.machine for w in argv if isinstance(w, LocatedName))) or [HERE]


def docker(
    *argv: str,
    stdin: bytes | None = None,
    seconds: float = TIMEOUT_SECONDS,
    show_stderr: bool = False,
    on: Machine | None = None,
) -> str:
    """Run ``docker`` and return its output. With ``show_stderr``, the operator sees stderr.

    If the named objects are on several machines, each engine handles its own, in parallel.

    Raises:
        CitadelleError: when the engine is absent, the command fails or takes too long.
    """
    if on is None and len(machines := _machines(argv)) > 1:

        def part(machine: Machine) -> str:
            own = [w for w in argv if not isinstance(w, LocatedName) or w.machine == machine]
            return docker(*own, stdin=stdin, seconds=seconds, show_stderr=show_stderr)

        return "".join(hosts.each(machines, part).values())
    # Let Podman use its own builder. BuildKit would be downloaded and run as a container.
    variables = {"DOCKER_BUILDKIT": "0"} if argv[0] == "build" and hosts.is_podman(HERE) else {}
    with call_log.call("moteur", _summary(argv, on)):
        try:
            result = _run_to_exit(
                command(*argv, on=on), stdin, seconds, variables, show_stderr=show_stderr
            )
        except subprocess.TimeoutExpired:
            raise too_long(argv[0], seconds) from None
        if result.returncode:
            raise failure(" ".join(argv[:2]), result.stdout + (result.stderr or b""))
    return result.stdout.decode(errors="replace")


def _summary(argv: Sequence[str], on: Machine | None) -> str:
    """Return the machine, the subcommand and the objects of a command line, for the log."""
    machine = on or _machines(argv)[0]
    words = [machine.name, "docker", argv[0]]
    words += [word for word in argv[1:] if isinstance(word, LocatedName) or word in VERBS]
    return " ".join(words)


def too_long(what: str, seconds: float) -> CitadelleError:
    """Return the error for a command that timed out."""
    return CitadelleError(f"docker {what} n'a pas fini en {seconds:.0f} s : voir « docker ps ».")


def failure(what: str, output: bytes) -> CitadelleError:
    """Return the error of a command that has failed, with the end of its output."""
    tail = "\n".join(output.decode(errors="replace").strip().splitlines()[-ERROR_LINES:])
    tail = urls.without_credentials(tail)
    if disk := unmounted(tail):
        return UnmountedDiskError(
            f"docker {what} a échoué : {disk} : le disque n'est pas monté (docs/serveurs.md)."
        )
    if what.startswith(("run", "create", "compose")) and (found := NO_IMAGE.search(tail)):
        return CitadelleError(f"L'image {found[1] or found[2]} manque : lancez « invoke up ».")
    return CitadelleError(f"docker {what} a échoué : {tail}")


def unmounted(output: str) -> str:
    """Return a message naming the missing directory, if the output reports a failed mount."""
    found = UNMOUNTED.search(output)
    return f"{found[1] or found[2]} est introuvable" if found else ""


def _run_to_exit(
    argv: Sequence[str],
    stdin: bytes | None,
    seconds: float,
    variables: dict[str, str],
    *,
    show_stderr: bool,
) -> subprocess.CompletedProcess[bytes]:
    """Run a command and wait for it to exit, even after an interruption or a timeout.

    ``subprocess.run`` would kill only `docker`. Its child, Compose, would keep starting containers
    for a second or two, concurrently with the next command (`destroy`, or another `up`).
    """
    entry = None if stdin is None else subprocess.PIPE
    errors = None if show_stderr else subprocess.PIPE
    with subprocess.Popen(
        argv, stdin=entry, stdout=subprocess.PIPE, stderr=errors, env=os.environ | variables
    ) as process:
        try:
            out, err = process.communicate(stdin, seconds)
        except BaseException:
            process.terminate()
            try:
                process.communicate(timeout=ENDING_SECONDS)
            except subprocess.TimeoutExpired:
                process.kill()
            raise
    return subprocess.CompletedProcess(argv, process.returncode, out, err)


def client() -> str:
    """Return the path of the ``docker`` command, or raise CitadelleError if it is missing."""
    path = shutil.which("docker")
    if path is None:
        raise CitadelleError("docker introuvable : lancez « ./bootstrap », qui l'installe.")
    return path
