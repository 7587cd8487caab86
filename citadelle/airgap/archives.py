"""Write the reproducible tar files of a bundle: the container images, and the bundle itself.

Members have a fixed order, no owner and no timestamp of their own. Images are saved under tags
that are not specific to a cluster.
"""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import shutil
import tarfile
import tempfile
import zlib
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import IO, Any, cast

from citadelle.airgap.disk_space import explain_write_errors
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.deploy import images
from citadelle.deploy.secret_scan import GZIP, ZSTD
from citadelle.model.topology import Topology

IMAGES_ARCHIVE, IMAGES_LISTING, RAW_ARCHIVE = "images.tar", "images.json", "images.partial"
BASE = "base"

_INDEX = "manifest.json"
# The most symbolic links to follow to reach a layer; docker save needs only one.
_MAX_LINKS = 8


def local_image_names(topology: Topology, base: str) -> dict[str, str]:
    """Return the local name of each image by build stage, with the base image last."""
    return {stage: images.name(topology, stage) for stage in images.STAGES} | {BASE: base}


def images_size(topology: Topology, base: str) -> int:
    """Estimate the archive's size in bytes: the base image plus each image's own layers."""
    *stages, base_size = map(images.size, local_image_names(topology, base).values())
    return base_size + sum(one - base_size for one in stages)


def save_images(topology: Topology, base: str, folder: Path) -> None:
    """Write the images' archive and its JSON listing. The same images give the same bytes.

    Raises:
        CitadelleError: an image is missing, or the disk is full.
    """
    names = {
        stage: images.bundle_name(stage, s=topology.settings)
        for stage in local_image_names(topology, base)
    }
    raw = folder / RAW_ARCHIVE
    with explain_write_errors(folder / IMAGES_ARCHIVE):
        folder.mkdir(parents=True)
        try:
            for stage, name in local_image_names(topology, base).items():
                engine.images.tag(name, names[stage])
            engine.images.save(names.values(), raw)
        finally:
            engine.images.remove(*images.known().intersection(names.values()))
        identifiers = rewrite_images(raw, folder / IMAGES_ARCHIVE)
        raw.unlink()
        rows = {
            stage: {
                "name": names[stage],
                "id": identifiers[names[stage]],
                "size": images.size(name),
            }
            for stage, name in local_image_names(topology, base).items()
        }
        text = json.dumps(rows, indent=1) + "\n"
        (folder / IMAGES_LISTING).write_text(text, encoding="utf-8")


def _add(archive: tarfile.TarFile, name: str, size: int, content: IO[bytes], mode: int) -> None:
    member = tarfile.TarInfo(name)
    member.size, member.mode = size, mode
    archive.addfile(member, content)


def pack(folder: Path, target: Path, name: str, moment: int) -> None:
    """Archive a folder under the top directory ``name``, with ``moment`` as every mtime."""
    with tarfile.open(target, "w", format=tarfile.PAX_FORMAT) as archive:
        for path in sorted(folder.rglob("*")):
            if not path.is_file():
                continue
            member = tarfile.TarInfo(f"{name}/{path.relative_to(folder).as_posix()}")
            member.size, member.mtime = path.stat().st_size, moment
            member.mode = path.stat().st_mode & 0o777
            with path.open("rb") as content:
                archive.addfile(member, content)


def rewrite_images(saved: Path, target: Path) -> dict[str, str]:
    """Rewrite a ``docker save`` archive with each layer once, named by digest, in a fixed order.

    The engine timestamps the members, and writes images and shared layers in map iteration order,
    so two archives of the same images differ. ``docker load`` reads its paths from manifest.json,
    so any layout works. Configurations are kept byte for byte and layers are stored uncompressed,
    under their diff IDs: both of Docker's image stores then give the same archive.

    Returns:
        The digest of each image's configuration, by image name. Unlike the engine's image ID, it
        is the same on every engine: containerd's store uses the digest of a manifest as the ID.

    Raises:
        CitadelleError: the archive is not what ``docker save`` writes.
    """
    try:
        with tarfile.open(saved) as old, tarfile.open(target, "w") as new:
            return _rewrite(old, new, target.parent)
    except (
        tarfile.TarError,
        KeyError,
        ValueError,
        EOFError,
        gzip.BadGzipFile,
        zlib.error,
    ) as error:
        raise CitadelleError(
            f"Archive d'images incomprise ({error}) : moteur inconnu, ou archive abîmée."
        ) from None


def _rewrite(old: tarfile.TarFile, new: tarfile.TarFile, scratch: Path) -> dict[str, str]:
    entries = json.loads(_read(old, _INDEX))
    for image in entries:
        image["RepoTags"] = [*map(engine.images.short, image["RepoTags"])]
    identifiers: dict[str, str] = {}
    configurations: dict[str, bytes] = {}
    layers: dict[str, str] = {}
    for image in sorted(entries, key=lambda one: cast("list[str]", one["RepoTags"])):
        raw = _read(old, image["Config"])
        digests = _diff_ids(json.loads(raw))
        layers |= dict(zip(digests, image["Layers"], strict=True))
        image["Layers"] = [_layer(one) for one in digests]
        image["Config"] = f"{Path(image['Config']).name.removesuffix('.json')}.json"
        configurations[image["Config"]] = raw
        identifiers |= dict.fromkeys(image["RepoTags"], f"sha256:{hashlib.sha256(raw).hexdigest()}")
    for name, raw in sorted(configurations.items()):
        _add(new, name, len(raw), io.BytesIO(raw), 0o644)
    for one, path in sorted(layers.items()):
        _add_layer(new, _layer(one), _content(old, _file(old, path)), scratch)
    index = _index(entries)
    _add(new, _INDEX, len(index), io.BytesIO(index), 0o644)
    return identifiers


def _add_layer(new: tarfile.TarFile, name: str, layer: IO[bytes], scratch: Path) -> None:
    """Add a layer uncompressed; containerd's store saves it as it was built or pulled."""
    head = layer.read(len(ZSTD))
    layer.seek(0)
    if head == ZSTD:
        raise ValueError("couche compressée par zstd, prenez une autre BASE_IMAGE")
    with tempfile.TemporaryFile(dir=scratch) as plain:
        if head.startswith(GZIP):
            shutil.copyfileobj(gzip.GzipFile(fileobj=layer), plain)
            layer = plain
        size = layer.seek(0, io.SEEK_END)
        layer.seek(0)
        _add(new, name, size, layer, 0o644)


def _index(entries: Iterable[Mapping[str, Any]]) -> bytes:
    """Return manifest.json with only the keys that ``docker load`` reads."""
    rows = [{key: one[key] for key in ("Config", "RepoTags", "Layers")} for one in entries]
    return json.dumps(sorted(rows, key=lambda one: one["RepoTags"])).encode()


def _diff_ids(configuration: Mapping[str, Any]) -> Sequence[str]:
    return cast("Sequence[str]", configuration["rootfs"]["diff_ids"])


def _layer(digest: str) -> str:
    return f"layers/{digest.removeprefix('sha256:')}.tar"


def _file(archive: tarfile.TarFile, path: str) -> tarfile.TarInfo:
    """Return a member, following symbolic links: the legacy layout links shared layers."""
    member = archive.getmember(path)
    for _ in range(_MAX_LINKS):
        if not member.issym():
            return member
        member = archive.getmember(_link_target(member))
    raise ValueError(path)


def _link_target(link: tarfile.TarInfo) -> str:
    """Return the target of a symbolic link; only ``../<folder>/layer.tar`` is accepted."""
    up, _, rest = link.linkname.partition("/")
    if up != ".." or link.name.count("/") != 1:
        raise ValueError(f"{link.name} -> {link.linkname}")
    return rest


def _content(archive: tarfile.TarFile, member: tarfile.TarInfo) -> IO[bytes]:
    content = archive.extractfile(member)
    if content is None:
        raise ValueError(member.name)
    return content


def _read(archive: tarfile.TarFile, path: str) -> bytes:
    return _content(archive, _file(archive, path)).read()
