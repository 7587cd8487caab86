"""Reboot every machine in turn, or drain one machine for maintenance and resume it.

A record in etcd says how far the operation went, so an interrupted command can be run again.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, replace

from citadelle.apply.maintenance import maintenance
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import wait_until
from citadelle.clients import engine, ssh
from citadelle.clients.patroni import Patroni
from citadelle.clients.sudo import Sudo
from citadelle.machines import hardening, survey
from citadelle.model.cluster import Cluster
from citadelle.model.topology.machine import Machine
from citadelle.observe.operations import maintenance_state
from citadelle.observe.operations.maintenance_state import Maintenance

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
    machines = [maintenance.require_drainable(cluster, name) for name in names]
    for machine in machines:
        if not machine.ssh or _boot_id(machine) == _boot_id(Machine("ici")):
            raise CitadelleError(
                f"{machine.name} est ce poste : « invoke machines.drain {machine.name} », reboot, "
                "« invoke machines.resume » ; pour les autres, --machine."
            )
        facts = survey.facts_of(machine)
        if problems := " ; ".join(
            (*hardening.latent_problems(facts), *hardening.hardening_blockers(facts))
        ):
            raise CitadelleError(f"{machine.name} : {problems}. Rien n'a été touché.")
    return machines


def await_last_reboot(operation: OperationContext, minutes: int) -> None:
    """Wait for the machine that an interrupted run may have left rebooting."""
    if (state := maintenance_state.read(operation.cluster)) and state.boot:
        _await_reboot(
            operation, maintenance.require_drainable(operation.cluster, state.machine), "", minutes
        )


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
                with self.alone():
                    maintenance.drain(self.operation, state, self.hours)
                with suppress(ssh.UnreachableError):  # it may hang up before it answers
                    self.roots[machine].run("systemctl reboot")
            _await_reboot(self.operation, machine, state.boot, self.minutes)
            with self.alone():
                maintenance.resume(self.operation, state)
                maintenance_state.write(cluster, state := _next_record(machines))


def _next_record(machines: Sequence[Machine]) -> Maintenance | None:
    if not machines:
        return None
    first, *following = (machine.name for machine in machines)
    return replace(
        maintenance.new_record(first),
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
