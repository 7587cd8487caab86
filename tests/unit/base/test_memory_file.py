"""Test files in memory with a Python that lacks ``os.memfd_create``, as conda's does."""

import os
from pathlib import Path

import pytest

from citadelle.base import memory_file


@pytest.fixture(autouse=True)
def _without_memfd_create(monkeypatch):
    monkeypatch.delattr(os, "memfd_create", raising=False)


def test_file_stays_in_memory_and_is_not_inherited():
    with os.fdopen(memory_file.create("key"), "wb", buffering=0) as file:
        file.write(b"secret")
        path = Path(f"/proc/self/fd/{file.fileno()}")

        assert path.read_bytes() == b"secret"
        assert str(path.readlink()).startswith("/memfd:key")
        assert not os.get_inheritable(file.fileno())


def test_refusal_of_the_kernel_is_raised():
    with pytest.raises(OSError, match="Invalid argument"):
        memory_file.create("x" * 300)
