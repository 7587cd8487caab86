"""List an image's PostgreSQL libraries, and carry older TimescaleDB versions into a new image."""

from __future__ import annotations

import base64
import re
import tempfile
from collections.abc import Iterable
from pathlib import Path, PurePosixPath

from packaging.version import Version

from citadelle.clients import engine
from citadelle.clients.oneoff.confined import Confined
from citadelle.deploy import images

# A database loads the library of its own extension version, but Debian ships only the latest.
TIMESCALEDB = re.compile(r"(/usr/lib/postgresql/\d+/lib)/timescaledb-(\d+(?:\.\d+)+)\.so")


def _paths(image: str) -> list[str]:
    return Confined(image).run("find", "/usr/lib/postgresql", "-name", "*.so").splitlines()


def names(image: str, major: str) -> set[str]:
    """Return an image's libraries for one major version, without folder or suffix."""
    folder = PurePosixPath(f"/usr/lib/postgresql/{major}/lib")
    return {path.stem for path in map(PurePosixPath, _paths(image)) if path.parent == folder}


def _timescaledb(image: str) -> dict[str, tuple[str, Version]]:
    """Return the folder and the version of each TimescaleDB library, by path."""
    found = filter(None, map(TIMESCALEDB.fullmatch, _paths(image)))
    return {one[0]: (one[1], Version(one[2])) for one in found}


def keep_timescaledb(image: str, others: Iterable[str]) -> list[str]:
    """Add to an image the older TimescaleDB libraries of other images; return their names."""
    own = _timescaledb(image)
    latest = dict(sorted(own.values()))
    sources = {
        path: other
        for other in others
        for path, (folder, version) in _timescaledb(other).items()
        if path not in own and version < latest.get(folder, version)
    }
    if sources:
        with tempfile.TemporaryDirectory() as scratch:
            lines = [f"FROM {image}"]
            for number, (path, other) in enumerate(sources.items()):
                file = Path(scratch, str(number))
                file.write_bytes(base64.b64decode(Confined(other).run("base64", path)))
                file.chmod(0o644)
                lines.append(f"COPY {number} {path}")
            Path(scratch, "Dockerfile").write_text("\n".join(lines), encoding="utf-8")
            labels = {images.EXTENDED_LABEL: images.bundle_origin(image) or ""}
            engine.images.build(Path(scratch), image, labels=labels)
    return [PurePosixPath(path).name for path in sources]
