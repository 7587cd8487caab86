"""The ``docker`` command, sent to the engine that has what it names."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Iterable, Mapping, Sequence

from citadelle.base.errors import CitadelleError
from citadelle.clients.engine import hosts, proxies
from citadelle.model.topology.machine import HERE, LocatedName, Machine

# What a failed command said, at most; the rest is in the component's own log.
ERROR_LINES = 8
# An image that is built or loaded is the longest; who cannot wait says so.
PATIENCE_SECONDS = 600.0
# Compose ends what it has begun within a second; a busy machine takes longer.
ENDING_SECONDS = 20.0
# As Docker, then Podman, report a volume whose directory is not there.
UNMOUNTED = re.compile(
    r"failed to mount local volume: mount (.+?):/.*no such file or directory"
    r"|mounting volume .* special device (.+) does not exist"
)
NO_DISK = "le disque n'est pas monté"
LABEL = "fr.citadelle."


def command(*argv: str, on: Machine | None = None) -> list[str]:
    """Return a command line of ``docker`` for the engine that has what it names.

    ``on`` is for one that has nothing to name, as ``load``.

    Raises:
        CitadelleError: when what it names is on several machines: only ``docker`` shares it out.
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
    return [client(), *host, *proxies.client_options(argv), *argv]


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
    """Return the options that give an object our labels."""
    return options(label={LABEL + key: value for key, value in ours.items()})


def _machines(argv: Iterable[str]) -> list[Machine]:
    """Return the machines of what a command line names, each once; this one if it names nothing."""
    return list(dict.fromkeys(w.machine for w in argv if isinstance(w, LocatedName))) or [HERE]


def docker(
    *argv: str,
    stdin: bytes | None = None,
    seconds: float = PATIENCE_SECONDS,
    aloud: bool = False,
    on: Machine | None = None,
) -> str:
    """Run ``docker`` and return its standard output; ``aloud``, its messages go to the operator.

    What it names may be on several machines: each one's engine is told its part, all at once.

    Raises:
        CitadelleError: when the engine is absent, the command fails or takes too long.
    """
    if on is None and len(machines := _machines(argv)) > 1:

        def part(machine: Machine) -> str:
            own = [w for w in argv if not isinstance(w, LocatedName) or w.machine == machine]
            return docker(*own, stdin=stdin, seconds=seconds, aloud=aloud)

        return "".join(hosts.each(machines, part).values())
    # Podman builds by itself: BuildKit would be downloaded, and run as a container.
    variables = {"DOCKER_BUILDKIT": "0"} if argv[0] == "build" and hosts.is_podman(HERE) else {}
    try:
        result = _ended(command(*argv, on=on), stdin, seconds, variables, aloud=aloud)
    except subprocess.TimeoutExpired:
        raise too_long(argv[0], seconds) from None
    if result.returncode:
        raise failure(" ".join(argv[:2]), result.stdout + (result.stderr or b""))
    return result.stdout.decode(errors="replace")


def too_long(what: str, seconds: float) -> CitadelleError:
    """Return the error of a command that has not ended."""
    return CitadelleError(f"docker {what} n'a pas fini en {seconds:.0f} s : voir « docker ps ».")


def failure(what: str, said: bytes) -> CitadelleError:
    """Return the error of a command that has failed, with the end of its output."""
    tail = "\n".join(said.decode(errors="replace").strip().splitlines()[-ERROR_LINES:])
    if disk := unmounted(tail):
        tail = f"{disk} : {NO_DISK} (docs/disques.md)."
    return CitadelleError(f"docker {what} a échoué : {tail}")


def unmounted(said: str) -> str:
    """Return the directory whose absence kept the engine from mounting a volume, if it says so."""
    found = UNMOUNTED.search(said)
    return f"{found[1] or found[2]} est introuvable" if found else ""


def _ended(
    argv: Sequence[str],
    stdin: bytes | None,
    seconds: float,
    variables: dict[str, str],
    *,
    aloud: bool,
) -> subprocess.CompletedProcess[bytes]:
    """Run a command to its end, also when it is interrupted or takes too long.

    ``subprocess.run`` would kill `docker` alone: compose, its child, would go on for a second or
    two, starting containers beside whatever comes next (`destroy`, another `up`).
    """
    entry = None if stdin is None else subprocess.PIPE
    errors = None if aloud else subprocess.PIPE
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
    """Return the path of the engine's command; CitadelleError when it is not installed."""
    path = shutil.which("docker")
    if path is None:
        raise CitadelleError("docker introuvable : lancez « ./bootstrap », qui l'installe.")
    return path
