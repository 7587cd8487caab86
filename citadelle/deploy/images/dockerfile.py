"""Read what each stage of a Dockerfile is made from."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

_COMMENT = re.compile(r"^ *(#.*)?\n", re.MULTILINE)
_START = re.compile(r"^(?=FROM )", re.MULTILINE)
_NAME = re.compile(r"FROM \S+ AS (\S+)")
_REFERENCE = re.compile(r"^(?:FROM |COPY --from=)(\S+)", re.MULTILINE)
_COPY = re.compile(r"^COPY (?!--from=)(?:--\S+ )*(.+) \S+$", re.MULTILINE)
_ARGUMENT = re.compile(r"^ARG (\w+)", re.MULTILINE)


class Dockerfile:
    """A multi-stage Dockerfile whose stages all have a name.

    Docker's classic builder runs every stage that precedes ``--target``, needed or not. Giving each
    build only the stages that it needs lets several images be built at once.
    """

    def __init__(self, text: str, built: Mapping[str, str] | None = None) -> None:
        """Read a Dockerfile; ``built`` gives the existing images that stand for their stages."""
        self._header, *stages = _START.split(_COMMENT.sub("", text))
        self._stages: dict[str, str] = {_NAME.findall(stage)[0]: stage for stage in stages}
        for stage, image in (built or {}).items():
            self._stages[stage] = f"FROM {image} AS {stage}\n"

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

    def only(self, *stages: str) -> str:
        """Return a Dockerfile, without comments, that builds these stages and nothing else."""
        return self._header + "".join(self._stages[one] for one in self.closure(stages))

    def copied(self, *stages: str) -> list[str]:
        """Return the files, folders and patterns that these stages take from the build context."""
        lines = _COPY.findall(self.only(*stages).replace("\\\n", ""))
        return [pattern for line in lines for pattern in line.split()]

    def arguments(self, *stages: str) -> set[str]:
        """Return the names of the build arguments that these stages declare."""
        return {*_ARGUMENT.findall(self.only(*stages))}
