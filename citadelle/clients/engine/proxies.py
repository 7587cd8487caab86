"""Pass HTTP proxy settings only to the containers that download something.

The Docker client gives the ``proxies`` of its configuration, passwords included, to every container
that it creates. A health check would then send its localhost request to the proxy.
"""

from __future__ import annotations

import atexit
import json
import os
import shutil
import tempfile
from collections.abc import Sequence
from functools import cache
from pathlib import Path

VARIABLES = ("http_proxy", "https_proxy", "no_proxy", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY")
# This label marks a container that keeps the client's proxies.
DOWNLOADS = "--label=fr.citadelle.downloads=1"


def for_build() -> list[str]:
    """Return the build arguments for the environment's proxies. The image does not keep them."""
    return [f"--build-arg={name}" for name in VARIABLES if name in os.environ]


def for_download() -> list[str]:
    """Return docker's options for a container that downloads."""
    return [DOWNLOADS, *(f"--env={name}" for name in VARIABLES if name in os.environ)]


def client_options(argv: Sequence[str]) -> tuple[str, ...]:
    """Return the client's options that keep its proxies out of what a command creates."""
    if argv[0] not in ("run", "create", "compose") or DOWNLOADS in argv:
        return ()
    return _config_without_proxies(client_folder())


def client_folder() -> Path:
    """Return the Docker client's configuration folder."""
    return Path(os.environ.get("DOCKER_CONFIG") or Path.home() / ".docker").absolute()


@cache
def _config_without_proxies(folder: Path) -> tuple[str, ...]:
    try:
        settings = json.loads((folder / "config.json").read_bytes())
        del settings["proxies"]
    except (OSError, ValueError, KeyError, TypeError):
        return ()
    settings.pop("auths", None)  # these commands pull nothing
    copy = Path(tempfile.mkdtemp(prefix="citadelle-"))
    atexit.register(shutil.rmtree, copy, ignore_errors=True)
    (copy / "config.json").write_text(json.dumps(settings))
    for name in ("cli-plugins", "contexts", "ca.pem", "cert.pem", "key.pem"):
        if (folder / name).exists():
            (copy / name).symlink_to(folder / name)
    return (f"--config={copy}",)
