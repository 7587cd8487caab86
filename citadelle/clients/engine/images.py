"""Images, by the names that Docker shows: without Podman's ``localhost/`` or ``docker.io/``."""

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
from citadelle.model.topology.machine import HERE, LocatedName, Machine

# A gigabyte by a line of 10 Mbit/s; a build on a slow machine with a slow mirror.
SECONDS = 1800
LOCALHOST = "localhost/"
REGISTRY = re.compile(r"^(localhost/|docker\.io/(library/)?)")


@dataclass(frozen=True)
class Image:
    """``labels`` are ours; of its ``variables``, it has the names."""

    id: str
    labels: Mapping[str, str] = field(default_factory=dict)
    layers: tuple[str, ...] = ()
    registry_digests: tuple[str, ...] = ()
    variables: tuple[str, ...] = ()
    all_labels: Mapping[str, str] = field(default_factory=dict)

    @property
    def label_names(self) -> tuple[str, ...]:
        """Those of all its labels."""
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
    """Return the names in a summary of the API; for Docker, ``localhost/`` makes another name."""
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


def identifiers(repository: str = "", machine: Machine = HERE) -> dict[str, str]:
    """Return those of all named images, or of a repository's (``*`` allowed); the newest first."""
    # Docker sizes each image that it lists; Podman matches other names than those it is given.
    asked = [repository] if repository and not hosts.is_podman(machine) else []
    rows = sorted(
        api.listed("image", machine, {}, reference=asked), key=lambda row: -row["Created"]
    )
    return {
        LocatedName(name, machine): LocatedName(row["Id"], machine)
        for row in rows
        for name in tags(row, machine)
        if fnmatchcase(name, f"{repository or '*'}:*")
    }


def history(name: str) -> list[Step]:
    """Return how an image was made."""
    return [
        Step(
            datetime.fromtimestamp(row["Created"], UTC),
            f"{row['CreatedBy']} {row['Comment']}",
            row["Size"],
        )
        for row in api.call(hosts.where(name), f"/images/{quote(name, safe='/:@')}/history")
    ]


def tag(image: str, name: str) -> None:
    """Give an image one more name."""
    cli.docker("image", "tag", image, name)


def remove(*names: str) -> None:
    """Remove these names, and each image with its last."""
    if names:
        cli.docker("image", "rm", *names)


def prune(label: str, hours: int) -> None:
    """Remove this machine's unnamed images that have one of our labels, from that age on."""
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
    """Make an image of a tar archive."""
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
    """Build the Dockerfile of a folder; without a name, for the builder's cache."""
    argv = ["build", "--force-rm", *cli.labels(labels or {}), *proxies.for_build(), str(context)]
    argv += cli.options(target=target, build_arg=arguments, no_cache=not cache)
    if not (name and api.inspect("image", name, missing_ok=True)[0]):
        cli.docker(*argv, *cli.options(tag=name), seconds=SECONDS)
        return
    # With containerd's store, `build --tag` removes the image that has this name even while
    # containers run it (Docker 28.5), and commands start their tools from it; `tag` leaves it.
    with tempfile.TemporaryDirectory() as scratch:
        built = Path(scratch) / "image"
        cli.docker(*argv, f"--iidfile={built}", seconds=SECONDS)
        tag(built.read_text(encoding="ascii").strip(), name)


def derive(source: str, name: str, labels: Mapping[str, str]) -> None:
    """Make an image of the same layers as another, with these labels."""
    with tempfile.TemporaryDirectory() as scratch:
        (Path(scratch) / "Dockerfile").write_text(f"FROM {source}\n", encoding="utf-8")
        build(Path(scratch), name, labels=labels)


def save(names: Iterable[str], archive: Path, machine: Machine = HERE) -> None:
    """Write images of a machine to a file of this one."""
    cli.docker("save", f"--output={archive}", *names, seconds=SECONDS, on=machine)


def save_command(*names: str) -> list[str]:
    """Return a command line that prints the same."""
    return cli.command("save", *names)


def load(archive: Path) -> None:
    """Give this machine the images of a file."""
    rename_loaded(cli.docker("load", f"--input={archive}", seconds=SECONDS), HERE)


def load_command(machine: Machine) -> list[str]:
    """Return a command line that loads its input; its output is for `rename_loaded`."""
    return cli.command("load", on=machine)


def rename_loaded(said: str, machine: Machine) -> None:
    """Give their own names to the images that Podman has saved and Docker has loaded."""
    for name in () if hosts.is_podman(machine) else re.findall(rf"image: ({LOCALHOST}\S+)", said):
        tag(LocatedName(name, machine), short(name))
        remove(LocatedName(name, machine))
