"""The tasks that drain a server, reboot it and return it to service."""

from __future__ import annotations

from invoke.context import Context
from invoke.tasks import task

from citadelle.apply.defaults import DRAIN_SECONDS, WAIT_SECONDS
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console
from citadelle.commands.numbers import IntOption
from citadelle.commands.rolling import DRAIN_HELP, WAIT_HELP, drain_timeout
from citadelle.commands.shared import (
    ask_secret,
    cluster_lock,
    confirm,
    current_cluster,
    handle_errors,
    warn,
)

AGAIN = "la même commande reprend, « invoke machines.resume » annule"
SILENCE_HOURS = 4


@task(
    name="drain",
    help={
        "machine": "Machine de machines.yml.",
        "plan": "Dire ce qui se passerait, sans rien changer.",
        "hours": "Heures de silence pour ses alertes.",
        **DRAIN_HELP,
        **WAIT_HELP,
    },
)
def machines_drain(
    _c: Context,
    machine: str,
    plan: bool = False,
    hours: int = IntOption(SILENCE_HOURS),
    drain: int = IntOption(DRAIN_SECONDS),
    wait: int = IntOption(WAIT_SECONDS),
    terminate_after: str = "",
) -> None:
    """Vider une machine pour sa maintenance, sans coupure.

    Code 0 : ses nœuds sont arrêtés, le cluster sert sans elle. Exemple : invoke machines.drain srv1
    """
    from citadelle.apply.maintenance import maintenance
    from citadelle.apply.nodes.node_restart import OperationContext
    from citadelle.apply.plan import planner
    from citadelle.observe.operations import maintenance_state

    with handle_errors(AGAIN):
        if hours < 0:
            raise CitadelleError("--hours : un nombre d'heures, 0 ou plus.")
        work = OperationContext(
            current_cluster(), Steps(), drain, drain_timeout(wait, terminate_after)
        )
        if plan:
            planner.show(actions := maintenance.plan(work.cluster, machine))
            console.print("Rien n'a été changé." if actions else "Rien à faire.")
            return
        with cluster_lock("machines.drain"):
            known = maintenance_state.read(work.cluster)
            state = known if known and known.machine == machine else maintenance.new_record(machine)
            maintenance.drain(work, state, hours)
        warn(work.notes)
        console.print(f"{machine} peut s'arrêter. Ensuite : « invoke machines.resume ».")


@task(name="resume", help={"machine": "La machine ; nécessaire si etcd a perdu son quorum."})
def machines_resume(_c: Context, machine: str = "") -> None:
    """Remettre en service la machine en maintenance.

    Code 0 : le cluster est sain, la machine suivante peut être vidée.
    """
    from citadelle.apply.maintenance import maintenance
    from citadelle.apply.nodes.node_restart import OperationContext
    from citadelle.observe import status
    from citadelle.observe.operations import maintenance_state

    with handle_errors("la même commande reprend"), cluster_lock("machines.resume"):
        work = OperationContext(current_cluster())
        if (state := maintenance.recorded(work.cluster, machine)) is None:
            status.health(work.cluster).require()
            console.print("Rien à faire : aucune machine n'est en maintenance.")
            return
        if machine not in ("", state.machine):
            raise CitadelleError(f"Pas {machine} : {state}.")
        maintenance.resume(work, state)
        maintenance_state.write(work.cluster, None)
        warn([*work.notes, *(f"{name} n'a pas été redémarrée." for name in state.following)])
        console.print(f"{state.machine} est en service.")


@task(
    name="reboot",
    help={
        "machine": "Une seule machine ; toutes sinon.",
        "yes": "Ne pas demander de confirmation.",
        "minutes": "Attente du retour de chaque machine.",
        **DRAIN_HELP,
        **WAIT_HELP,
    },
)
def machines_reboot(
    _c: Context,
    machine: str = "",
    yes: bool = False,
    minutes: int = IntOption(30),
    drain: int = IntOption(DRAIN_SECONDS),
    wait: int = IntOption(WAIT_SECONDS),
    terminate_after: str = "",
) -> None:
    """Redémarrer les machines une à une, sans coupure.

    Chacune est vidée, redémarrée par sudo, puis remise en service. Relancez pour reprendre.
    """
    from citadelle.apply.maintenance import reboot
    from citadelle.apply.nodes.node_restart import OperationContext
    from citadelle.clients import sudo

    with handle_errors(AGAIN):
        if minutes < 1:
            raise CitadelleError("--minutes : au moins 1.")
        work = OperationContext(
            current_cluster(), Steps(), drain, drain_timeout(wait, terminate_after)
        )
        reboot.await_last_reboot(work, minutes)
        machines = reboot.machines_to_reboot(work.cluster, machine)
        names = ", ".join(one.name for one in machines)
        if not yes:
            confirm(f"Redémarrer {names} ? Tapez « oui » : ", "oui", "Rien n'a été touché.")
        roots = sudo.obtain_sudo(machines, ask_secret)
        reboot.Reboot(
            work, roots, lambda: cluster_lock("machines.reboot"), minutes, SILENCE_HOURS
        ).run()
        warn(work.notes)
        console.print(f"Redémarrées, et en service : {names}.")
