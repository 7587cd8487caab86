"""The `rotate` task, which replaces passwords, certificates and authorities without downtime."""

from __future__ import annotations

from typing import TYPE_CHECKING

from invoke.context import Context
from invoke.tasks import task

from citadelle.apply.defaults import DRAIN_SECONDS, WAIT_SECONDS
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, table
from citadelle.commands.options import IntOption
from citadelle.commands.rolling import DRAIN_HELP, WAIT_HELP, drain_timeout
from citadelle.commands.shared import cluster_lock, current_cluster, handle_errors, warn

if TYPE_CHECKING:
    from citadelle.model.cluster import Cluster


@task(
    iterable=["authority"],
    help={
        "passwords": "Les mots de passe que seuls connaissent les composants.",
        "certificates": "Tous les certificats, avec de nouvelles clés.",
        "all": "Tout ce que seul le cluster connaît : mots de passe, certificats, autorités.",
        "authority": "Une autorité, à répéter ; « internes » : toutes celles du cluster.",
        **DRAIN_HELP,
        **WAIT_HELP,
    },
)
def rotate(
    _c: Context,
    authority: list[str],
    passwords: bool = False,
    certificates: bool = False,
    all: bool = False,  # noqa: A002  # the option's name
    drain: int = IntOption(int(DRAIN_SECONDS)),
    wait: int = IntOption(WAIT_SECONDS),
    terminate_after: str = "",
) -> None:
    """Remplacer les secrets et les autorités d'un cluster en service.

    Sans option : où en est chaque autorité. Exemple : invoke rotate --authority server
    """
    from citadelle.apply import rotation
    from citadelle.apply.nodes.node_restart import OperationContext
    from citadelle.apply.rotation import EXTERNAL_PLANES
    from citadelle.observe import operations

    with handle_errors("la même commande reprend où elle en était"), cluster_lock("rotate"):
        cluster = current_cluster()
        operations.check(cluster, operations.Step.ROTATE)
        planes = _planes(authority)
        work = OperationContext(cluster, Steps(), drain, drain_timeout(wait, terminate_after))
        if all:
            rotation.rotate_everything(cluster, work)
            passwords = certificates = False
            planes = [plane for plane in planes if plane in EXTERNAL_PLANES]
            cluster = current_cluster()
        if passwords:
            rotation.rotate_passwords(cluster, work)
            cluster = current_cluster()
        if certificates:
            rotation.rotate_certificates(cluster, work)
        if planes:
            rotation.rotate_authorities(cluster, planes, work)
        warn(dict.fromkeys(work.notes))
        _show(cluster)


def _planes(named: list[str]) -> list[str]:
    """Expand --authority into planes (trust domains); raise CitadelleError for an unknown one."""
    from citadelle.apply.rotation import EXTERNAL_PLANES
    from citadelle.model.topology.certificate_specs import PLANES

    inner = [plane for plane in PLANES if plane not in EXTERNAL_PLANES]
    if unknown := [name for name in named if name not in (*PLANES, "internes")]:
        known = ", ".join(("internes", *PLANES))
        raise CitadelleError(f"Autorité inconnue : {unknown[0]} (connues : {known}).")
    found = [plane for name in named for plane in (inner if name == "internes" else [name])]
    return list(dict.fromkeys(found))


def _show(cluster: Cluster) -> None:
    """Print each authority's rotation stage, and the CA files to distribute before the next."""
    from citadelle import pki
    from citadelle.apply.rotation import EXTERNAL_PLANES
    from citadelle.model.topology.certificate_specs import PLANES
    from citadelle.pki import ca_rotation
    from citadelle.pki.ca_rotation import Stage
    from citadelle.pki.site import folder

    grid = table("Autorités", "Autorité", "État", "Qui la connaît hors du cluster")
    steps = {plane: ca_rotation.stage(cluster.home, plane) for plane in PLANES}
    for plane, step in steps.items():
        grid.add_row(plane, step, EXTERNAL_PLANES.get(plane, "–"))
    console.print(grid)
    for one in folder.folders(cluster.home):
        if one.read(folder.WANTED):
            console.print(
                f"{one.plane} : ce que le site a signé ne se remplace que par « invoke "
                "certs.request »."
            )
    for plane in EXTERNAL_PLANES:
        if steps[plane] is not Stage.ALONE:
            authority = pki.clients_file(cluster.home, plane)
            console.print(
                f"Donnez {authority} à qui connaît « {plane} » ; ensuite seulement, de nouveau "
                f"« invoke rotate --authority {plane} »."
            )
