"""Transfer images between the operator's machine and the cluster's machines, without a registry."""

from __future__ import annotations

import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO

from citadelle.base import call_log
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.waiting import POLL_SECONDS
from citadelle.clients import engine
from citadelle.model.topology.inventory import HERE, Machine

SHIP_SECONDS = engine.images.SECONDS
# An image's layers and labels identify it on any engine. Its ID does not: that is the digest of the
# configuration with the classic store, and of the manifest with containerd's (moby, image/store.go,
# daemon/containerd/image.go).
Content = tuple[tuple[str, ...], Mapping[str, str]]


def ship(images: Mapping[Machine, Collection[str]], folder: Path, steps: Steps) -> None:
    """Send each machine the images that it lacks; ``folder`` holds the temporary archive.

    Raises:
        CitadelleError: when a machine cannot load them; the others keep theirs, and a second run
            sends only what is missing.
    """
    if not (machines := [machine for machine in images if machine.ssh]):
        return
    names = sorted({name for machine in machines for name in images[machine]})
    ours = contents(HERE, names)
    theirs = engine.each(machines, lambda machine: contents(machine, images[machine]))
    loads: dict[frozenset[str], list[Machine]] = {}
    for machine in machines:
        if missing := {name for name in images[machine] if theirs[machine].get(name) != ours[name]}:
            loads.setdefault(frozenset(missing), []).append(machine)
    for missing_there, where in loads.items():
        _ship(sorted(missing_there), where, folder, steps)


def fetch(names: Collection[str], machine: Machine, folder: Path, steps: Steps) -> None:
    """Fetch images from a machine into the local engine."""
    with tempfile.TemporaryDirectory(dir=folder) as scratch:
        archive = Path(scratch) / "images.tar"
        with steps.step(f"Images de {machine.name}"):
            engine.images.save(names, archive, machine)
            engine.images.load(archive)


def contents(machine: Machine, names: Iterable[str]) -> dict[str, Content]:
    """Return the layers and labels of those of the named images that a machine has."""
    present = engine.images.identifiers(machine=machine)
    found = {name: engine.images.get(present[name]) for name in names if name in present}
    return {name: (image.layers, image.all_labels) for name, image in found.items()}


def _ship(names: list[str], machines: list[Machine], folder: Path, steps: Steps) -> None:
    where = ", ".join(machine.name for machine in machines)
    with tempfile.TemporaryDirectory(dir=folder) as scratch:
        archive = Path(scratch) / "images.tar"
        with steps.step(f"Images pour {where}"):
            engine.images.save(names, archive)
        with steps.step(f"Envoi à {where} ({archive.stat().st_size >> 20} Mio)") as report:
            _load(archive, machines, report)


def _load(archive: Path, machines: list[Machine], report: Callable[[str], None]) -> None:
    """Load the archive on several machines at once, and report the progress of each."""
    size, deadline = archive.stat().st_size, time.monotonic() + SHIP_SECONDS
    with ExitStack() as stack:
        files = {m: stack.enter_context(archive.open("rb", buffering=0)) for m in machines}
        loads = {m: stack.enter_context(_load_process(files[m], m)) for m in machines}
        while any(load.poll() is None for load in loads.values()) and time.monotonic() < deadline:
            read = {m: os.lseek(file.fileno(), 0, os.SEEK_CUR) for m, file in files.items()}
            report(", ".join(f"{m.name} {100 * read[m] // size} %" for m in machines))
            time.sleep(POLL_SECONDS)
        failed = [_failure(machine, load) for machine, load in loads.items() if load.poll() != 0]
        for machine, load in loads.items():
            if load.returncode == 0:
                engine.images.rename_loaded(load.communicate()[0], machine)
    if failed:
        raise CitadelleError("\n".join(failed))


@contextmanager
def _load_process(file: IO[bytes], machine: Machine) -> Iterator[subprocess.Popen[str]]:
    """Start a load process; it shares the file's offset, which therefore shows its progress."""
    line, pipe = engine.images.load_command(machine), subprocess.PIPE
    with call_log.Process[str](line, stdin=file, stdout=pipe, stderr=pipe, text=True) as load:
        try:
            yield load
        finally:
            load.kill()  # does nothing to one that has ended


def _failure(machine: Machine, load: subprocess.Popen[str]) -> str:
    if load.returncode is None or load.stderr is None:
        return f"{machine.name} : images toujours pas reçues après {SHIP_SECONDS} s."
    return f"{machine.name} : images non reçues : {load.stderr.read().strip()}"
