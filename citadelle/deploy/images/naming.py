"""Derive each image's name and tag from its sources and its edition."""

from __future__ import annotations

import fnmatch
import functools
import hashlib
import re
from pathlib import Path

from citadelle.base import files
from citadelle.base.workspace import ROOT, SITE
from citadelle.deploy.images import shared_files
from citadelle.deploy.images.dockerfile import Dockerfile
from citadelle.model.settings import Settings, majors
from citadelle.model.topology import Topology
from citadelle.model.topology.roles import UID

# Debian's major version of PostgreSQL, and the images that depend on the version and extensions.
DEBIAN_MAJOR, WITH_POSTGRESQL = majors.DEBIAN, ("pg", "mask", "tools")
STAGES = (
    "pod",
    "wan",
    "etcd",
    "haproxy",
    "pgbouncer",
    "pg",
    "log",
    "mirror",
    "vip",
    "watch",
    "mask",
    "tools",
)
SOURCES = ROOT / "docker"
LOCK = SOURCES / "patroni" / "requirements.lock"
# dnf is a separate image (citadelle/airgap/rpms/dnf.py).
IGNORED = ("README.md", "compose.yaml.j2", "__pycache__", "dnf")
# The date of their package index is not checked, so minimum versions keep old vulnerabilities out.
ETCD_MINIMUM, PGBOUNCER_MINIMUM, PGBACKREST_MINIMUM = "3.5.30", "1.26.1", "2.60.0"
ARGUMENTS = {
    **{f"UID_{role.upper()}": str(uid) for role, uid in UID.items()},
    "ETCD_MINIMUM": ETCD_MINIMUM,
    "PGBACKREST_MINIMUM": PGBACKREST_MINIMUM,
    "PGBOUNCER_MINIMUM": PGBOUNCER_MINIMUM,
    # A build gets only those of its own versions, but raising any of them changes the tag.
    "POSTGRESQL_MINIMUMS": " ".join(one.minimum for one in majors.MAJORS.values() if one.minimum),
}
# The edition belongs to the checkout, like docker/: each cluster gets it at its next `up` or
# `roll`.
EDITION = SITE / "build" / "edition"
_EDITION_IN_TAG = re.compile(r"[0-9a-f]{12}-(\d{8}-\d{4})\b")
# The label of an image to which files were added. Its value is the ID of the bundle image that
# lacks them, because labels are inherited: a later bundle may carry this image, files included.
EXTENDED_LABEL = "extended"
# The label that holds the dates of the package indexes from which an image was built.
INDEXES_LABEL = "indexes"
# The label that holds the PG_EXTENSIONS of PostgreSQL's image, whose tag only has their digest.
EXTENSIONS_LABEL = "extensions"


def needed(topology: Topology) -> list[str]:
    """Return the stages that a cluster runs or is operated with; others are built on demand."""
    optional = {
        "wan": False,
        "mask": False,
        "mirror": bool(topology.settings.backup_copies),
        "vip": bool(topology.vip_nodes),
        "watch": bool(topology.watch),
    }
    return [stage for stage in STAGES if optional.get(stage, True)]


def tag(topology: Topology, edition: str | None = None, stage: str = "") -> str:
    """Return a stage's tag, by default in the current edition; without a stage, that of the set."""
    s = topology.settings
    return _tag(_origin(s), edition, stage) + (suffix(s) if stage in WITH_POSTGRESQL else "")


def tags(topology: Topology, edition: str | None = None) -> dict[str, str]:
    """Return the tag of each stage, without the `suffix` of PostgreSQL's images."""
    return {stage: _tag(_origin(topology.settings), edition, stage) for stage in STAGES}


def _origin(s: Settings) -> str:
    """Return what the images are made from: the base, and the chosen package sources."""
    pgdg = f" pgdg {s.pgdg_mirror} {s.pgdg_key}" if s.pg_packages == "pgdg" else ""
    testing = f" testing {s.debian_testing_mirror}" if s.debian_testing_mirror else ""
    return s.base_image + pgdg + testing


def _tag(base: str, edition: str | None, stage: str) -> str:
    edition = current_edition() if edition is None else edition
    # A bundle also carries the base image, which is no stage and takes the tag of the set.
    contents = _contents(SOURCES)[stage if stage in STAGES else ""]
    digest = hashlib.sha256(base.encode() + contents).hexdigest()[:12]
    return f"{digest}-{edition}" if edition else digest


def suffix(s: Settings) -> str:
    """Return the tag suffix of PostgreSQL's images, from PG_MAJOR and PG_EXTENSIONS."""
    major = "" if s.pg_major == DEBIAN_MAJOR else f"-pg{s.pg_major}"
    more = hashlib.sha256(" ".join(s.pg_extensions).encode()).hexdigest()[:8]
    return major + (f"-{more}" if s.pg_extensions else "")


def version_arguments(major: str) -> dict[str, str]:
    """Return the build arguments that choose the versions of PostgreSQL in an image."""
    held = majors.held(major)
    minimums = [majors.MAJORS[one].minimum for one in held if one != DEBIAN_MAJOR]
    return {
        "PG_MAJOR": major,
        "PG_MAJORS": " ".join(held),
        "PG_DEBIAN_MAJOR": DEBIAN_MAJOR if DEBIAN_MAJOR in held else "",
        "POSTGRESQL_MINIMUMS": " ".join(minimums),
    }


def tag_of(image: str) -> str:
    """Return the tag in an image's full name."""
    return image.rpartition(":")[2]


def stage_of(image: str) -> str:
    """Return the stage in an image's full name."""
    return image.partition("/")[2].partition(":")[0]


def edition_of(image: str) -> str:
    """Return the edition in an image's full name."""
    found = _EDITION_IN_TAG.match(tag_of(image))
    return found[1] if found else ""


def current_edition() -> str:
    """Return the current edition, which is empty until the first `update`."""
    return EDITION.read_text(encoding="ascii") if EDITION.is_file() else ""


@functools.cache
def _contents(folder: Path) -> dict[str, bytes]:
    """Return the digest of each stage's instructions, arguments and files; "" has that of all."""
    recipe = Dockerfile((folder / "Dockerfile").read_text(encoding="utf-8"))
    sources = {path.relative_to(folder).as_posix(): path.read_bytes() for path in _sources(folder)}
    sources |= shared_files.contents()
    found = {}
    for stage in STAGES:
        stages = recipe.closure([stage])
        if "forky" in stages:  # PG_PACKAGES may put this stage in its place
            stages.append("pgdg")
        patterns = recipe.copied(*stages)
        if "wheels" in patterns:
            patterns.append("patroni/requirements.lock")
        patterns += [f"{pattern}/*" for pattern in patterns]
        total = hashlib.sha256(recipe.only(*stages).encode())
        for argument in sorted(recipe.arguments(*stages) & ARGUMENTS.keys()):
            total.update(f"{argument}={ARGUMENTS[argument]}\n".encode())
        for path in sorted(
            {one for pattern in patterns for one in fnmatch.filter(sources, pattern)}
        ):
            total.update(path.encode() + sources[path])
        found[stage] = total.digest()
    return found | {"": b"".join(found.values())}


def _sources(folder: Path) -> list[Path]:
    """Return the files that images are built from, without Python's bytecode caches."""
    found = (path for path in folder.rglob("*") if path.is_file())
    return sorted(p for p in found if not set(p.relative_to(folder).parts) & set(IGNORED))


def copy_sources(context: Path, folder: Path | None = None) -> None:
    """Copy docker/ and the shared package, or else another folder, into a build context.

    Files get one of the two modes that git knows. An installed package may be read-only or private,
    and COPY keeps modes, which the tag ignores.
    """
    if folder is None:
        folder = SOURCES
        for path, content in shared_files.contents().items():
            _write(context / path, content, 0o644)
    for source in _sources(folder):
        _write(context / source.relative_to(folder), source.read_bytes(), files.mode(source))
    for inner in filter(Path.is_dir, context.rglob("*")):
        inner.chmod(0o755)


def _write(target: Path, content: bytes, mode: int) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    target.write_bytes(content)
    target.chmod(mode)


def name(topology: Topology, stage: str, edition: str | None = None) -> str:
    """Return an image's full name."""
    return f"{topology.settings.cluster_name}/{stage}:{tag(topology, edition, stage)}"


def bundle_name(stage: str, edition: str | None = None, s: Settings | None = None) -> str:
    """Return the name that an image has in an air-gap bundle.

    It ignores the base image and the mirrors, which the offline site cannot choose. Without
    settings, it is the name of a default cluster's image.
    """
    more = suffix(s) if s and stage in WITH_POSTGRESQL else ""
    source = "pgdg" if s and s.pg_packages == "pgdg" else ""
    return f"citadelle-airgap/{stage}:{_tag(source, edition, stage)}{more}"
