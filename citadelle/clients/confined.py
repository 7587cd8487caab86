"""Short-lived containers that can do nothing but what they are started for."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from citadelle import pki
from citadelle.base.workspace import origin
from citadelle.clients import engine
from citadelle.model.cluster import Cluster
from citadelle.model.located import Machine

# What root needs, and no more, to write files that belong to others.
WRITE_ANY = ("CHOWN", "DAC_OVERRIDE", "FOWNER")


@dataclass(frozen=True)
class Confined:
    """A container without network, rights or a place to write, but for what is said here.

    ``user`` is the image's own when empty; ``rights`` are the capabilities that are left;
    ``options`` are docker's: volumes, memory, a name...
    """

    image: str
    network: str = "none"
    user: str | int = ""
    rights: Sequence[str] = ()
    options: Sequence[str] = ()

    @property
    def bounds(self) -> list[str]:
        """Docker's options that confine it, for a container that outlives its command."""
        return [
            f"--network={self.network}",
            "--read-only",
            f"--user={self.user}",
            "--cap-drop=ALL",
            *(f"--cap-add={right}" for right in self.rights),
            "--security-opt=no-new-privileges:true",
            *self.options,
        ]

    def argv(self, program: str, *arguments: str, interactive: bool = False) -> list[str]:
        """Return docker's arguments; the container goes with its program."""
        listens = ["--interactive"] if interactive else []
        command = [f"--entrypoint={program}", self.image, *arguments]
        # An image that is not there is no stranger's, by the same name.
        return ["run", "--rm", "--pull=never", *listens, *self.bounds, *command]

    def detach(self, name: str, program: str, *arguments: str) -> None:
        """Start a program that outlives this command; its container and its log stay after it."""
        _run, _rm, *argv = self.argv(program, *arguments)
        engine.docker("run", "--detach", f"--name={name}", "--log-driver=json-file", *argv)

    def run(
        self,
        program: str,
        *arguments: str,
        stdin: bytes | None = None,
        seconds: float = engine.PATIENCE_SECONDS,
        aloud: bool = False,
    ) -> str:
        """Run a program in it and return its standard output; ``aloud`` as for ``docker``."""
        argv = self.argv(program, *arguments, interactive=stdin is not None)
        return engine.docker(*argv, stdin=stdin, seconds=seconds, aloud=aloud)


def labels(cluster: Cluster, **more: str) -> list[str]:
    """Return docker's options that mark an object as the cluster's: `destroy` finds it by them."""
    found = {"cluster": cluster.name, "ca": pki.fingerprint(cluster.home), "origin": origin()}
    return [f"--label=fr.citadelle.{key}={value}" for key, value in (found | more).items()]


def owned(
    cluster: Cluster, kind: str, machines: Sequence[Machine] = (), **more: str | None
) -> list[str]:
    """Return the names of the cluster's objects of a kind (container, volume...), wherever."""
    found = {"cluster": cluster.name, "ca": pki.fingerprint(cluster.home)}
    return engine.names(kind, machines=machines or cluster.topology.machines, **(found | more))
