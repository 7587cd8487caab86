"""Reboot every machine in turn, or drain one machine for maintenance and resume it.

A record in etcd says how far the operation went, so an interrupted command can be run again.
"""

from __future__ import annotations

import getpass
import socket
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from citadelle.apply import dispatch
from citadelle.apply.components import etcd_member, readiness
from citadelle.apply.degraded import missed_restore
from citadelle.apply.nodes import node_maintenance
from citadelle.apply.nodes.node_restart import BACK_SECONDS, OperationContext
from citadelle.apply.plan import maintenance_plan, planner, rollout
from citadelle.apply.plan.actions import Action, Kind
from citadelle.apply.procedures import other_clusters
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, ssh
from citadelle.clients.patroni import Patroni
from citadelle.clients.ssh import Sudo
from citadelle.machines import survey
from citadelle.model.cluster import Cluster
from citadelle.model.finding import Code, joined
from citadelle.model.topology.inventory import Machine
from citadelle.observe import alerts, operations, probe, routes, status
from citadelle.observe.operations import maintenance_state
from citadelle.observe.operations.maintenance_state import Maintenance
from citadelle.observe.snapshot import Status

ANSWER_SECONDS, POLL_SECONDS = 20, 2


def machines_to_reboot(cluster: Cluster, only: str = "") -> list[Machine]:
    """Return the machines to reboot, the primary's last; CitadelleError if one must not be."""
    topology, state = cluster.topology, maintenance_state.read(cluster)
    if state and only != state.machine and (only or not state.boot):
        raise CitadelleError(f"Une machine à la fois. {state}.")
    if only or state:
        names = [state.machine, *state.following] if state and not only else [only]
    else:
        last = topology.machine(Patroni(cluster).require_leader())
        names = [one.name for one in sorted(topology.machines, key=lambda one: one == last)]
    machines = [require_drainable(cluster, name) for name in names]
    for machine in machines:
        if not machine.ssh or _boot_id(machine) == _boot_id(Machine("ici")):
            raise CitadelleError(
                f"{machine.name} est ce poste : « invoke machines.drain {machine.name} », reboot, "
                "« invoke machines.resume » ; pour les autres, --machine."
            )
        facts = survey.facts_of(machine)
        if problems := " ; ".join(
            (*survey.latent_problems(facts), *survey.hardening_blockers(facts))
        ):
            raise CitadelleError(f"{machine.name} : {problems}. Rien n'a été touché.")
    # An interrupted run must first put its machine back in service; `Reboot` checks the others.
    if not (state and state.boot):
        advice = "relancez" if only else "redémarrez une machine à la fois, avec --machine"
        _refuse_for_others(cluster, machines, f"Rien n'a été touché. Ensuite, {advice}.")
    return machines


def _refuse_for_others(cluster: Cluster, machines: Sequence[Machine], advice: str) -> None:
    if reasons := [text for one in machines for text in other_clusters.refusals(cluster, one)]:
        raise CitadelleError("\n".join([*reasons, advice]))


def check_unlogged(operation: OperationContext, machines: Sequence[Machine]) -> None:
    """Refuse before the first reboot what the drain of the primary's machine would refuse."""
    cluster = operation.cluster
    state = maintenance_state.read(cluster)
    if state and state.boot:  # an interrupted run must first put its machine back in service
        return
    leader = Patroni(cluster).leader()
    if leader and cluster.topology.machine(leader) in machines:
        operation.check_unlogged()


def await_last_reboot(operation: OperationContext, minutes: int) -> None:
    """Wait for the machine that an interrupted run may have left rebooting."""
    state = maintenance_state.read(operation.cluster)
    if state and state.boot:
        _await_reboot(operation, require_drainable(operation.cluster, state.machine), "", minutes)


@dataclass(frozen=True)
class Reboot:
    """A rolling reboot. ``alone`` takes the lock for each phase, since its machine may reboot."""

    operation: OperationContext
    roots: Mapping[Machine, Sudo]
    alone: Callable[[], AbstractContextManager[None]]
    minutes: int
    hours: int

    def run(self) -> None:
        """Reboot the machines of ``roots``, and stop at the first that does not come back."""
        cluster, machines = self.operation.cluster, [*self.roots]
        state = maintenance_state.read(cluster)
        if not (state and state.boot):
            state = _next_record(machines)
        while state:
            machine = machines.pop(0)
            if _boot_id(machine) == state.boot:
                self._drain(machine, state)
                with ignoring(ssh.UnreachableError):  # it may hang up before it answers
                    self.roots[machine].run("systemctl reboot")
            _await_reboot(self.operation, machine, state.boot, self.minutes)
            with self.alone():
                resume(self.operation, state)
                state = _next_record(machines)
                maintenance_state.write(cluster, state)

    def _drain(self, machine: Machine, state: Maintenance) -> None:
        """Drain a machine, and raise CitadelleError if another cluster needs it before or after."""
        cluster = self.operation.cluster
        advice = (
            f"{machine.name} n'a pas été redémarrée. Ensuite, relancez ici la même commande, ou "
            "annulez par « invoke machines.resume »."
        )

        def recovering() -> str | None:
            return next(other_clusters.degraded(cluster, machine), None)

        if recovering():  # their nodes may still be starting on the previous machine
            with self.operation.steps.step("Retour des nœuds des autres clusters"):
                wait_until(recovering, machine.name, BACK_SECONDS, advice, poll=POLL_SECONDS)
        with self.alone():
            _refuse_for_others(cluster, [machine], advice)
            drain(self.operation, state, self.hours)
            _refuse_for_others(cluster, [machine], advice)


def _next_record(machines: Sequence[Machine]) -> Maintenance | None:
    if not machines:
        return None
    first, *following = (machine.name for machine in machines)
    return replace(
        new_record(first),
        boot=_boot_id(machines[0]),
        following=following,
        resuming=True,
    )


def _boot_id(machine: Machine) -> str:
    return ssh.run(machine, "cat /proc/sys/kernel/random/boot_id", seconds=ANSWER_SECONDS).split()[
        -1
    ]


def _await_reboot(operation: OperationContext, machine: Machine, before: str, minutes: int) -> None:
    def missing() -> str | None:
        try:
            if _boot_id(machine) == before:
                return "pas encore arrêtée"
            engine.system.info(machine, ANSWER_SECONDS)
        except CitadelleError as error:
            report("ne répond pas encore")
            return str(error)
        return None

    advice = "Voyez sa console ; les autres servent. « invoke machines.reboot » reprend ici."
    with operation.steps.step(f"{machine.name} redémarre") as report:
        wait_until(missing, machine.name, 60 * minutes, advice, poll=POLL_SECONDS)


def require_drainable(cluster: Cluster, name: str) -> Machine:
    """Return the machine of this name; CitadelleError unless the cluster can do without it."""
    topology = cluster.topology
    if not topology.several:
        raise CitadelleError(
            "Une seule machine : aucune autre ne servirait. Après « invoke machines.prepare », un "
            "simple « reboot » arrête puis relance le cluster."
        )
    known = {one.name: one for one in topology.machines}
    if name not in known:
        raise CitadelleError(f"Machine inconnue : {name} (connues : {', '.join(known)}).")
    if reasons := " ; ".join(maintenance_plan.refusals(topology, name)):
        raise CitadelleError(
            f"{name} : {reasons}. Ajoutez ce nœud sur une autre machine (machines.yml), ou "
            "redémarrez-la vous-même, avec une coupure. Rien n'a été touché."
        )
    return known[name]


def new_record(name: str) -> Maintenance:
    """Return the record of a maintenance that begins now."""
    who = f"{getpass.getuser()}@{socket.gethostname()}"
    return Maintenance(name, who, datetime.now(UTC).isoformat(timespec="seconds"))


def plan(cluster: Cluster, name: str) -> list[Action]:
    """Return the remaining actions of a drain; raise CitadelleError if it must not be done."""
    require_drainable(cluster, name)
    operations.check(cluster, operations.Step.DRAIN_MACHINE)
    state = maintenance_state.read(cluster)
    if state and state.machine != name:
        raise CitadelleError(f"Une machine à la fois. {state}.")
    seen = status.observe(cluster)
    pending = planner.make(cluster, health=seen)
    if name in seen.silent:
        raise CitadelleError(seen.silent[name])
    actions = [*maintenance_plan.drain(seen, name)]
    state = state if seen.drained else None
    # Without a synchronous standby, the plan's first action makes one.
    problems = maintenance_plan.problems_elsewhere(seen, name) if state else seen.problems()
    if problems := [one for one in problems if one.code is not Code.NO_STANDBY]:
        raise CitadelleError(
            f"Cluster pas sain, rien n'est touché : {joined(problems)} (« invoke status »)."
        )
    if any(action.target in (*cluster.pg, *cluster.haproxy) for action in actions):
        routes.require_open(cluster.topology)
    remote = maintenance_plan.substitute_standbys(cluster.topology, name)
    if not state and any(rollout.new_image(pending.desired, pending.observed, n) for n in remote):
        raise CitadelleError("Les PostgreSQL ont une image plus ancienne : « invoke up » d'abord.")
    return [*planner.with_unlogged(cluster, replace(pending, actions=actions)).actions]


def drain(operation: OperationContext, state: Maintenance, hours: int) -> None:
    """Move the service off a machine, stop its nodes, and silence their alerts for ``hours``."""
    cluster, name = operation.cluster, state.machine
    actions = plan(cluster, name)
    if any(action.kind is Kind.SWITCHOVER for action in actions):
        operation.check_unlogged()
    planner.show(actions)
    maintenance_state.write(cluster, replace(state, resuming=False))
    try:
        alerts.silence_machine(cluster, name, 60 * hours)
        for action in actions:
            dispatch.act(operation, [action])
        with operation.steps.step(f"Le cluster sert sans {name}"):
            wait_until(lambda: _undrained(cluster, name), "Maintenance", BACK_SECONDS)
    except CitadelleError as error:
        raise CitadelleError(
            f"{error}\nNe redémarrez pas {name} : relancez, ou annulez par "
            f"« invoke machines.resume ».\n{probe.what_clients_get(cluster)}"
        ) from None


def _undrained(cluster: Cluster, name: str) -> str | None:
    seen = status.health(cluster)
    running = [f"{a.target} tourne" for a in maintenance_plan.drain(seen, name) if a.containers]
    elsewhere = [str(problem) for problem in maintenance_plan.problems_elsewhere(seen, name)]
    return "; ".join([*running, *elsewhere]) or None


def _starts(cluster: Cluster, name: str) -> tuple[Status, list[Action]]:
    """Return the status and the actions that start a machine's nodes; raise if they must not."""
    operations.check(cluster, operations.Step.RESUME_MACHINE)
    seen = status.health(cluster)
    if name in seen.silent:
        raise CitadelleError(f"{seen.silent[name]}\nRelancez à son retour.")
    actions = [*maintenance_plan.resume(seen, name)]
    inspected = (seen.inspected[one] for action in actions for one in action.containers)
    if any(one.restart_policy == "no" for one in inspected):
        raise CitadelleError(f"Un PRA interdit de relancer {name} : « invoke dr.failback ».")
    for one in cluster.topology.machines:
        # systemctl exits 1 for any state but « running », and a server may have no systemd.
        if one.name == name and "stopping" in ssh.run(one, "systemctl is-system-running || true"):
            raise CitadelleError(f"{name} est en train de s'arrêter : relancez à son retour.")
    return seen, actions


def recorded(cluster: Cluster, name: str) -> Maintenance | None:
    """Return the maintenance record; if etcd has no quorum, start the machine's nodes and raise."""
    try:
        return maintenance_state.read(cluster)
    except CitadelleError as error:
        if not name:
            raise CitadelleError(
                f"{error}\nNommez la machine : « invoke machines.resume NOM »."
            ) from None
    raise _start_at_once(cluster, _starts(cluster, require_drainable(cluster, name).name)[1], name)


def _start_at_once(cluster: Cluster, actions: list[Action], name: str) -> CitadelleError:
    """Start all containers and return the error to raise; no wait, as another node has failed."""
    if names := [one for action in actions for one in action.containers]:
        engine.containers.start(*map(cluster.topology.container, names))
    return CitadelleError(
        f"Les nœuds de {name} sont démarrés, mais le cluster a une autre panne : voir « invoke "
        "status », puis relancez cette commande."
    )


def resume(operation: OperationContext, state: Maintenance) -> None:
    """Start a machine's nodes and wait for a healthy cluster; the caller then ends the record."""
    cluster, topology, name = operation.cluster, operation.cluster.topology, state.machine
    seen, actions = _starts(cluster, name)
    maintenance_state.write(cluster, replace(state, resuming=True))
    if "absent" in (seen.containers[node] for node in maintenance_state.nodes_of(topology, name)):
        raise CitadelleError(f"{name} a perdu ses conteneurs : « invoke up », puis relancez.")
    if not seen.leader:
        raise _start_at_once(cluster, actions, name)
    missed_restore.reset_returned(cluster, operation.steps)
    for action in actions:
        dispatch.act(operation, [action])
    node_maintenance.end_substitution(operation)
    with operation.steps.step(f"{name} de retour, cluster sain"):
        readiness.wait_healthy(cluster, BACK_SECONDS)
    leader = Patroni(cluster).require_leader()
    if topology.is_remote(leader):
        operation.notes.append(
            f"Le primaire, {leader}, est distant : « invoke switchover » le ramène."
        )
    etcd_member.place_leader(cluster, operation.steps)
    readiness.wait_vip(cluster, operation.steps)
    # Keep the silence for one more minute, until Prometheus sees that the alerts are over.
    alerts.silence_machine(cluster, name, 1)
