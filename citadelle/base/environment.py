"""Keep the operator's environment from redirecting the clients that Citadelle uses."""

from __future__ import annotations

import os
import re

# libpq takes from the environment every parameter that a connection leaves out, such as PGHOSTADDR
# or PGSERVICE, and has no option to turn this off.
_CLIENT_VARIABLE = re.compile(r"PG[A-Z]+|PGCONNECT_TIMEOUT|(ETCDCTL|PGBACKREST|PATRONICTL)_\w+")
_removed: dict[str, str] = {}


def remove_client_variables() -> None:
    """Remove the variables of libpq, etcdctl, pgBackRest and patronictl from this process."""
    for name in list(os.environ):
        if _CLIENT_VARIABLE.fullmatch(name):
            _removed[name] = os.environ.pop(name)


def of_operator() -> dict[str, str]:
    """Return the whole environment, for a program that the operator has chosen."""
    return {**_removed, **os.environ}
