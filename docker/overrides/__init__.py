"""Our patches to Patroni (docs/contributing/patches.md), checked against the code they replace.

Patroni's api.py and dcs/etcd3.py end with an import of these modules, and the image's build imports
both: it fails when a name is gone, or when the source of a function has changed. Read that change,
and adapt our replacement, before you record the new digest.
"""

from __future__ import annotations

import hashlib
import inspect
from collections.abc import Callable
from typing import Any


class MismatchError(Exception):
    """Not an ImportError, which Patroni would ignore when it looks for its DCS."""


def method(owner: type, name: str, digest: str) -> Callable[..., Any]:
    """Return one of Patroni's methods, if the SHA-256 of its source begins with ``digest``."""
    found: Callable[..., Any] | None = getattr(owner, name, None)
    if not inspect.isfunction(found):
        raise MismatchError(f"{owner.__name__}.{name} is gone")
    # catch_etcd_errors hides the source of what it wraps.
    inner = inspect.getclosurevars(found).nonlocals.get("func", found)
    # Unlike bytecode or a syntax tree, the text is the same under every version of Python.
    actual = hashlib.sha256(inspect.getsource(inner).encode()).hexdigest()[:12]
    if actual != digest:
        raise MismatchError(f"{owner.__name__}.{name} has changed: {actual}, not {digest}")
    return found


def override(owner: type, name: str, digest: str, ours: Callable[..., Any]) -> Callable[..., Any]:
    """Replace a `method`, and return Patroni's own."""
    found = method(owner, name, digest)
    setattr(owner, name, ours)
    return found


def require(owner: object, *names: str) -> None:
    """Check that a module or a class has these attributes, or that a constructor names them."""
    known = set(dir(owner))
    # Instance attributes are not on the class, so they are looked for in its constructors' code.
    for base in getattr(owner, "__mro__", ()):
        constructor = vars(base).get("__init__")
        if inspect.isfunction(constructor):
            known.update(constructor.__code__.co_names)
    if gone := sorted(set(names) - known):
        raise MismatchError(f"{owner} has no {', '.join(gone)}")
