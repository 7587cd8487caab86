"""The engines of the cluster's machines: the only place that runs ``docker``.

Nobody asks for a machine: a container's name knows its own (``Located``), and a command line goes
to the engine that has what it names. One that names nothing of the kind is for this machine's.
"""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import chain
from pathlib import Path
from typing import IO, Any, TypeVar

from citadelle.base.errors import CitadelleError
from citadelle.clients import proxies, tunnel
from citadelle.model.located import HERE, Located, Machine

# What a failed command said, at most; the rest is in the component's own log.
ERROR_LINES = 8
# An image that is built or loaded is the longest; who cannot wait says so.
PATIENCE_SECONDS = 600.0
# It only lists: one that takes longer is stuck.
LIST_SECONDS = 60.0
# Compose ends what it has begun within a second; a busy machine takes longer.
ENDING_SECONDS = 20.0
# As the local driver reports mount(2) of a directory that is not there.
UNMOUNTED = re.compile(r"failed to mount local volume: mount (.+?):/.*no such file or directory")
NO_DISK = "le disque n'est pas monté"

Found = TypeVar("Found")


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
    host = [f"--host=unix://{tunnel.path(machine)}"] if machine.ssh else []
    return [_client(), *host, *proxies.client_options(argv), *argv]


def each(machines: Iterable[Machine], work: Callable[[Machine], Found]) -> dict[Machine, Found]:
    """Do the same for several machines at once; an error is raised when all have ended."""
    asked = list(machines)
    if len(asked) == 1:
        return {asked[0]: work(asked[0])}
    with ThreadPoolExecutor(max(len(asked), 1)) as pool:
        return dict(zip(asked, pool.map(work, asked), strict=True))


def where(word: str) -> Machine:
    """Return the machine that has what a word names; this one if the word does not know."""
    return word.machine if isinstance(word, Located) else HERE


def _machines(argv: Iterable[str]) -> list[Machine]:
    """Return the machines of what a command line names, each once; this one if it names nothing."""
    return list(dict.fromkeys(w.machine for w in argv if isinstance(w, Located))) or [HERE]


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
            own = [w for w in argv if not isinstance(w, Located) or w.machine == machine]
            return docker(*own, stdin=stdin, seconds=seconds, aloud=aloud)

        return "".join(each(machines, part).values())
    try:
        result = _ended(command(*argv, on=on), stdin, seconds, aloud=aloud)
    except subprocess.TimeoutExpired:
        raise CitadelleError(
            f"docker {argv[0]} n'a pas fini en {seconds:.0f} s : voir « docker ps »."
        ) from None
    if result.returncode:
        said = result.stdout + (result.stderr or b"")
        tail = "\n".join(said.decode(errors="replace").strip().splitlines()[-ERROR_LINES:])
        if disk := unmounted(tail):
            tail = f"{disk} : {NO_DISK} (docs/disques.md)."
        raise CitadelleError(f"docker {' '.join(argv[:2])} a échoué : {tail}")
    return result.stdout.decode(errors="replace")


def unmounted(said: str) -> str:
    """Return the directory whose absence kept the engine from mounting a volume, if it says so."""
    found = UNMOUNTED.search(said)
    return f"{found[1]} est introuvable" if found else ""


def _ended(
    argv: Sequence[str], stdin: bytes | None, seconds: float, *, aloud: bool
) -> subprocess.CompletedProcess[bytes]:
    """Run a command to its end, also when it is interrupted or takes too long.

    ``subprocess.run`` would kill `docker` alone: compose, its child, would go on for a second or
    two, starting containers beside whatever comes next (`destroy`, another `up`).
    """
    entry = None if stdin is None else subprocess.PIPE
    errors = None if aloud else subprocess.PIPE
    with subprocess.Popen(argv, stdin=entry, stdout=subprocess.PIPE, stderr=errors) as process:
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


def interactive(argv: Sequence[str]) -> int:
    """Run ``docker`` on the operator's terminal and return its exit code."""
    return subprocess.run(command(*argv), check=False).returncode


def background(argv: Sequence[str], output: Path, messages: Path) -> subprocess.Popen[bytes]:
    """Start ``docker`` and return at once; what it says goes to two files."""
    with output.open("wb") as out, messages.open("wb") as err:
        return subprocess.Popen(command(*argv), stdout=out, stderr=err)


def follow(*argv: str) -> subprocess.Popen[str]:
    """Start ``docker`` and return at once; its standard output is there to read line by line."""
    return subprocess.Popen(
        command(*argv), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
    )


def fed(file: IO[bytes], *argv: str, on: Machine) -> subprocess.Popen[str]:
    """Start ``docker`` with a file as its input, and return at once.

    It shares the file's position: that is how far it has read.
    """
    line = command(*argv, on=on)
    return subprocess.Popen(
        line, stdin=file, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True
    )


def require() -> None:
    """Raise CitadelleError unless an engine and Compose v2 answer."""
    try:
        docker("info", "--format", "{{.ServerVersion}}", seconds=30)
    except CitadelleError as error:
        raise CitadelleError(
            f"Le moteur Docker ne répond pas : lancez « ./bootstrap » (ou démarrez-le).\n{error}"
        ) from None
    try:
        docker("compose", "version", seconds=30)
    except CitadelleError:
        raise CitadelleError(
            "Compose v2 manque (docker compose) : lancez "
            "« scripts/install_local_tools.sh --engine »."
        ) from None


def inspect(kind: str, *names: str, seconds: float = PATIENCE_SECONDS) -> list[dict[str, Any]]:
    """Return what the engine knows of some objects of one kind (container, volume, ...)."""

    def known(one: Machine) -> Iterator[dict[str, Any]]:
        own = (name for name in names if where(name) == one)
        return iter(json.loads(docker(kind, "inspect", *own, seconds=seconds, on=one)))

    found = each(dict.fromkeys(map(where, names)), known)
    return [next(found[where(name)]) for name in names]


def names(kind: str, machines: Iterable[Machine] = (HERE,), **labels: str | None) -> list[str]:
    """Return the names of the objects of a kind that carry all labels (None: any value), sorted."""
    wanted = (key if value is None else f"{key}={value}" for key, value in labels.items())
    filters = [f"--filter=label=fr.citadelle.{label}" for label in wanted]
    templates = {"container": "{{.Names}}", "image": "{{.Repository}}:{{.Tag}}"}
    everything = ["--all"] if kind == "container" else []
    argv = (kind, "ls", *everything, *filters, "--format", templates.get(kind, "{{.Name}}"))

    def listed(machine: Machine) -> set[Located]:
        said = docker(*argv, seconds=LIST_SECONDS, on=machine)
        return {Located(name, machine) for name in said.split()}

    return sorted(chain.from_iterable(each(machines, listed).values()))


def execute(container: str, *argv: str, stdin: bytes | None = None, seconds: float = 60) -> str:
    """Run a command inside a container and return its standard output."""
    options = ["--interactive"] if stdin is not None else []
    return docker("exec", *options, container, *argv, stdin=stdin, seconds=seconds)


def logs(container: str, since: str = "", lines: int = 0) -> str:
    """Return a container's log, both of its streams, possibly since a moment (RFC 3339)."""
    options = [f"--since={since}"] if since else []
    options += [f"--tail={lines}"] if lines else []
    try:
        result = subprocess.run(
            command("logs", *options, container),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=PATIENCE_SECONDS,
            check=False,  # checked below, with what it said
        )
    except subprocess.TimeoutExpired:
        raise CitadelleError(
            f"docker logs {container} ne finit pas : voir « docker ps »."
        ) from None
    said = result.stdout.decode(errors="replace")
    if result.returncode:
        raise CitadelleError(f"docker logs {container} a échoué : {said.strip()}")
    return said


def _client() -> str:
    """Return the path of the engine's command; CitadelleError when it is not installed."""
    path = shutil.which("docker")
    if path is None:
        raise CitadelleError("docker introuvable : lancez « ./bootstrap », qui l'installe.")
    return path
