"""Controls on the containers: their confinement, networks, volumes, images and virtual address.

The rules are in the modules `confinement` and `isolation` of audit/inspection, and the expected
values in `privileges`. This module applies them to the running cluster.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator

from citadelle.audit.control import Control, Finding
from citadelle.audit.inspection import confinement, isolation
from citadelle.audit.inspection.confinement import KernelRule, Rule
from citadelle.audit.inspection.privileges import expected_containers
from citadelle.audit.reads import conclude, inside, inside_command, inside_or_empty, on_each
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.deploy import disk_checks
from citadelle.deploy.images import freshness
from citadelle.machines import survey
from citadelle.machines.vip import address_command, problem
from citadelle.model.cluster import Cluster
from citadelle.model.network import vip
from citadelle.model.topology import Topology
from citadelle.model.topology.disk_layout import devices, paths
from citadelle.shared.data_paths import PGDATA, WAL_DISK

# Section numbers are those that docker-bench-security prints for this version.
CIS = "CIS Docker v1.3.1, "
# PCI DSS 4.0 (6.3.3) allows one month to install critical patches.
LATE_DAYS = 31
# container-selinux confines this type. An engine that sets no label runs containers as spc_t.
CONFINED_TYPE = "container_t"
READ_LABEL = ("cat", "/proc/self/attr/current")

# nft(8) adds these counters to the rules that it lists.
COUNTER = re.compile(r"counter packets \d+ bytes \d+ ")


def _inventory(cluster: Cluster) -> Finding:
    """Check that the topology's containers all exist and run, and that there is no other."""
    found = confinement.inspected(cluster)
    wanted = {row.name for row in expected_containers(cluster.topology)}

    def faults() -> Iterator[str]:
        yield from (f"{name} : absent" for name in sorted(wanted - found.keys()))
        for name, item in sorted(found.items()):
            if name not in wanted and not confinement.is_operator_container(item):
                yield f"{name} : inconnu de la topologie"
            elif (state := item.container.status) != "running":
                yield f"{name} : {state}"

    good = f"{len(wanted)} conteneurs, tous attendus et en marche"
    return conclude(faults(), good, f"docker ps --all --filter {_label(cluster)}")


def _label(cluster: Cluster) -> str:
    return f"label=fr.citadelle.cluster={cluster.name}"


def _all(cluster: Cluster) -> str:
    """Return a shell substitution that lists every container, for the auditor's command."""
    return f"$(docker ps --all --quiet --filter {_label(cluster)})"


Check = Callable[[Cluster], Finding]


def _by_rules(
    good: str, show: str, *rules: Rule, kernels: tuple[KernelRule, ...] = (), vip_note: str = ""
) -> Check:
    """Return a check that applies engine rules, then kernel rules, to every container.

    ``show`` is the field of `docker inspect` that an auditor should read. ``vip_note`` describes
    the exception that applies to the containers of the virtual address.
    """

    def check(cluster: Cluster) -> Finding:
        rows = expected_containers(cluster.topology)
        command = f"docker inspect --format '{{{{.Name}}}} {{{{json {show}}}}}' {_all(cluster)}"
        if kernels:
            command += "\n" + inside_command(
                cluster, rows[0].name, "sh", "-c", confinement.READ_PROC
            )
        count = f"{len(rows)} conteneurs : {good}"
        if vip_note and (names := [row.name for row in rows if row.rights.host_network]):
            count += f" ; sauf {', '.join(names)} : {vip_note} (CT-30)"
        return conclude(_faults(cluster, rules, kernels), count, command)

    return check


def _faults(
    cluster: Cluster, rules: tuple[Rule, ...], kernels: tuple[KernelRule, ...]
) -> Iterator[str]:
    for row in expected_containers(cluster.topology):
        described = confinement.described(cluster, row.name)
        found = [fault for rule in rules for fault in rule(row, described)]
        if kernels:
            read = confinement.proc_states(cluster)[row.name]
            found += [fault for rule in kernels for fault in rule(row, read)]
        yield from (f"{row.name} : {fault}" for fault in found)


def _volumes(cluster: Cluster) -> Finding:
    """Check the volumes' drivers and options: a local volume can hide a bind mount."""
    names = sorted(
        {name for row in expected_containers(cluster.topology) for name, _, _ in row.mounts}
    )
    found = [*map(engine.volumes.get, names)]
    described = {
        f"{cluster.name}_{volume}": engine.volumes.bind(directory)
        for volume, directory in devices(cluster.topology).items()
    }
    faults = [
        f"{v.name} : pilote {v.driver}, options {sorted(v.options)}"
        for v in found
        if v.driver != "local" or (v.options and v.options != described.get(v.name))
    ]
    good = f"{len(found)} volumes gérés par le moteur, sans option"
    good += " hors les disques de machines.yml" if described else ""
    return conclude(faults, good, f"docker volume inspect {' '.join(names)}")


def _disks(cluster: Cluster) -> Finding:
    """Check that the dedicated disks are mounted and hold what machines.yml assigns to them."""
    topology, wanted = cluster.topology, paths(cluster.topology)
    faults = [f"{m.volume} : {m.shown(m.source)}" for m in disk_checks.pending(cluster)]
    faults += disk_checks.absent(cluster).values()
    for node in (node for node in cluster.pg if f"wal-{node}" in wanted and not faults):
        place = engine.execute(topology.container(node), "realpath", f"{PGDATA}/pg_wal")
        faults += [] if place.startswith(f"{WAL_DISK}/") else [f"wal-{node} : avec les données"]
    good = f"{len(wanted)} volumes sur leur disque" if wanted else "aucun disque dédié n'est décrit"
    return conclude(faults, good, "invoke disks")


def _selinux(cluster: Cluster) -> Finding:
    """Check that SELinux confines every container, on the machines where it is enabled.

    The label is read in each container, because one that predates the engine's setting has none.
    """
    topology = cluster.topology
    names = [row.name for row in expected_containers(topology)]
    faults, good = [], []
    for machine in topology.machines:
        own = [name for name in names if topology.container(name).machine == machine]
        mode = survey.selinux_mode(machine)
        if mode == survey.DISABLED:
            good.append(f"{machine.name} : sans objet, SELinux n'y est pas activé")
        elif mode == survey.PERMISSIVE:
            faults.append(f"{machine.name} : SELinux est en mode permissive, et ne confine rien")
        elif unconfined := [
            name for name in own if f":{CONFINED_TYPE}:" not in inside(cluster, name, *READ_LABEL)
        ]:
            faults.append(
                f"{machine.name} : SELinux est en mode enforcing, mais ne confine pas "
                f"{', '.join(unconfined) if len(unconfined) < len(own) else 'les conteneurs'} "
                "(docs/serveurs.md)"
            )
        else:
            good.append(f"{machine.name} : SELinux confine chaque conteneur ({CONFINED_TYPE})")
    command = f"getenforce\n{inside_command(cluster, names[0], *READ_LABEL)}"
    return conclude(faults, "\n".join(good), command)


def _images(cluster: Cluster) -> Finding:
    """Check that no image defines an unexpected variable or label."""
    found = confinement.running_images(cluster)
    names = sorted({one.name for one in found})

    def faults() -> Iterator[str]:
        for one in found:
            yield from (f"{one} : {fault}" for fault in confinement.unexpected_metadata(one.image))

    good = f"{len(names)} images : ni variable ni étiquette inattendue"
    return conclude(faults(), good, f"docker image inspect {' '.join(names)}")


def _bases(cluster: Cluster) -> Finding:
    """Check that the images' labels all name the same base image, pinned by digest."""
    running = confinement.running_images(cluster)
    names = sorted({one.name for one in running})
    found = {one.image.labels.get("base", "base inconnue") for one in running}
    faults = sorted(base for base in found if len(found) > 1 or "@sha256:" not in base)
    command = f"docker image inspect --format '{{{{json .Config.Labels}}}}' {' '.join(names)}"
    return conclude(faults, f"{len(names)} images faites de {', '.join(found)}", command)


def _security_updates(cluster: Cluster) -> Finding:
    """Check that the images in use include Debian's recent security updates."""
    found = {one.container.image_id for one in confinement.inspected(cluster).values()}
    day = freshness.dates(cluster.home, found, cluster.settings)[0]
    if day is None:
        raise CitadelleError("date des paquets inconnue : une image en marche a disparu")
    late = (freshness.today() - day).days
    dates = " ; ".join(map(str, freshness.indexes_of(cluster.home, found)))
    seen = f"index des paquets : {dates or 'dates inconnues'}"
    faults = [f"corrections de Debian jusqu'au {day} seulement, il y a {late} jours", seen]
    good = f"corrections de Debian reçues jusqu'au {day} (au plus {LATE_DAYS} jours)\n{seen}"
    return conclude(faults if late > LATE_DAYS else [], good, "invoke update --check")


CONTROLS = (
    Control("CT-01", "Les conteneurs sont ceux de la topologie, et eux seuls", (), _inventory),
    Control(
        "CT-02",
        "Chaque processus a le compte de son rôle",
        (f"{CIS}4.1",),
        _by_rules(
            "comptes de la table",
            ".Config.User",
            confinement.account,
            kernels=(confinement.process_accounts,),
        ),
    ),
    Control(
        "CT-03",
        "Capacités : exactement celles de la table, dans le noyau aussi",
        (f"{CIS}5.3",),
        _by_rules(
            "CapAdd, CapPrm, CapEff, CapBnd conformes ; CapInh et CapAmb vides, hors résolveur",
            ".HostConfig.CapAdd",
            confinement.added_capabilities,
            kernels=(confinement.process_capabilities,),
            vip_note="NET_ADMIN et NET_RAW transmises à keepalived",
        ),
    ),
    Control(
        "CT-04",
        "Aucun privilège, et aucun moyen d'en gagner",
        (f"{CIS}5.4", f"{CIS}5.25"),
        _by_rules(
            "ni privilégié ni sans no-new-privileges",
            ".HostConfig.SecurityOpt",
            confinement.privilege,
            kernels=(confinement.no_new_privileges,),
        ),
    ),
    Control(
        "CT-05",
        "Appels système filtrés (seccomp), /proc masqué",
        (f"{CIS}5.21",),
        _by_rules(
            "filtre en place (Seccomp: 2), aucune protection retirée",
            ".HostConfig.SecurityOpt",
            confinement.protections,
            kernels=(confinement.seccomp,),
        ),
    ),
    Control(
        "CT-06",
        "Racine en lecture seule",
        (f"{CIS}5.12",),
        _by_rules(
            "seuls les données et les tmpfs listés s'écrivent",
            ".HostConfig.ReadonlyRootfs",
            confinement.root_file_system,
            kernels=(confinement.writable_mounts,),
        ),
    ),
    Control(
        "CT-07",
        "Mémoire et processus bornés",
        (f"{CIS}5.10", f"{CIS}5.28"),
        _by_rules(
            "bornes posées, aucun fichier core",
            ".HostConfig.PidsLimit",
            confinement.limits,
            kernels=(confinement.core_files,),
        ),
    ),
    Control(
        "CT-08",
        "Aucune socket du moteur montée",
        (f"{CIS}5.31",),
        _by_rules("aucune", ".Mounts", confinement.engine_socket),
    ),
    Control(
        "CT-09",
        "Aucun espace de noms de la machine",
        (f"{CIS}5.9", f"{CIS}5.15", f"{CIS}5.16", f"{CIS}5.20", f"{CIS}5.29", f"{CIS}5.30"),
        _by_rules(
            "réseau, processus, IPC, nom et comptes à part ; un pod partage son seul réseau",
            ".HostConfig.NetworkMode",
            confinement.namespaces,
            vip_note="réseau de la machine",
        ),
    ),
    Control(
        "CT-10",
        "Aucun périphérique de la machine",
        (f"{CIS}5.17",),
        _by_rules("aucun", ".HostConfig.Devices", confinement.devices),
    ),
    Control(
        "CT-11",
        "Chaque conteneur ne monte que ses volumes, sa configuration en lecture seule",
        (f"{CIS}5.5",),
        _by_rules("volumes du conteneur seulement", ".Mounts", confinement.mounts),
    ),
    Control("CT-12", "Aucun volume ne cache un répertoire de la machine", (), _volumes),
    Control(
        "CT-13",
        "Chaque conteneur est sur ses seuls réseaux",
        (),
        _by_rules("réseaux de la topologie", ".NetworkSettings.Networks", confinement.networks),
    ),
    Control(
        "CT-14",
        "Réseaux internes, sans traduction d'adresse ni inconnu",
        (),
        isolation.check_networks,
    ),
    Control("CT-15", "Aucune connexion n'aboutit hors du cluster", (), isolation.check_egress),
    Control(
        "CT-16",
        "Ports publiés : ceux de .env, sur BIND_ADDRESS seulement",
        (f"{CIS}5.8", f"{CIS}5.13"),
        _by_rules("ports et adresses de .env", ".HostConfig.PortBindings", confinement.ports),
    ),
    Control(
        "CT-17",
        "Redémarrage après un arrêt, santé contrôlée",
        (f"{CIS}5.26",),
        _by_rules(
            "unless-stopped ; contrôle de santé, sauf là où rien ne sert",
            ".Config.Healthcheck",
            confinement.restart_and_health,
        ),
    ),
    Control(
        "CT-18",
        "Journaux bornés",
        (),
        _by_rules("taille bornée", ".HostConfig.LogConfig", confinement.logging),
    ),
    Control(
        "CT-19",
        "Images du jour, sans variable ni étiquette inattendue",
        (f"{CIS}4.10",),
        _by_rules("images et variables attendues", ".Config.Image", confinement.image),
    ),
    Control("CT-20", "Description des images : rien d'inattendu", (f"{CIS}4.10",), _images),
    Control("CT-21", "Images faites d'une même base, connue par son empreinte", (), _bases),
    Control("CT-22", "Corrections de Debian reçues", (f"{CIS}4.4",), _security_updates),
    Control("CT-23", "Les disques dédiés sont montés, et portent leurs données", (), _disks),
    Control("CT-24", "SELinux, là où il est activé, confine les conteneurs", (), _selinux),
)


def vip_table_faults(topology: Topology, node: str, listed: str) -> Iterator[str]:
    """Yield each extra or missing rule in the nftables table of the virtual address."""
    start = f"ip daddr {topology.vip}"
    dnat = [
        f"{start} tcp dport {port} fib daddr type local dnat to {target}"
        for port, target in vip.forwards(topology, node).items()
    ]
    # Each rule appears twice: for remote clients, and for those of the host itself.
    wanted = [*dnat, *dnat]
    wanted += [
        f"{start} ct state established,related accept",
        f"{start} ip protocol != icmp reject",
    ]
    for line in map(str.strip, COUNTER.sub("", listed).splitlines()):
        if line in wanted:
            wanted.remove(line)
        elif line and not line.startswith(("table ", "chain ", "type ", "}")):
            yield f"règle en trop : {line}"
    yield from (f"règle absente : {line}" for line in wanted)


def _virtual_address(cluster: Cluster) -> Finding:
    topology = cluster.topology
    if not topology.vip:
        return conclude([], "VIRTUAL_ADDRESS vide : ni keepalived ni VRRP", "invoke status")
    argv = ("nft", "list", "table", "ip", vip.table(topology))
    names = [vip.container(node) for node in topology.vip_nodes]

    def faults(node: str) -> Iterator[str]:
        return vip_table_faults(topology, node, inside(cluster, vip.container(node), *argv))

    machines = [
        topology.machine(node).name
        for node in topology.vip_nodes
        if inside_or_empty(cluster, vip.container(node), *address_command(topology)).strip()
    ]
    found = [*filter(None, [problem(topology, machines)]), *on_each(topology.vip_nodes, faults)]
    good = (
        f"{topology.vip} sur {', '.join(machines)}, ports "
        f"{', '.join(map(str, vip.ports(topology)))} seuls ; {', '.join(names)} : réseau de la "
        "machine, NET_ADMIN et NET_RAW, sans root ; VRRP sans authentification (docs/limites.md)"
    )
    return conclude(found, good, inside_command(cluster, names[0], *argv))


VIP_CONTROLS = (
    Control(
        "CT-30",
        "Adresse virtuelle : un seul porteur, les seuls ports des bases",
        (),
        _virtual_address,
    ),
)
