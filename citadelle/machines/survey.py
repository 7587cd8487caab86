"""Collect a machine's facts, and report problems with its engine, clock, capacity and hardening."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from citadelle.base import shell
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import decimal
from citadelle.clients import engine, ssh
from citadelle.clients.ssh import tunnel
from citadelle.model.topology.inventory import Machine

# With more skew, two machines' logs cannot be ordered, and a new certificate may be rejected.
CLOCK_SECONDS = 0.5
# The idle cluster uses about 1 GiB (see `invoke bench`), and needs half as much again to work.
MEMORY_BYTES = 1_500 * 2**20
# This covers the images, the wheels, and three copies of an empty database with their WAL.
DISK_BYTES = 4 * 2**30
FACTS_SCRIPT = shell.load(
    __file__,
    "survey_facts.sh",
    podman_unit=tunnel.PODMAN_UNIT,
    podman_socket=tunnel.PODMAN,
    docker_socket=tunnel.DOCKER,
)
NETWORK_SCRIPT = shell.load(__file__, "survey_network.sh")

Facts = Mapping[str, Sequence[str]]

# Every cluster needs these kernel modules: the engine's, then those of the pods' packet filters.
# scripts/server/modules.conf adds those that only some settings need.
MODULES = (
    "overlay bridge veth nf_nat nft_chain_nat nft_connlimit nft_ct nft_limit nft_log nfnetlink_log "
    "nft_masq nft_nat nft_reject_inet"
)
# Docker writes its rules with iptables, and so does Podman on EL 9.
IPTABLES_MODULES = "nft_compat xt_addrtype xt_conntrack xt_MASQUERADE xt_nat xt_tcpudp"
# The filter of Podman's bridges needs this one.
PODMAN_MODULES = "nft_fib_inet"
# These are needed too where they exist, as on RHEL. Newer kernels have them inside nf_tables.
MERGED_MODULES = "nft_counter nf_tables_set"
# This prints 1 if SELinux is enforcing, 0 if it is permissive, and nothing if it is disabled.
SELINUX_SCRIPT = """
[ ! -e /sys/fs/selinux/enforce ] || echo "selinux=$(cat /sys/fs/selinux/enforce)"
"""
ENFORCING, PERMISSIVE, DISABLED = "enforcing", "permissive", "désactivé"
# These settings make each engine label its containers. Docker CE is installed without its own.
SELINUX_SETTINGS = {
    engine.system.DOCKER: '« "selinux-enabled": true » dans /etc/docker/daemon.json',
    engine.system.PODMAN: "« label = true » dans /etc/containers/containers.conf",
}
HARDENING_SCRIPT = shell.load(
    __file__,
    "survey_hardening.sh",
    modules=MODULES,
    iptables_modules=IPTABLES_MODULES,
    podman_modules=PODMAN_MODULES,
    merged_modules=MERGED_MODULES,
)


@dataclass(frozen=True)
class Survey:
    """The facts of a machine. ``ahead`` is a lower bound of its clock's offset, in seconds."""

    machine: Machine
    facts: dict[str, list[str]]
    ahead: float
    engine: engine.system.Info | None

    def number(self, fact: str) -> int:
        """Return a numeric fact, or 0 if the machine did not report it."""
        return int(next(iter(self.facts.get(fact, [])), 0))

    @property
    def ports(self) -> set[int]:
        """The TCP ports that something listens on."""
        return {int(port, 16) for port in self.facts.get("port", [])}

    @property
    def selinux_confines(self) -> bool:
        """Whether SELinux confines the containers that the engine creates."""
        return _selinux_mode(self.facts) == ENFORCING and bool(self.engine and self.engine.selinux)


def facts_of(machine: Machine) -> dict[str, list[str]]:
    """Run the fact-gathering scripts on a machine and return their values by name."""
    return _facts(machine, FACTS_SCRIPT + NETWORK_SCRIPT + SELINUX_SCRIPT + HARDENING_SCRIPT)


def network_facts(machine: Machine) -> Facts:
    """Return only a machine's routes and the hosts that it must reach, which is faster."""
    return _facts(machine, NETWORK_SCRIPT)


def selinux_mode(machine: Machine) -> str:
    """Return only a machine's SELinux mode: ENFORCING, PERMISSIVE or DISABLED."""
    return _selinux_mode(_facts(machine, SELINUX_SCRIPT))


def _selinux_mode(facts: Facts) -> str:
    if "selinux" not in facts:
        return DISABLED
    return PERMISSIVE if "0" in facts["selinux"] else ENFORCING


def _facts(machine: Machine, script: str) -> dict[str, list[str]]:
    facts: dict[str, list[str]] = {}
    for line in ssh.run(machine, script).splitlines():
        name, _, value = line.partition("=")
        facts.setdefault(name, []).append(value)
    return facts


def inspect(machine: Machine) -> Survey:
    """Collect a machine's facts, clock offset and engine features, or raise UnreachableError."""
    facts = facts_of(machine)
    found = Survey(machine, facts, _ahead(machine), _engine(machine))
    if "closed" in facts:
        # Reconnect next time, because a session keeps the groups that it had at login.
        tunnel.close(machine)
    return found


def _ahead(machine: Machine) -> float:
    """Return how far a machine's clock is ahead of ours (negative: behind), excluding latency."""
    before = time.time()
    # Take the last word, because the account's login shell may print something first.
    theirs = float(ssh.run(machine, "date +%s.%N").split()[-1])
    return max(theirs - time.time(), 0) + min(theirs - before, 0)


def _engine(machine: Machine) -> engine.system.Info | None:
    """Return the engine's features, or None if it does not answer."""
    try:
        return engine.system.info(machine)
    except CitadelleError:
        return None


def blocking(survey: Survey) -> Iterator[str]:
    """Yield, in French, why no pod may be deployed on a machine."""
    if survey.engine:
        yield from engine.system.refusals(survey.engine, survey.machine)
    yield from hardening_blockers(survey.facts, remaps=bool(survey.engine and survey.engine.remaps))


def problems(survey: Survey) -> Iterator[str]:
    """Yield, in French, a machine's problems and their fixes, whatever is deployed on it."""
    yield from _clock(survey.ahead)
    yield from _engine_problems(survey) if survey.engine else [_why_no_engine(survey.facts)]
    yield from blocking(survey)
    address = survey.machine.address
    if address and address not in survey.facts.get("address", []):
        yield f"{address} n'est pas une de ses adresses : corrigez « address » dans machines.yml"


def selinux_warnings(survey: Survey) -> Iterator[str]:
    """Yield, in French, why SELinux does not confine the containers of a machine that has it."""
    mode = _selinux_mode(survey.facts)
    if mode == PERMISSIVE:
        yield "SELinux est en mode permissive : il ne confine pas les conteneurs"
    elif mode == ENFORCING and survey.engine and not survey.engine.selinux:
        yield (
            "SELinux est en mode enforcing, mais ne confine pas les conteneurs : il manque "
            f"{SELINUX_SETTINGS[survey.engine.product]} (docs/serveurs.md)"
        )


def _clock(ahead: float) -> Iterator[str]:
    if abs(ahead) > CLOCK_SECONDS:
        side = "d'avance" if ahead > 0 else "de retard"
        yield (
            f"horloge : {decimal(abs(ahead))} s {side} sur celle-ci : les mêmes serveurs de temps "
            "pour les deux (chrony, systemd-timesyncd)"
        )


def _engine_problems(survey: Survey) -> Iterator[str]:
    if survey.engine and not survey.engine.limits:
        yield "la mémoire des conteneurs n'est pas bornée : cgroup_enable=memory au noyau"
    yield from network_problems(survey.facts)
    yield from latent_problems(survey.facts)


def _why_no_engine(facts: dict[str, list[str]]) -> str:
    """Explain, in French, why an engine does not answer."""
    name = facts.get("engine", ["Docker"])[0]
    if account := facts.get("closed"):
        return (
            f"« {account[0]} » n'a pas accès à {name} : « sudo usermod -aG docker {account[0]} » "
            "(autant que root), puis relancez"
        )
    if "answers" in facts:
        return f"{name} répond là-bas, pas par SSH : « invoke machines.prepare » installe Python 3"
    if "engine" in facts:
        return f"{name} ne répond pas : « invoke machines.prepare » le démarre"
    return "pas de Docker : « invoke machines.prepare » l'installe"


def capacity_problems(survey: Survey, wanted: Iterable[int]) -> Iterator[str]:
    """Yield, in French, what a first start lacks: memory, disk space or free ports."""
    for fact, needed, what in (
        ("memory", MEMORY_BYTES, "mémoire"),
        ("disk", DISK_BYTES, f"disque de {survey.facts.get('storage', ['/var/lib/docker'])[0]}"),
    ):
        if (free := survey.number(fact) * 1024) < needed:
            yield f"{what} : {free >> 20} Mio libres, {needed >> 20} nécessaires"
    for port in sorted(survey.ports.intersection(wanted)):
        yield f"port {port} déjà pris : libérez-le (« ss -ltnp »), ou changez-le dans .env"


def hardening_blockers(facts: Facts, *, remaps: bool = False) -> Iterator[str]:
    """Yield, in French, the hardening settings that would keep any pod from working."""
    if remaps:
        yield (
            "Docker décale les comptes, ce qui ferme aux nœuds les disques et le réseau de la "
            "machine : ôtez « userns-remap » de /etc/docker/daemon.json, puis redémarrez Docker"
        )
    if absent := facts.get("absent"):
        yield (
            f"modules absents du noyau ({', '.join(absent)}) : sur RHEL, "
            "« invoke machines.prepare » installe le kernel-modules-extra de ce noyau ; sur "
            "Ubuntu, installez linux-modules-extra"
        )
    for line in facts.get("banned", ()):
        yield f"{_quoted(line)} interdit un module nécessaire : ôtez cette ligne"
    if "1" in facts.get("modules_disabled", ()) and facts.get("unloaded"):
        yield (
            f"kernel.modules_disabled = 1, et il manque {', '.join(facts['unloaded'])} : "
            "« invoke machines.prepare » écrit /etc/modules-load.d/citadelle.conf ; redémarrez "
            "ensuite"
        )


def network_problems(facts: Facts) -> Iterator[str]:
    """Yield, in French, why a running engine's pods are now cut off from the other machines."""
    if "0" in facts.get("forwards", ()):
        yield "net.ipv4.ip_forward = 0 : « sudo sysctl net.ipv4.ip_forward=1 »"
    if "rules" in facts and facts.get("engine", [""])[0] == "Podman":
        yield "les règles de pare-feu de Podman manquent : « journalctl -u citadelle-reseau »"
    elif "rules" in facts:
        yield (
            "les règles de pare-feu de Docker manquent : « sudo systemctl restart docker » (et "
            'pas de « "iptables": false » dans /etc/docker/daemon.json)'
        )


def latent_problems(facts: Facts) -> Iterator[str]:
    """Yield, in French, what works now but would break after a reboot or a hardening job."""
    if forwarding_lines := facts.get("sysctl"):
        line = forwarding_lines[-1]  # the last one wins
        if line.rpartition("=")[2].strip() == "0":
            yield (
                f"{_quoted(line)} coupe les pods à chaque « sysctl --system » : remplacez cette "
                "ligne par « net.ipv4.ip_forward = 1 »"
            )
    if "boot_modules" in facts:
        yield (
            "SELinux interdit aux pods de faire charger leurs modules, et ils ne sont pas tous "
            "chargés au démarrage : « invoke machines.prepare »"
        )
    if units := facts.get("unit"):
        yield f"arrêté, ou absent du démarrage : {', '.join(units)} (« invoke machines.prepare »)"


def _quoted(found: str) -> str:
    file, number, text = found.split(":", 2)
    return f"{file}, ligne {number} (« {text.strip()} »)"
