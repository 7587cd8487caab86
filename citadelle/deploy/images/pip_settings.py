"""Read where this machine's pip downloads from, for the container that builds the wheels."""

from __future__ import annotations

import configparser
import os
import sys
from pathlib import Path

from citadelle.base.errors import CitadelleError

# The other settings name this machine's folders, or change what pip installs.
FILES = ("cert", "client-cert")
KEYS = ("index-url", "extra-index-url", "trusted-host", "proxy", "timeout", "retries", *FILES)
SECTIONS = ("global", "install", "wheel")


def read() -> dict[str, str]:
    """Return the network settings of pip.conf and of the PIP_ variables, which come first."""
    parser = configparser.RawConfigParser()
    for path in _files():
        try:
            parser.read(path)
        except (configparser.Error, UnicodeError):  # its message might quote a password
            raise CitadelleError(f"{path} est mal formé : voir « pip config list ».") from None
    pairs = [("cert", os.environ.get("SSL_CERT_FILE", ""))]
    pairs += [pair for name in SECTIONS if name in parser for pair in parser.items(name)]
    pairs += [(name[4:], value) for name, value in os.environ.items() if name.startswith("PIP_")]
    found = {}
    for name, value in pairs:
        key = name.lower().replace("_", "-").removeprefix("default-")
        if key in KEYS and value:
            found[key] = value.strip().replace("\n", " ")
    return found


def _files() -> list[Path]:
    """Return pip's configuration files, the weakest first (pip's manual, "Configuration")."""
    chosen = os.environ.get("PIP_CONFIG_FILE", "")
    if chosen == os.devnull:
        return []
    shared = (os.environ.get("XDG_CONFIG_DIRS") or "/etc/xdg").split(os.pathsep)
    found = [*(Path(folder, "pip/pip.conf") for folder in shared), Path("/etc/pip.conf")]
    if not Path(chosen).is_file():
        personal = os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config"
        found += [Path.home() / ".pip/pip.conf", Path(personal, "pip/pip.conf")]
    found.append(Path(sys.prefix, "pip.conf"))
    return [*found, Path(chosen)] if chosen else found
