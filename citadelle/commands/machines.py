"""The server tasks: check and prepare machines, list their flows, drain, reboot and resume them."""

from __future__ import annotations

import sys

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import task

from citadelle.apply.switchover.defaults import DRAIN_SECONDS, WAIT_SECONDS
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, plain, warn
from citadelle.commands.options import IntOption
from citadelle.commands.rolling import DRAIN_HELP, WAIT_HELP, drain_timeout
from citadelle.commands.shared import (
    JSON,
    UNLOGGED_HELP,
    YES,
    ask,
    ask_secret,
    cluster_lock,
    confirm,
    confirm_on_terminal,
    current_cluster,
    handle_errors,
    messages_to_stderr,
    require_unchanged,
    write_json,
)

AGAIN = "la même commande reprend, « invoke machines.resume » annule"
SILENCE_HOURS = 4


@task(name="check", help=JSON)
def machines_check(_c: Context, json: bool = False) -> None:
    """Dire si chaque machine peut porter le cluster ; code 1 sinon.

    SSH, droits, Docker, horloge, mémoire, disque, ports libres, routes, filtre des pods, et chemins
    d'une machine à l'autre. Rien n'y est installé ni changé.
    """
    from citadelle.machines import fitness

    with handle_errors("rien n'a été changé"):
        with messages_to_stderr(when=json):
            found = fitness.check(current_cluster(), Steps())
        if json:
            write_json(fitness.as_json(found))
        else:
            console.print(fitness.as_table(found))
        if any(one.problems for one in found.values()):
            raise Exit("", code=1)


@task(name="prepare", help={"yes": "Ne pas demander de confirmation."})
def machines_prepare(_c: Context, yes: bool = False) -> None:
    """Installer Docker, les modules du noyau, et l'arrêt ordonné des nœuds.

    Si sudo demande un mot de passe, il est lu au clavier, ou sur l'entrée standard.
    """
    from citadelle.clients import ssh
    from citadelle.machines import prepare

    with handle_errors("relancez la même commande, qui reprend où elle en était"):
        missing = prepare.plans([*current_cluster().topology.machines])
        if not missing:
            console.print("Rien à faire : chaque machine a un Docker qui répond.")
            return
        for machine, plan in missing.items():
            console.print(f"[bold]{machine.name}[/]\n{plain(plan)}")
        if not yes and ask("Continuer ? [o/N] ").lower()[:1] not in ("o", "y"):
            raise Exit("Rien n'a été changé.", code=2)
        prepare.install(ssh.obtain_sudo(missing, ask_secret), Steps())


@task(help={"form": "csv, nftables ou firewalld ; un tableau sinon."})
def flows(_c: Context, form: str = "") -> None:
    """Dire quels ports ouvrir, sur quelle machine, à qui.

    Exemple : invoke flows --form csv > flux.csv
    """
    from citadelle.machines import firewall_rules
    from citadelle.model.network.firewall import open_ports_with_vip

    with handle_errors():
        cluster = current_cluster()
        found = open_ports_with_vip(cluster.topology)
        # A server of the site has other clients, which these rules would shut out.
        own = [one for one in found if one.machine in cluster.topology.machines]
        if not form:
            console.print(firewall_rules.as_table(found))
        elif form == "csv":
            sys.stdout.write(firewall_rules.as_csv(found))
        elif form == "nftables":
            sys.stdout.write(firewall_rules.nftables(own, cluster.name))
        elif form == "firewalld":
            sys.stdout.write(firewall_rules.firewalld(own))
        else:
            raise CitadelleError(f"« {form} » : attendu csv, nftables, firewalld.")


@task(
    name="drain",
    help={
        "machine": "Machine de machines.yml.",
        "plan": "Dire ce qui se passerait, sans rien changer.",
        "hours": "Heures de silence pour ses alertes.",
        **DRAIN_HELP,
        **WAIT_HELP,
        **YES,
        **UNLOGGED_HELP,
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
    yes: bool = False,
    discard_unlogged: bool = False,
) -> None:
    """Vider une machine pour sa maintenance ; les autres continuent de servir.

    Code 0 : ses nœuds sont arrêtés, le cluster sert sans elle. Exemple : invoke machines.drain srv1
    """
    from citadelle.apply.nodes.node_restart import OperationContext
    from citadelle.apply.plan import planner
    from citadelle.apply.procedures import maintenance, other_clusters
    from citadelle.observe.operations import maintenance_state

    with handle_errors(AGAIN):
        if hours < 0:
            raise CitadelleError("--hours : un nombre d'heures, 0 ou plus.")
        work = OperationContext(
            current_cluster(),
            Steps(),
            drain,
            drain_timeout(wait, terminate_after),
            discard_unlogged,
        )
        if plan:
            planner.show(actions := maintenance.plan(work.cluster, machine))
            console.print("Rien n'a été changé." if actions else "Rien à faire.")
            return
        with cluster_lock("machines.drain"):
            require_unchanged(work.cluster)
            confirm_on_terminal(
                f"Les nœuds de {machine} s'arrêteront, et couperont leurs sessions.", yes=yes
            )
            known = maintenance_state.read(work.cluster)
            state = known if known and known.machine == machine else maintenance.new_record(machine)
            maintenance.drain(work, state, hours)
        warn(*work.notes)
        server = maintenance.require_drainable(work.cluster, machine)
        needed = other_clusters.refusals(work.cluster, server)
        warn(*(needed or other_clusters.warnings(work.cluster, server)))
        verdict = "est vidée, mais un autre cluster en dépend" if needed else "peut s'arrêter"
        console.print(f"{machine} {verdict}. Ensuite : « invoke machines.resume ».")


@task(name="resume", help={"machine": "La machine ; nécessaire si etcd a perdu son quorum."})
def machines_resume(_c: Context, machine: str = "") -> None:
    """Remettre en service la machine en maintenance.

    Code 0 : le cluster est sain, la machine suivante peut être vidée.
    """
    from citadelle.apply.nodes.node_restart import OperationContext
    from citadelle.apply.procedures import maintenance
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
        warn(*work.notes, *(f"{name} n'a pas été redémarrée." for name in state.following))
        console.print(f"{state.machine} est en service.")


@task(
    name="reboot",
    help={
        "machine": "Une seule machine ; toutes sinon.",
        "yes": "Ne pas demander de confirmation.",
        "minutes": "Attente du retour de chaque machine.",
        **DRAIN_HELP,
        **WAIT_HELP,
        **UNLOGGED_HELP,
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
    discard_unlogged: bool = False,
) -> None:
    """Redémarrer les machines une à une ; les autres continuent de servir.

    Chacune est vidée, redémarrée par sudo, puis remise en service. Relancez pour reprendre.
    """
    from citadelle.apply.nodes.node_restart import OperationContext
    from citadelle.apply.procedures import maintenance, other_clusters
    from citadelle.clients import ssh

    with handle_errors(AGAIN):
        if minutes < 1:
            raise CitadelleError("--minutes : au moins 1.")
        work = OperationContext(
            current_cluster(),
            Steps(),
            drain,
            drain_timeout(wait, terminate_after),
            discard_unlogged,
        )
        maintenance.await_last_reboot(work, minutes)
        machines = maintenance.machines_to_reboot(work.cluster, machine)
        maintenance.check_unlogged(work, machines)
        names = ", ".join(one.name for one in machines)
        for one in machines:
            warn(*other_clusters.warnings(work.cluster, one))
        if not yes:
            confirm(f"Redémarrer {names} ? Tapez « oui » : ", "oui", "Rien n'a été touché.")
        roots = ssh.obtain_sudo(machines, ask_secret)
        maintenance.Reboot(
            work, roots, lambda: cluster_lock("machines.reboot"), minutes, SILENCE_HOURS
        ).run()
        warn(*work.notes)
        console.print(f"Redémarrées, et en service : {names}.")
