"""Refuse files, or a release of Citadelle, that are older than those applied to the cluster.

If the cluster has received other inputs than those that this workstation remembers, and they differ
from the local files, applying these would undo someone's work.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from packaging.version import InvalidVersion, Version

from citadelle.apply.record import applied, applied_inputs, workstation
from citadelle.apply.record.applied import Record
from citadelle.base import release
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT, Home
from citadelle.clients import etcd_users
from citadelle.clients.oneoff.confined import owned
from citadelle.clients.patroni import Patroni
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from citadelle.model.env import keyring
from citadelle.model.settings import MAJOR
from citadelle.observe.operations import upgrade_state

# In these folders, the running command may overwrite what others applied. No file records this
# choice, since it must not outlive a command that is killed.
_overwriting: set[Home] = set()
CATCH_UP = (
    "Prenez ses fichiers : « invoke vault.export » là-bas, « invoke vault.import » ici dans un "
    "clone neuf de la même version."
)
PULL = "Prenez ses fichiers : « git commit » et « git push » là-bas, « git pull » ici."


@contextmanager
def overwriting(home: Home) -> Iterator[None]:
    """Let a change made in the block replace whatever another workstation has applied."""
    _overwriting.add(home)
    try:
        yield
    finally:
        _overwriting.discard(home)


def refuse_older(cluster: Cluster) -> None:
    """Raise CitadelleError if the cluster was changed from files newer than the local ones.

    The check is skipped when no container runs.
    """
    found = containers.observe(cluster)[0].values()
    if all(container.status != "running" for container in found):
        return
    advice = f"Quelqu'un l'a changé depuis un autre poste. {_catch_up(cluster.home)}"
    if etcd_users.refuses_root(cluster):
        raise CitadelleError(f"etcd refuse ETCD_ROOT_PASSWORD de .env. {advice}")
    version = Patroni(cluster).major()
    if (
        version
        and version != cluster.settings.pg_major
        and upgrade_state.load(cluster.home) is None
    ):
        raise CitadelleError(
            f"{MAJOR} = {cluster.settings.pg_major}, et PostgreSQL {version} sert. {advice}"
        )
    try:
        known = applied.read(cluster)
    except CitadelleError:  # checked again once etcd has a quorum
        return
    if problem := conflict(cluster, known):
        raise CitadelleError(problem)


def refuse_older_tool(home: Home) -> None:
    """Raise CitadelleError when a later Citadelle has applied this home's cluster."""
    try:
        version = _version(Cluster.load(home))
    except (CitadelleError, OSError):  # the command reports or repairs this itself
        return
    if problem := older_tool_problem(version):
        raise CitadelleError(problem)


def _version(cluster: Cluster) -> str:
    """Return the version last applied, from etcd or else from this workstation's record."""
    found = containers.observe(cluster)[0]
    running = [node for node in cluster.etcd if node in found and found[node].status == "running"]
    # After a takeover, a single member is the quorum.
    if len(running) > len(cluster.etcd) // 2 or (running and cluster.home.takeover.exists()):
        with ignoring(CitadelleError):
            if known := applied.read(cluster, running):
                return known.version
    memory = cluster.home.applied_version
    version = memory.read_text(encoding="utf-8") if memory.is_file() else ""
    # The local record outlives `destroy`, so it only counts if the cluster still exists.
    return version if older_tool_problem(version) and (found or owned(cluster, "volume")) else ""


def older_tool_problem(version: str) -> str | None:
    """Return a French message if this Citadelle is older than ``version``, else None."""
    with suppress(InvalidVersion):
        if Version(version) > Version(release.current().version):
            return (
                f"Le cluster a été appliqué par Citadelle {version} : la version de ce poste, "
                f"{release.current()}, ne peut pas le changer. Installez {version} ou plus récent "
                "(« git pull », pip ou bundle : docs/mises-a-jour.md), puis relancez."
            )
    return None


def conflict(
    cluster: Cluster, known: Record | None, override: str = "invoke up --force"
) -> str | None:
    """Describe in French what the local files would undo; None if they are up to date."""
    if known is None:
        return None
    if problem := older_tool_problem(known.version):
        return problem
    if cluster.home in _overwriting:
        return None
    if applied_inputs.identity(known.inputs) in workstation.remembered(cluster.home):
        return None
    # Certificates that expire later undo nothing.
    different = [
        change
        for change in applied_inputs.changes(known.inputs, applied_inputs.inputs(cluster))
        if change.name != applied_inputs.CERTIFICATES or change.new < change.old
    ]
    if not different:
        return None
    last = known.history[-1]
    only_certificates = [change.name for change in different] == [applied_inputs.CERTIFICATES]
    advice = _catch_up(cluster.home)
    if only_certificates and advice != PULL:
        advice = "« invoke certs » renouvelle ceux d'ici, s'ils sont en fin de vie."
    return "\n".join(
        [
            f"Le cluster a été changé par {last['who']} le {applied.date_of(last)}, et les "
            "fichiers de ce poste n'en viennent pas. Ils remettraient :",
            *(f"  {change}" for change in different),
            f"{advice} Pour appliquer ceux d'ici malgré tout : « {override} ».",
        ]
    )


def _catch_up(home: Home) -> str:
    return PULL if keyring.exists(home) and home.path != ROOT else CATCH_UP
