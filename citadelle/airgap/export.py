"""`invoke airgap.export`: build the signed bundle that installs Citadelle without a network.

Every file is scanned for secrets before the bundle is published.
"""

from __future__ import annotations

import os
import platform
import re
import shutil
import tarfile
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatch
from pathlib import Path
from typing import IO

from citadelle.airgap import archives, disk_space, manifest, manual, minisign, parts, source
from citadelle.airgap.manifest import Origin
from citadelle.airgap.minisign import Signer
from citadelle.airgap.parts import PARTS, BundleBuild
from citadelle.base.commit import short
from citadelle.base.errors import CitadelleError
from citadelle.base.files import digest
from citadelle.base.numbers import decimal
from citadelle.base.progress import Steps, console, table
from citadelle.base.workspace import SITE, Home, home
from citadelle.deploy import images, secret_scan
from citadelle.deploy.images import STAGES, image_build
from citadelle.deploy.secret_scan import Haystack
from citadelle.model.cluster import Cluster
from citadelle.model.env import keyring

DIST = SITE / "dist"

# Compressed third-party packages are not scanned: each matches its publisher's digest.
THIRD_PARTY_SUFFIXES = (".whl", ".deb", ".rpm")
# A PEM header followed by key data. Programs that write PEM files contain the header alone.
_PEM_KEY = re.compile(rb"-----BEGIN [A-Z ]{0,20}PRIVATE KEY-----[\r\n]+[A-Za-z0-9+/=]{32}")
_OVERLAP = 128  # bytes kept between two chunks; longer than a match of _PEM_KEY
# These Debian files embed well-known private keys, which GnuTLS uses for its FIPS 140 self-test.
# They are still searched for the cluster's own keys.
_WELL_KNOWN_KEYS = ("images/images.tar:layers/*.tar:usr/lib/*/libgnutls.so.*",)


@dataclass(frozen=True)
class Request:
    """The options of an export."""

    cluster: Cluster
    parts: tuple[str, ...] = tuple(PARTS)
    folder: Path = DIST
    tar: bool = False
    key: Path | None = None


@dataclass(frozen=True)
class Bundle:
    """A finished bundle, with the size of each part and the seconds that it took to build."""

    folder: Path
    signer: Signer
    sizes: Mapping[str, Mapping[str, int]]
    origin: Origin
    seconds: Mapping[str, float] = field(default_factory=dict)


def parse_request(cluster: Cluster, to: str, only: str, tar: bool, key: str) -> Request:
    """Build a request from the command's options; an empty option takes its default.

    Raises:
        CitadelleError: ``only`` names an unknown part.
    """
    wanted = [one.strip() for one in only.split(",") if one.strip()]
    if unknown := sorted(set(wanted) - set(PARTS)):
        raise CitadelleError(f"--only {', '.join(unknown)} : inconnu ; parts : {', '.join(PARTS)}.")
    return Request(
        cluster,
        tuple(part for part in PARTS if part in (wanted or PARTS)),
        Path(to).expanduser().resolve() if to else DIST,
        tar,
        Path(key).expanduser() if key else None,
    )


def run(request: Request, steps: Steps) -> Bundle:
    """Build each part, scan for secrets, sign, and only then give the bundle its final name.

    Raises:
        CitadelleError: a step failed; only ``.partial`` files are left behind.
    """
    parts.check_selection(request.parts)
    origin = _origin()
    source.tools()
    signer = _signer(request)
    build = _prepare(request, origin, steps)
    seconds = {}
    for part, make in (
        (manifest.TOOLS, parts.write_tools),
        *((p, PARTS[p]) for p in request.parts),
    ):
        start = time.monotonic()
        with disk_space.explain_disk_full(build.folder / part):
            make(build)
        seconds[part] = time.monotonic() - start
    _scan_for_secrets(request, build, signer)
    with steps.step("Manifeste et signature"), disk_space.explain_disk_full(build.folder):
        sizes = manifest.write(build.folder, origin, signer, request.parts)
        _set_modes(build.folder)
    with steps.step("Mise en place"), disk_space.explain_disk_full(build.folder):
        _publish(build.folder, request, origin)
    if "images" in request.parts:
        images.record_export(request.cluster, request.folder / origin.name)
    return Bundle(request.folder / origin.name, signer, sizes, origin, seconds)


def _origin() -> Origin:
    """Identify the bundle. Its name has the time too: one commit gives new images each month."""
    version = source.version()
    commit = source.commit()
    now = manifest.now()
    name = f"citadelle-{version}-{now:%Y%m%dT%H%M%SZ}-{short(commit).replace(':', '-')}"
    return Origin(f"{name}-{platform.machine()}", version, commit, now)


def _signer(request: Request) -> Signer:
    if request.key is not None:
        return minisign.load(request.key)
    # The homes of a checkout share its key, but an encrypted home keeps a new one to itself.
    own = keyring.exists(home()) and (home().signing_key.exists() or not minisign.KEY.exists())
    path, owner = (home().signing_key, home()) if own else (minisign.KEY, Home(SITE))
    signer, created = minisign.load_or_create(path, owner)
    if created:
        console.print(
            f"Clé de signature créée : {path} (0600). Sauvegardez-la : une autre clé "
            "obligerait l'autre côté à comparer une nouvelle empreinte."
        )
    return signer


def _prepare(request: Request, origin: Origin, steps: Steps) -> BundleBuild:
    """Build the images and Patroni's wheels if a part needs them, and create an empty folder."""
    base = ""
    if "images" in request.parts:
        image_build.build(request.cluster, steps, *STAGES)
    if not {"images", "wheels"}.isdisjoint(request.parts):
        base = image_build.wheels(request.cluster, steps)
    folder = request.folder / f"citadelle-{origin.version}-{platform.machine()}.partial"
    build = BundleBuild(request.cluster.topology, base, platform.machine(), folder, steps)
    # Delete the leftovers of an interrupted export first, or they would count as used space.
    with disk_space.explain_disk_full(folder):
        shutil.rmtree(folder, ignore_errors=True)
        disk_space.require(parts.space_needed(build, request.parts, tar=request.tar))
        folder.mkdir(parents=True)
    return build


def _scan_for_secrets(request: Request, build: BundleBuild, signer: Signer) -> None:
    with build.steps.step("Recherche de secrets"):
        found = require_no_secret(build.folder, secret_patterns(request.cluster, signer))
    console.print(f"    {found.places} fichiers, {found.size / 1e6:.0f} Mo lus : aucun secret")


def _set_modes(folder: Path) -> None:
    """Give every file the mode recorded in the manifest, whatever the operator's umask."""
    for path in (folder, *folder.rglob("*")):
        executable = path.is_dir() or os.access(path, os.X_OK)
        path.chmod(0o755 if executable else 0o644)


def _publish(partial: Path, request: Request, origin: Origin) -> None:
    """Sync the bundle to disk and rename it; only a bundle with the same name is replaced."""
    target = request.folder / origin.name
    archive, partial_archive = (
        request.folder / f"{origin.name}.tar",
        partial.with_suffix(".tar.partial"),
    )
    if request.tar:
        archives.pack(partial, partial_archive, target.name, int(origin.created.timestamp()))
    os.sync()
    old = partial.with_suffix(".old")
    shutil.rmtree(old, ignore_errors=True)
    if target.exists():
        target.rename(old)
    partial.rename(target)
    if request.tar:
        partial_archive.replace(archive)
    else:
        archive.unlink(missing_ok=True)  # an earlier bundle's archive would not match the folder
    shutil.rmtree(old, ignore_errors=True)


def report(bundle: Bundle, steps: Steps) -> None:
    """Print the size of each part, the key's fingerprint and the operator's next steps."""
    grid = table("Parts", "Part", "Fichiers", "Mo", "Secondes", numbers=_NUMBERS)
    for part, size in bundle.sizes.items():
        seconds = bundle.seconds.get(part, 0)
        grid.add_row(part, str(size["files"]), decimal(size["bytes"] / 1e6), decimal(seconds))
    files = sum(one["files"] for one in bundle.sizes.values())
    content = sum(one["bytes"] for one in bundle.sizes.values())
    total = sum(seconds for _, seconds in steps.durations)
    grid.add_row("total", str(files), decimal(content / 1e6), decimal(total))
    console.print(grid)
    for line in _next_steps(bundle):
        console.print(line, soft_wrap=True)


_NUMBERS = ("Fichiers", "Mo", "Secondes")


def _next_steps(bundle: Bundle) -> Sequence[str]:
    return (
        f"Bundle : {bundle.folder}",
        f"Empreinte de la clé : {bundle.signer.fingerprint}",
        # These programs run before anything is verified, so the bundle cannot vouch for them.
        "SHA-256 des deux programmes :",
        *(f"  {digest(bundle.folder / name, 'sha256')}  {name}" for name in source.TOOLS),
        f"Date : {bundle.origin.moment}",
        "  Tout cela par un autre chemin que le bundle (voix, papier, messagerie signée).",
        "De l'autre côté, sans entrer dans son dossier (docs/production.md) :",
        f"  CHEMIN/airgap-verify --empreinte {bundle.signer.fingerprint}",
        "  CHEMIN/airgap-install --vers DOSSIER --empreinte …",
        *([f"  Le manuel : CHEMIN/manual/{manual.HOME}"] if "manual" in bundle.sizes else []),
    )


def secret_patterns(cluster: Cluster, signer: Signer) -> dict[bytes, str]:
    """Return every encoding of the ``.env`` secrets, the private keys and the signing key."""
    secret = signer.secret
    # The raw bytes are left out: grep would end the pattern at any newline among them.
    signing = {*secret_scan.base64_forms(secret), secret.hex().encode()}
    return {
        **secret_scan.of_settings(cluster.settings),
        **secret_scan.of_keys(cluster.home),
        **dict.fromkeys(signing, "clé de signature"),
    }


def require_no_secret(folder: Path, patterns: Mapping[bytes, str]) -> secret_scan.Result:
    """Scan every file, including the members of tar files, and return how much was read.

    Raises:
        CitadelleError: a secret was found. The message gives its name and location, not its value.
    """
    blocks: list[str] = []
    found = secret_scan.search(_flag_private_keys(_all_files(folder), blocks), patterns)
    faults = [*map(str, found.hits), *(f"clé privée trouvée dans {place}" for place in blocks)]
    if faults:
        raise CitadelleError(
            f"Rien n'est livré : {' ; '.join(faults[:3])} ({len(faults)} en tout). Retirez-les de "
            "ce qui est exporté (dépôt, docker/, dist/rpms), puis relancez."
        )
    return found


def _all_files(folder: Path) -> Iterator[Haystack]:
    for path in sorted(folder.rglob("*")):
        if path.is_file() and path.suffix not in THIRD_PARTY_SUFFIXES:
            with path.open("rb") as file:
                yield from _expand(path.relative_to(folder).as_posix(), file)


def _expand(name: str, file: IO[bytes]) -> Iterator[Haystack]:
    """Yield a file, or each member of a tar file recursively, including image layers."""
    if not name.endswith(".tar"):
        yield name, secret_scan.decompress(file)
        return
    with tarfile.open(fileobj=file, mode="r|*") as archive:
        for member in archive:
            content = archive.extractfile(member) if member.isfile() else None
            if content is not None:
                yield from _expand(f"{name}:{member.name}", content)


def _flag_private_keys(places: Iterable[Haystack], found: list[str]) -> Iterator[Haystack]:
    for place, content in places:
        known = any(fnmatch(place, pattern) for pattern in _WELL_KNOWN_KEYS)
        yield place, content if known else _scan_for_key(place, content, found)


def _scan_for_key(place: str, content: Iterable[bytes], found: list[str]) -> Iterator[bytes]:
    """Yield the chunks unchanged; record the file once if a private key is in or across them."""
    before = b""
    for block in content:
        if place not in found and _has_key(before + block):
            found.append(place)
        before = (before + block)[-_OVERLAP:]
        yield block


def _has_key(window: bytes) -> bool:
    # The substring search is a hundred times faster than the regular expression.
    return b"PRIVATE KEY-----" in window and _PEM_KEY.search(window) is not None
