"""Split a Dockerfile into its stages, and find which stages each one needs."""

from __future__ import annotations

import re
from collections.abc import Iterable

_START = re.compile(r"^(?=FROM )", re.MULTILINE)
_NAME = re.compile(r"FROM \S+ AS (\S+)")
_REFERENCE = re.compile(r"^(?:FROM |COPY --from=)(\S+)", re.MULTILINE)


class Dockerfile:
    """A multi-stage Dockerfile whose stages all have a name.

    Docker's classic builder runs every stage that precedes ``--target``, needed or not. Giving each
    build only the stages that it needs lets several images be built at once.
    """

    def __init__(self, text: str) -> None:
        self._header, *stages = _START.split(text)
        self._stages: dict[str, str] = {_NAME.findall(stage)[0]: stage for stage in stages}

    def needs(self, stage: str) -> set[str]:
        """Return the stages that this one starts from or copies from."""
        return {*_REFERENCE.findall(self._stages[stage])} & self._stages.keys()

    def closure(self, stages: Iterable[str]) -> list[str]:
        """Return these stages and all that they need, in the order of the file."""
        wanted = {*stages}
        for stage in reversed(self._stages):
            if stage in wanted:
                wanted |= self.needs(stage)
        return [stage for stage in self._stages if stage in wanted]

    def only(self, stage: str) -> str:
        """Return a Dockerfile that builds this stage and nothing else."""
        return self._header + "".join(self._stages[one] for one in self.closure([stage]))
