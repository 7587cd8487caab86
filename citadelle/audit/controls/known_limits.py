"""Controls on the cluster's known limitations (docs/limites.md).

Each may fail in a default installation, for the reason that citadelle/audit/limits.py gives.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from citadelle.audit.control import Control, Finding
from citadelle.audit.controls import secrets, trail
from citadelle.audit.controls.patroni import curl
from citadelle.audit.controls.pgbouncer import (
    WRONG_PASSWORD,
    login_command,
    refused,
    wrong_password,
)
from citadelle.audit.inspection import versions
from citadelle.audit.reads import (
    conclude,
    inside,
    inside_command,
    inside_or_empty,
    leader,
    on_each,
    parameters,
    parameters_command,
    patroni_get,
)
from citadelle.base import shell
from citadelle.base.errors import CitadelleError
from citadelle.model.cluster import Cluster
from citadelle.shared.data_paths import DATA, WAL_DISK
from citadelle.shared.log_paths import POSTGRESQL_LOG
from citadelle.shared.repository_layout import DRILL_PATH, REPOSITORY_PATH

CIS = "CIS PostgreSQL 17 v1.1.0, "
# This version fixes reads of keys next to a granted one, and floods of slow handshakes
# (GHSA-xg4h-6gfc-h4m8, GHSA-6vch-q96h-7gc3).
ETCD_FIXED = (3, 5, 33)

NODE_FOLDERS = {
    DATA: "données",
    WAL_DISK: "WAL",
    POSTGRESQL_LOG: "journal",
}
REPOSITORY_FOLDERS = {
    f"{REPOSITORY_PATH}/backup": "sauvegardes",
    f"{REPOSITORY_PATH}/archive": "WAL archivé",
    DRILL_PATH: "essais de restauration",
}
LIST_UNENCRYPTED = shell.load(__file__, "list_unencrypted.sh")


def _encryption_at_rest(cluster: Cluster) -> Finding:
    """Check in each server's sysfs that data, WAL, logs and backups are stored on dm-crypt."""
    topology = cluster.topology
    folders = dict.fromkeys(cluster.pg, NODE_FOLDERS) | {
        f"{n}-jobs": REPOSITORY_FOLDERS for n in topology.backup
    }

    def faults(name: str) -> Iterator[str]:
        argv = ("sh", "-c", LIST_UNENCRYPTED, "sh", "/sys", *folders[name])
        output = inside_or_empty(cluster, name, *argv)
        rows = map(str.split, output.splitlines())
        if clear := ", ".join(f"{folders[name][folder]} ({device})" for folder, device in rows):
            yield f"sans dm-crypt sur {topology.container(name).machine.name} : {clear}"

    good = "données, WAL, journaux et sauvegardes sur dm-crypt"
    return conclude(on_each([*folders], faults), good, "lsblk -o NAME,MAJ:MIN,TYPE,MOUNTPOINT")


def _watchdog(cluster: Cluster) -> Finding:
    def faults(node: str) -> Iterator[str]:
        if "watchdog" not in inside(cluster, node, "ls", "/dev").split():
            yield "pas de /dev/watchdog"

    command = inside_command(cluster, cluster.pg[0], "ls", "/dev")
    return conclude(on_each(cluster.pg, faults), "chien de garde présent", command)


def _synchronous_strict(cluster: Cluster) -> Finding:
    node = leader(cluster)
    strict = patroni_get(cluster, node, "/config").get("synchronous_mode_strict")
    faults = [] if strict else ["sans réplica sain, le primaire acquitte seul"]
    return conclude(faults, "synchronous_mode_strict actif", curl(cluster, node, "/config"))


def _etcd_version(cluster: Cluster) -> Finding:
    wanted = ".".join(map(str, ETCD_FIXED))
    found = versions.reported(cluster, "etcd")
    faults = [f"{n} : {t} (attendu : {wanted})" for n, t in found.items() if _is_vulnerable(t)]
    command = inside_command(cluster, cluster.etcd[0], "dpkg-query", "--show", "etcd-server")
    return conclude(faults, f"etcd, au moins {wanted}", command)


def _is_vulnerable(text: str) -> bool:
    return versions.numbers(text) < ETCD_FIXED


def _tokens(cluster: Cluster) -> Finding:
    def faults(node: str) -> Iterator[str]:
        words = inside(cluster, node, "grep", "^auth-token:", "/etc/citadelle/etcd.yml").split()
        if not words[-1].startswith("jwt"):
            yield f"jetons « {words[-1]} » : opaques, en mémoire, non signés"

    argv = ("grep", "^auth-token:", "/etc/citadelle/etcd.yml")
    return conclude(
        on_each(cluster.etcd, faults),
        "jetons signés",
        inside_command(cluster, cluster.etcd[0], *argv),
    )


def _majority(cluster: Cluster) -> Finding:
    count = Counter(cluster.topology.datacenter(node) for node in cluster.etcd)
    half = len(cluster.etcd) // 2
    faults = [
        f"{dc} porte {n} membres sur {len(cluster.etcd)}" for dc, n in count.items() if n > half
    ]
    return conclude(faults, "aucun centre ne porte la majorité", "invoke status")


def _revocation(cluster: Cluster) -> Finding:
    def faults(node: str) -> Iterator[str]:
        found = parameters(cluster, node)
        if not (found["ssl_crl_file"] or found["ssl_crl_dir"]):
            yield "ssl_crl_file et ssl_crl_dir vides : aucune liste de révocation"

    command = parameters_command(cluster, ("ssl_crl_file", "ssl_crl_dir"))
    return conclude(on_each(cluster.pg, faults), "listes de révocation lues", command)


def _user_enumeration(cluster: Cluster) -> Finding:
    """Compare each pooler's errors for an unknown user and for a wrong password.

    The known limit is only that the two messages differ. If a login succeeds or gets no answer,
    there is nothing to compare, and the control cannot be verified.
    """

    def faults(node: str) -> Iterator[str]:
        unknown = refused(cluster, node, user="audit-inconnu")
        wrong = wrong_password(cluster, node)
        if not unknown or WRONG_PASSWORD not in wrong:
            reason = f"nom inconnu : {unknown or 'entré'} ; mot de passe faux : {wrong or 'entré'}"
            raise CitadelleError(f"{node} : pas deux refus à comparer ({reason})")
        if unknown != wrong:
            yield f"nom inconnu : « {unknown} » ; mot de passe faux : « {wrong} »"

    command = login_command(cluster, "user=inconnu sslmode=require")
    return conclude(on_each(cluster.pgbouncer, faults), "deux refus au même texte", command)


def _channel_binding(cluster: Cluster) -> Finding:
    """Log in with channel binding required. The known limit covers no other cause of a refusal."""

    def faults(node: str) -> Iterator[str]:
        reason = refused(cluster, node, channel_binding="require")
        if "channel binding" in reason:
            yield reason
        elif reason:
            raise CitadelleError(f"{node} refuse la connexion pour une autre raison ({reason})")

    command = login_command(cluster, "sslmode=require channel_binding=require")
    return conclude(
        on_each(cluster.pgbouncer, faults), "channel_binding offert aux clients", command
    )


CONTROLS = (
    Control("LI-04", "Données chiffrées au repos", (), _encryption_at_rest),
    Control("LI-05", "Chien de garde", ("Manuel Patroni, Watchdog support",), _watchdog),
    Control("LI-07", "etcd sans faille connue", (), _etcd_version),
    Control("LI-08", "Jetons d'etcd signés", (), _tokens),
    Control("LI-09", "Aucun centre ne porte la majorité d'etcd", (), _majority),
    Control("LI-10", "Certificats révocables", (), _revocation),
    Control("LI-11", "Secrets et clés privées chiffrés sur le poste", (), secrets.encrypted),
    Control("LI-12", "Un nom de compte ne se devine pas", (), _user_enumeration),
    Control("LI-13", "Mot de passe lié au canal TLS par PgBouncer", (), _channel_binding),
    Control("LI-14", "Jamais d'acquittement sans réplica", (), _synchronous_strict),
    Control("LI-15", "Journaux envoyés hors de la machine", (), trail.forwarded),
)
