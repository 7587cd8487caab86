"""The `rotate` task, which replaces passwords, certificates and authorities without downtime."""

from __future__ import annotations

from typing import TYPE_CHECKING

from invoke.context import Context
from invoke.tasks import task

from citadelle.apply.switchover.defaults import DRAIN_SECONDS, WAIT_SECONDS
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, plain, table, warn
from citadelle.commands.options import IntOption
from citadelle.commands.rolling import DRAIN_HELP, WAIT_HELP, drain_timeout
from citadelle.commands.shared import (
    UNLOGGED_HELP,
    YES,
    available_cluster,
    cluster_lock,
    confirm_on_terminal,
    current_cluster,
    handle_errors,
)

if TYPE_CHECKING:
    from citadelle.apply.nodes.node_restart import OperationContext
    from citadelle.model.cluster import Cluster


@task(
    iterable=["authority"],
    help={
        "passwords": "Les mots de passe que seuls connaissent les composants.",
        "certificates": "Tous les certificats, avec de nouvelles clés.",
        "all": "Tout ce que seul le cluster connaît : mots de passe, certificats, autorités.",
        "backup_key": "La clé des sauvegardes ; les anciennes restent restaurables.",
        "departure": "Après un départ : tout ce qui ne demande personne hors de l'équipe.",
        "authority": "Une autorité, à répéter ; « internes » : toutes celles du cluster.",
        **DRAIN_HELP,
        **WAIT_HELP,
        **YES,
        **UNLOGGED_HELP,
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
    backup_key: bool = False,
    departure: bool = False,
    yes: bool = False,
    discard_unlogged: bool = False,
) -> None:
    """Remplacer les secrets et les autorités d'un cluster en service.

    Sans option : où en est chaque autorité. Exemple : invoke rotate --authority server
    """
    from citadelle.apply.nodes.node_restart import OperationContext
    from citadelle.apply.procedures import rotation
    from citadelle.apply.procedures.backup_key import rotate as rotate_backup_key
    from citadelle.apply.procedures.rotation import EXTERNAL_PLANES
    from citadelle.observe import absence, operations

    changes = any((authority, passwords, certificates, all, backup_key, departure))
    lock = cluster_lock(
        "rotate --backup-key" if backup_key or departure else "rotate", when=changes
    )
    with handle_errors("la même commande reprend où elle en était"), lock:
        # Nodes with old and new certificates of one authority still trust each other.
        needs_all = any((authority, passwords, all, backup_key, departure)) or not certificates
        load = current_cluster if needs_all else available_cluster
        cluster = load()
        is_degraded = bool(cluster.topology.absence.names)
        operations.check(cluster, operations.Step.APPLY if is_degraded else operations.Step.ROTATE)
        planes = _planes(authority)
        work = OperationContext(
            cluster, Steps(), drain, drain_timeout(wait, terminate_after), discard_unlogged
        )
        others = bool(all or passwords or certificates or planes)
        if departure and (others or backup_key):
            raise CitadelleError("--departure fait déjà les autres rotations : donnez-la seule.")
        # The new secrets are written before any plan shows the restart of the primary.
        if all or passwords or departure or rotation.restarts_postgresql(planes):
            work.check_unlogged()
        if others or departure:
            confirm_on_terminal(
                "Ces secrets seront remplacés ; un nœud qui redémarre coupe ses sessions.", yes=yes
            )
        if departure:
            _depart(cluster, work)
            return
        if all:
            rotation.rotate_everything(cluster, work)
            planes = [plane for plane in planes if plane in EXTERNAL_PLANES]
        elif passwords:
            rotation.rotate_passwords(cluster, work)
        cluster = load()
        if certificates and not all:
            rotation.rotate_certificates(cluster, work)
        if planes:
            rotation.rotate_authorities(cluster, planes, work)
        if backup_key:
            rotate_backup_key(cluster, work.steps)
        warn(*dict.fromkeys(work.notes), *absence.notes(cluster.topology))
        if others or not backup_key:
            _show(cluster)


def _depart(cluster: Cluster, work: OperationContext) -> None:
    """Replace what needs nobody outside, then print what is left to people."""
    from citadelle.apply.procedures import departure

    departure.run(cluster, work)
    console.print(
        f"Les secrets internes sont remplacés, ainsi que {', '.join(departure.TEAM_PASSWORDS)} : "
        "donnez ces derniers à vos outils de supervision (« invoke secrets.show »)."
    )
    console.print("Ceci reste valable, et se remplace avec ceux qui s'en servent :")
    for what, how in departure.needs_people(current_cluster()):
        console.print(plain(f"  {what}"))
        console.print(plain(f"      {how}"), soft_wrap=True)
    warn(*dict.fromkeys(work.notes), "Refaites le coffre, avec une autre phrase de passe.")


def _planes(named: list[str]) -> list[str]:
    """Expand --authority into planes (trust domains); raise CitadelleError for an unknown one."""
    from citadelle.apply.procedures.rotation import INTERNAL_PLANES
    from citadelle.model.topology.certificate_specs import PLANES

    if unknown := [name for name in named if name not in (*PLANES, "internes")]:
        known = ", ".join(("internes", *PLANES))
        raise CitadelleError(f"Autorité inconnue : {unknown[0]} (connues : {known}).")
    found = [
        plane for name in named for plane in (INTERNAL_PLANES if name == "internes" else [name])
    ]
    return list(dict.fromkeys(found))


def _show(cluster: Cluster) -> None:
    """Print each authority's rotation stage, and the CA files to distribute before the next."""
    from citadelle import pki
    from citadelle.apply.procedures.rotation import EXTERNAL_PLANES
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
