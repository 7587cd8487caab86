"""Prepare the operator's environment for the programs and the libraries that Citadelle uses."""

from __future__ import annotations

import os
import re
import resource

# With this RLIMIT_CORE, in bytes, the kernel writes no core file. It ignores a limit of 0 when
# core_pattern is a pipe, as with apport or systemd-coredump (core(5); Linux, fs/coredump.c).
NO_CORE = 1
# libpq takes from the environment every parameter that a connection leaves out, such as PGHOSTADDR
# or PGSERVICE, and has no option to turn this off.
_CLIENT_VARIABLE = re.compile(r"PG[A-Z]+|PGCONNECT_TIMEOUT|(ETCDCTL|PGBACKREST|PATRONICTL)_\w+")
_LOOPBACK_PROXY = re.compile(r"(^|//|@)(localhost|127(\.\d+){3}|\[::1\])(:|/|$)")
_removed: dict[str, str] = {}


def prepare() -> None:
    """Remove the variables that would redirect a client, and spell proxies as apt reads them."""
    for name in list(os.environ):
        if _CLIENT_VARIABLE.fullmatch(name):
            _removed[name] = os.environ.pop(name)
    for name in ("http_proxy", "https_proxy", "no_proxy"):
        if name.upper() in os.environ:
            os.environ.setdefault(name, os.environ[name.upper()])


def forbid_core_files() -> None:
    """Keep a crash from writing to disk the secrets that a command or its child has decrypted."""
    _, hard = resource.getrlimit(resource.RLIMIT_CORE)
    if hard != 0:
        resource.setrlimit(resource.RLIMIT_CORE, (NO_CORE, hard))


def of_operator() -> dict[str, str]:
    """Return the whole environment, for a program that the operator has chosen."""
    return {**_removed, **os.environ}


def proxy_advice() -> str:
    """Return, in French, why the environment's proxy may have failed a download, if it may have."""
    http = os.environ.get("http_proxy", "")
    https = os.environ.get("https_proxy", "")
    if https and not http:
        return "Pour un miroir en http://, apt ne lit pas https_proxy : exportez aussi http_proxy."
    if _LOOPBACK_PROXY.search(http) or _LOOPBACK_PROXY.search(https):
        return (
            "Un conteneur ne joint pas un proxy par 127.0.0.1 : donnez dans http_proxy et "
            "https_proxy une autre adresse de cette machine, comme celle de docker0."
        )
    return ""
