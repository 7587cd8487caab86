"""Run dnf, rpmkeys and createrepo_c in a container, so that any distribution can fetch RPMs.

Repository metadata is parsed inside the container, which sees only the paths mounted into it.
"""

from __future__ import annotations

import json
import netrc
import os
import ssl
import sys
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

from citadelle.airgap.rpms.config import PackageSpec, Repository, RepositorySet, Target
from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT, SITE
from citadelle.clients.oneoff.confined import WRITE_ANY, Bind, Confined, Tmpfs

SOURCES = ROOT / "docker" / "dnf"
# Repository metadata is cached between runs, and downloaded again only when it changes.
CACHE = SITE / "build" / "airgap" / "dnf"
# Long enough for 500 MB over a slow link; dnf has its own timeout for an unresponsive mirror.
_SECONDS = 6 * 3600


def run(
    image: str,
    target: Target,
    depots: RepositorySet,
    packages: Sequence[PackageSpec],
    folder: Path | None,
) -> dict[str, Any]:
    """Run docker/dnf/fetch.py and return its answer; download the packages if given a folder.

    Raises:
        CitadelleError: the container fails, or the script reports an error.
    """
    CACHE.mkdir(parents=True, exist_ok=True)
    request = {
        **asdict(target),
        "repositories": [asdict(depot) | {"login": _login(depot)} for depot in depots.repositories],
        "disabled_modules": depots.disabled_modules,
        "packages": [asdict(package) for package in packages],
        "cache": str(CACHE),
        "folder": str(folder) if folder else None,
        "terminal": sys.stderr.isatty(),
    }
    with files.locked(CACHE.with_suffix(".lock"), "invoke airgap.rpms"):
        # A killed container leaves dnf's lock files, whose PIDs mean other processes in a new one.
        for stale in CACHE.glob("*_lock.pid"):
            stale.unlink()
        output = _container(image, depots, folder).run(
            "python3",
            "/usr/local/lib/citadelle/fetch.py",
            stdin=json.dumps(request).encode(),
            seconds=_SECONDS,
            show_stderr=True,
        )
    answer: dict[str, Any] = json.loads(output)
    if "error" in answer:
        raise CitadelleError(answer["error"])
    return answer


def _container(image: str, depots: RepositorySet, folder: Path | None) -> Confined:
    return Confined(
        image,
        network="host",  # a mirror or a proxy may listen on the loopback interface only
        user=f"{os.getuid()}:{os.getgid()}",
        rights=WRITE_ANY,
        mounts=[
            *(Bind(str(path), str(path)) for path in (CACHE, folder) if path),
            *(Bind(str(path), str(path), read_only=True) for path in _local_paths(depots)),
            *_ca_bundle(),
            Tmpfs(),
            Tmpfs("/var/tmp"),  # noqa: S108  # in the container
        ],
        environment={"HOME": Tmpfs().place},
        downloads=True,
        init=True,
    )


def _login(repository: Repository) -> tuple[str, str] | None:
    """Return the user and password that ~/.netrc has for a repository's host, if any."""
    try:
        found = netrc.netrc().authenticators(urlsplit(repository.url).hostname or "")
    except FileNotFoundError:
        return None
    except netrc.NetrcParseError as error:
        raise CitadelleError(f"~/.netrc refusé ({error.msg}) : corrigez-le.") from None
    return (found[0], found[2]) if found else None


def _local_paths(depots: RepositorySet) -> Iterator[Path]:
    """Yield the local paths of the file:// URLs, each once."""
    urls = [one.url for one in depots.repositories] + [one.source for one in depots.signers()]
    for url in dict.fromkeys(urls):
        path = Path(unquote(urlsplit(url).path))
        if url.startswith("file:"):
            if not path.exists():
                raise CitadelleError(f"{url} : absent ; corrigez l'adresse dans depots.yml.")
            yield path


def _ca_bundle() -> Iterator[Bind]:
    authorities = ssl.get_default_verify_paths().cafile  # SSL_CERT_FILE, or the system's
    if authorities:
        yield Bind(authorities, "/etc/ssl/certs/ca-certificates.crt", read_only=True)
