"""Manage images by their Docker names, without Podman's ``localhost/`` or ``docker.io/``."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from fnmatch import fnmatchcase
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from citadelle.clients.engine import api, cli, hosts, proxies
from citadelle.model.topology.inventory import HERE, LocatedName, Machine

# This allows for a gigabyte at 10 Mbit/s, or for a build on a slow machine with a slow mirror.
SECONDS = 1800
LOCALHOST = "localhost/"
REGISTRY = re.compile(r"^(localhost/|docker\.io/(library/)?)")


@dataclass(frozen=True)
class Image:
    """An image, with its Citadelle ``labels`` and the names of its environment ``variables``."""

    id: str
    labels: Mapping[str, str] = field(default_factory=dict)
    layers: tuple[str, ...] = ()
    registry_digests: tuple[str, ...] = ()
    variables: tuple[str, ...] = ()
    all_labels: Mapping[str, str] = field(default_factory=dict)

    @property
    def label_names(self) -> tuple[str, ...]:
        """The names of all the image's labels."""
        return tuple(self.all_labels)


class Step(NamedTuple):
    """One instruction of an image's history, and the bytes that it added."""

    created: datetime
    command: str
    size: int


def short(name: str) -> str:
    """Return a name without the default registry."""
    return REGISTRY.sub("", name)


def tags(row: api.Json, machine: Machine) -> list[str]:
    """Return the tags in an API summary. On Docker, ``localhost/`` is part of the name."""
    names = [name for name in row.get("RepoTags") or () if "<none>" not in name]
    return [*map(short, names)] if hosts.is_podman(machine) else names


def get(name: str) -> Image:
    """Return an image that must exist."""
    (found,) = api.inspect("image", name)
    config = found["Config"]  # Docker 29 leaves out what is empty
    return Image(
        found["Id"],
        api.own_labels(config.get("Labels")),
        tuple(found["RootFS"].get("Layers") or ()),
        tuple(found.get("RepoDigests") or ()),
        tuple(one.partition("=")[0] for one in config.get("Env") or ()),
        config.get("Labels") or {},
    )


def exists(name: str) -> bool:
    """Tell whether the engine of the name's machine has this image."""
    return bool(api.inspect("image", name, missing_ok=True)[0])


def identifiers(repository: str = "", machine: Machine = HERE) -> dict[str, str]:
    """Return image IDs by name, newest first, optionally for one repository (``*`` allowed)."""
    # Docker sizes each image it lists, so filter there. Podman's filter matches other names.
    asked = [repository] if repository and not hosts.is_podman(machine) else []
    rows = sorted(
        api.list_objects("image", machine, {}, reference=asked), key=lambda row: -row["Created"]
    )
    return {
        LocatedName(name, machine): LocatedName(row["Id"], machine)
        for row in rows
        for name in tags(row, machine)
        if fnmatchcase(name, f"{repository or '*'}:*")
    }


def history(name: str) -> list[Step]:
    """Return the build history of an image."""
    return [
        Step(
            datetime.fromtimestamp(row["Created"], UTC),
            f"{row['CreatedBy']} {row['Comment']}",
            row["Size"],
        )
        for row in api.call(hosts.where(name), f"/images/{quote(name, safe='/:@')}/history")
    ]


def tag(image: str, name: str) -> None:
    """Add a tag to an image."""
    cli.docker("image", "tag", image, name)


def remove(*names: str) -> None:
    """Remove these tags. An image is deleted with its last tag."""
    if names:
        cli.docker("image", "rm", *names)


def prune(label: str, hours: int) -> None:
    """Remove the local untagged images that have a Citadelle label and are ``hours`` old."""
    cli.docker(
        "image",
        "prune",
        "--force",
        f"--filter=label={cli.LABEL}{label}",
        f"--filter=until={hours}h",
    )


def pull(name: str, seconds: float) -> None:
    """Download an image from its registry."""
    cli.docker("pull", "--quiet", name, seconds=seconds)


def create(name: str, root: Path | bytes, **labels: str) -> None:
    """Import a tar archive as an image."""
    changes = [f"--change=LABEL {cli.LABEL}{key}={value}" for key, value in labels.items()]
    source, content = ("-", root) if isinstance(root, bytes) else (str(root), None)
    cli.docker("import", *changes, source, name, stdin=content)


def build(
    context: Path,
    name: str = "",
    *,
    target: str = "",
    arguments: Mapping[str, str] | None = None,
    labels: Mapping[str, str] | None = None,
    cache: bool = True,
) -> None:
    """Build the Dockerfile of a folder. Without a name, this only fills the build cache."""
    argv = ["build", "--force-rm", *cli.labels(labels or {}), *proxies.for_build(), str(context)]
    argv += cli.options(target=target, build_arg=arguments, no_cache=not cache)
    if not (name and exists(name)):
        cli.docker(*argv, *cli.options(tag=name), seconds=SECONDS)
        return
    # With containerd's store, `build --tag` removes the image that had this name even while
    # containers run it (Docker 28.5). Commands start their tools from it, and `tag` keeps it.
    with tempfile.TemporaryDirectory() as scratch:
        built = Path(scratch) / "image"
        cli.docker(*argv, f"--iidfile={built}", seconds=SECONDS)
        tag(built.read_text(encoding="ascii").strip(), name)


def derive(source: str, name: str, labels: Mapping[str, str]) -> None:
    """Create an image that has the layers of ``source`` and these labels."""
    with tempfile.TemporaryDirectory() as scratch:
        (Path(scratch) / "Dockerfile").write_text(f"FROM {source}\n", encoding="utf-8")
        build(Path(scratch), name, labels=labels)


def save(names: Iterable[str], archive: Path, machine: Machine = HERE) -> None:
    """Save images of a machine to a local file."""
    cli.docker("save", f"--output={archive}", *names, seconds=SECONDS, on=machine)


def save_command(*names: str) -> list[str]:
    """Return a command line that writes an archive of the images to standard output."""
    return cli.command("save", *names)


def load(archive: Path) -> None:
    """Load the images of an archive into the local engine."""
    rename_loaded(cli.docker("load", f"--input={archive}", seconds=SECONDS), HERE)


def load_command(machine: Machine) -> list[str]:
    """Return a command line that loads images from stdin. Pass its output to `rename_loaded`."""
    return cli.command("load", on=machine)


def rename_loaded(output: str, machine: Machine) -> None:
    """Remove the ``localhost/`` prefix from images that Podman saved and Docker loaded."""
    for name in () if hosts.is_podman(machine) else re.findall(rf"image: ({LOCALHOST}\S+)", output):
        tag(LocatedName(name, machine), short(name))
        remove(LocatedName(name, machine))
