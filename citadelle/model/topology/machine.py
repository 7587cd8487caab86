"""Machines, and names that know the machine of what they name."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Machine:
    """A server: how ssh(1) reaches it (not at all: it is this one), and the other machines.

    ``line`` is where ``machines.yml`` describes it; ``engine``, the one that it asks for, if any.
    """

    name: str
    ssh: str = ""
    address: str = ""
    line: int = 0
    engine: str = ""


HERE = Machine("cette machine")


class LocatedName(str):
    """The name of a container, volume, network or image, which knows the machine that has it.

    So that whoever wants something of a container never asks where it is. Two machines may give
    one name to two things: compared or in a set, they are one.
    """

    __slots__ = ("machine",)
    machine: Machine

    def __new__(cls, name: str, machine: Machine) -> LocatedName:
        """Return the name; a string is made here, not in ``__init__``."""
        located = super().__new__(cls, name)
        located.machine = machine
        return located

    def __getnewargs__(self) -> tuple[str, Machine]:  # type: ignore[override]  # of a plain string
        """Return what a copy is made of."""
        return str(self), self.machine
