"""dnf, rpmkeys and createrepo_c in a container: the same whatever the operator's distribution.

What repositories say is read there, by a process that sees nothing of this machine but what it is
given.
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

from citadelle.airgap.repositories import Depots, Repository
from citadelle.airgap.target import Target
from citadelle.airgap.wanted import Wanted
from citadelle.base import lock
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT, SITE
from citadelle.clients.confined import WRITE_ANY, Bind, Confined, Tmpfs

SOURCES = ROOT / "docker" / "dnf"
# Indexes of another day: what has not changed on a mirror is not fetched again.
CACHE = SITE / "build" / "airgap" / "dnf"
# Half a gigabyte over a slow line; dnf itself gives up on a mirror that is silent.
_SECONDS = 6 * 3600


def run(
    image: str, target: Target, depots: Depots, packages: Sequence[Wanted], folder: Path | None
) -> dict[str, Any]:
    """Return what docker/dnf/fetch.py answers; the packages themselves go into the folder, if any.

    Raises:
        CitadelleError: what, where and what to do next.
    """
    CACHE.mkdir(parents=True, exist_ok=True)
    asked = {
        **asdict(target),
        "repositories": [asdict(one) | {"login": _login(one)} for one in depots.repositories],
        "disabled_modules": depots.disabled_modules,
        "packages": [asdict(one) for one in packages],
        "cache": str(CACHE),
        "folder": folder and str(folder),
        "terminal": sys.stderr.isatty(),
    }
    with lock.held(CACHE.with_suffix(".lock"), "invoke airgap.rpms"):
        # dnf's own locks, left by a killed container, name processes that are others in this one.
        for stale in CACHE.glob("*_lock.pid"):
            stale.unlink()
        said = _container(image, depots, folder).run(
            *("python3", "/usr/local/lib/citadelle/fetch.py"),
            stdin=json.dumps(asked).encode(),
            seconds=_SECONDS,
            aloud=True,
        )
    answer: dict[str, Any] = json.loads(said)
    if "error" in answer:
        raise CitadelleError(answer["error"])
    return answer


def _container(image: str, depots: Depots, folder: Path | None) -> Confined:
    return Confined(
        image,
        network="host",  # a mirror or a proxy may listen on this machine alone
        user=f"{os.getuid()}:{os.getgid()}",
        rights=WRITE_ANY,
        mounts=[
            *(Bind(str(place), str(place)) for place in (CACHE, folder) if place),
            *(Bind(str(place), str(place), read_only=True) for place in _local(depots)),
            *_authorities(),
            *(Tmpfs(), Tmpfs("/var/tmp")),  # noqa: S108  # in the container
        ],
        environment={"HOME": Tmpfs().place},
        downloads=True,
        init=True,
    )


def _login(repository: Repository) -> tuple[str, str] | None:
    """Return what ~/.netrc has for a company's mirror."""
    try:
        found = netrc.netrc().authenticators(urlsplit(repository.url).hostname or "")
    except FileNotFoundError:
        return None
    except netrc.NetrcParseError as error:
        raise CitadelleError(f"~/.netrc refusé ({error.msg}) : corrigez-le.") from None
    return (found[0], found[2]) if found else None


def _local(depots: Depots) -> Iterator[Path]:
    """Return the places on this machine that file:// addresses name, each once."""
    urls = [one.url for one in depots.repositories] + [one.source for one in depots.signers()]
    for url in dict.fromkeys(urls):
        place = Path(unquote(urlsplit(url).path))
        if url.startswith("file:"):
            if not place.exists():
                raise CitadelleError(f"{url} : absent ; corrigez l'adresse dans depots.yml.")
            yield place


def _authorities() -> Iterator[Bind]:
    authorities = ssl.get_default_verify_paths().cafile  # SSL_CERT_FILE, or the system's
    if authorities:
        yield Bind(authorities, "/etc/ssl/certs/ca-certificates.crt", read_only=True)
