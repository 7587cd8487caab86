"""Create anonymous files in memory, for secrets that another program must read from a path."""

from __future__ import annotations

import os

MFD_CLOEXEC = 1


def create(name: str) -> int:
    """Return the descriptor of a new file, which child processes do not inherit."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)  # noqa: TID251  # its presence has just been checked
    # Conda builds its Python against a C library that predates this function; the host's has it.
    import ctypes  # noqa: PLC0415  # a Python built without libffi lacks this module

    descriptor: int = ctypes.CDLL(None, use_errno=True).memfd_create(name.encode(), MFD_CLOEXEC)
    if descriptor < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return descriptor
