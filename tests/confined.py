"""Confined test containers that accept any ``docker run`` option, unlike those of the product."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from citadelle.clients.engine import cli
from citadelle.clients.oneoff import confined


@dataclass(frozen=True)
class Confined(confined.Confined):
    """A confined container whose ``options`` are appended to those that the product sets."""

    options: Sequence[str] = ()

    def _mounts(self, kind):
        more = [one.partition("=")[2] for one in self.options if one.startswith("--tmpfs=")]
        return [*super()._mounts(kind), *(more if kind is confined.Tmpfs else ())]

    def _options(self):
        return [
            *super()._options(),
            *(one for one in self.options if not one.startswith("--tmpfs=")),
        ]


def labels(cluster, **more):
    """Return the options that mark an object as the cluster's."""
    return cli.labels(confined.labels(cluster, **more))
