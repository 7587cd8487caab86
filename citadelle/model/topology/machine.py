"""Model machines, and the names of objects that are located on one."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Machine:
    """A server: its ssh(1) destination (empty for this machine) and its address for the others.

    ``line`` is its line in ``machines.yml``; ``engine`` is the container engine it asks for, if
    any.
    """

    name: str
    ssh: str = ""
    address: str = ""
    line: int = 0
    engine: str = ""


HERE = Machine("cette machine")


class LocatedName(str):
    """The name of a container, volume, network or image, tagged with the machine that has it.

    Callers thus never need to ask where an object is. Equality and hashing ignore the machine, so
    two objects with the same name on two machines compare equal.
    """

    __slots__ = ("machine",)
    machine: Machine

    def __new__(cls, name: str, machine: Machine) -> LocatedName:
        """Create the name; `str` is immutable, so this cannot be done in ``__init__``."""
        located = super().__new__(cls, name)
        located.machine = machine
        return located

    def __getnewargs__(self) -> tuple[str, Machine]:  # type: ignore[override]  # of a plain string
        """Return the arguments with which `copy` and `pickle` recreate the name."""
        return str(self), self.machine
