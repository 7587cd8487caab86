"""Free the space of a full etcd, or reset it. etcd holds cluster state, no application data."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator

from citadelle.apply.components import etcd_member, lifecycle
from citadelle.apply.record import applied, conflicts
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, warn
from citadelle.base.waiting import wait_until
from citadelle.clients import etcd
from citadelle.clients.etcd import Etcd, EtcdError
from citadelle.databases import declared, state
from citadelle.deploy import compose, containers, delivery
from citadelle.machines import preflight
from citadelle.model.cluster import Cluster
from citadelle.observe import diagnosis, operations
from citadelle.recovery import resumption

# These are the first path segments of the keys that Patroni 4.1 and Citadelle write.
KNOWN_KEYS = frozenset(
    {"config", "failover", "failsafe", "history", "initialize", "leader", "members", "optime"}
    | {"status", "sync", "copies", "copying", "health", "quarantine", "succession"}
    | {"incidents", "promotion", "timelines"}
)
EVERY_KEY = {"key": "AA==", "range_end": "AA==", "keys_only": True}
# This is etcd's --max-txn-ops.
BATCH = 128
# These delivered files hold the declared accesses, the passwords, the keys and the parameters.
COMPARED = ("pg_hba.conf", "patroni.yml", "pgbackrest.conf", "postgresql.base.conf")
FORCE = "invoke etcd.repair --reset --force"


def reclaim_space(cluster: Cluster, confirmed: Callable[[list[str]], None], steps: Steps) -> None:
    """Compact etcd and clear NOSPACE; delete foreign keys only if needed and ``confirmed``."""
    members = [m.name for m in Etcd(cluster).members() if m.healthy or m.alarm]
    topology = cluster.topology
    # A takeover has removed the lost site's members from etcd.
    voters = topology.present(cluster.etcd) if topology.absence.after_takeover else cluster.etcd
    if 2 * len(members) <= len(voters):
        raise CitadelleError("etcd n'a pas sa majorité : « invoke up » relance ses membres.")
    client = etcd_member.root_client(cluster, members)
    _compact(client, steps)
    if _over_half_quota(client) and (keys := _foreign_keys(client)):
        confirmed([etcd.decoded(key) for key in keys])
        with steps.step("Clés étrangères supprimées"):
            for start in range(0, len(keys), BATCH):
                batch = [{"request_delete_range": {"key": k}} for k in keys[start : start + BATCH]]
                client.call("/kv/txn", {"success": batch})
        _compact(client, steps)
    if _over_half_quota(client):
        raise CitadelleError(
            "etcd reste plein, sans doute de baux (docs/limites.md) : « invoke etcd.repair "
            "--reset » le refait à neuf."
        )
    with steps.step("Alarme levée, etcd écrit"):
        for alarm in client.call("/maintenance/alarm", {"action": "GET"}).get("alarms", []):
            if alarm["alarm"] == "NOSPACE":
                client.call("/maintenance/alarm", alarm | {"action": "DEACTIVATE"})
        client.call("/lease/grant", {"TTL": 1})
        wait_until(lambda: " ".join(etcd.alarms(cluster)) or None, "etcd", etcd.QUORUM_SECONDS)


def _compact(client: Etcd, steps: Steps) -> None:
    with steps.step("Historique compacté, chaque membre défragmenté"):
        revision = client.call("/maintenance/status", {})["header"]["revision"]
        try:
            client.call("/kv/compaction", {"revision": revision, "physical": True})
        except EtcdError as error:
            if "has been compacted" not in str(error):
                raise
        for member in sorted(map(client.member, client.nodes), key=lambda one: one.leader):
            client.call("/maintenance/defragment", {}, (member.name,))


def _over_half_quota(client: Etcd) -> bool:
    """Tell whether any member still uses more than half of its quota."""
    return any(
        2 * int(client.call("/maintenance/status", {}, (node,))["dbSize"])
        > (client.counter(node, "etcd_server_quota_backend_bytes") or 0)
        for node in client.nodes
    )


def _foreign_keys(client: Etcd) -> list[str]:
    start = etcd.prefix(client.topology)
    keys = (row["key"] for row in client.call("/kv/range", {**EVERY_KEY}).get("kvs", []))
    ours = tuple(f"{start}{name}/" for name in KNOWN_KEYS)
    return [key for key in keys if not f"{etcd.decoded(key)}/".startswith(ours)]


def reset(cluster: Cluster, confirmed: Callable[[], None], *, force: bool = False) -> Steps:
    """Wipe every member; `up` then identifies the primary from PostgreSQL's own data."""
    operations.check(cluster, operations.Step.RESET_ETCD)
    preflight.check(cluster)
    found, silent = containers.observe(cluster)
    if silent:
        raise CitadelleError(f"{', '.join(silent)} ne répond pas : voir « invoke status ».")
    _refuse_quarantined(cluster)
    if not force:
        _refuse_other_files(cluster)
    confirmed()
    with Steps().step("PostgreSQL et etcd arrêtés, etcd effacé"):
        lifecycle.stop_postgres(cluster)
        compose.project(cluster).stop(*map(cluster.topology.service, cluster.etcd))
        for node in cluster.etcd:
            image = ""
            if f"{node}-net" not in found:  # `down` has removed the containers
                image = cluster.topology.there(compose.image(cluster, "pod"), node)
            etcd_member.wipe(cluster, node, image)
            etcd_member.set_initial_cluster(cluster, node, "new", cluster.etcd, image)
    steps = Steps()
    resumption.resume_service(cluster, steps)
    return steps


def _refuse_quarantined(cluster: Cluster) -> None:
    """Refuse a reset while a node is in quarantine, which only etcd records."""
    try:
        quarantined = [*diagnosis.quarantined(cluster.topology, etcd.read_keys(cluster))]
    except CitadelleError:  # an unreadable etcd may be the reason for the reset
        warn(
            "etcd est illisible : il n'a pas été possible de vérifier qu'aucun nœud n'est en "
            "quarantaine. Un tel nœud subirait pg_rewind, et perdrait les écritures qu'il est seul "
            "à avoir."
        )
        return
    if quarantined:
        raise CitadelleError(
            f"{quarantined[0]}. Sans etcd, il subirait pg_rewind : décidez d'abord."
        )


def _refuse_other_files(cluster: Cluster) -> None:
    """Refuse outdated files, since the reset erases the record by which `up` would refuse them."""
    record = None
    with ignoring(CitadelleError):
        record = applied.read(cluster)
    if record:
        if problem := conflicts.conflict(cluster, record, FORCE):
            raise CitadelleError(problem)
    elif found := sorted({*_other_files(cluster), *_other_declarations(cluster)}):
        raise CitadelleError(
            f"Les nœuds n'ont pas ce que décrivent les fichiers de ce poste ({', '.join(found)}), "
            "et etcd ne dit pas lesquels sont les plus récents. Rien n'a été effacé. Prenez les "
            f"fichiers du dernier poste qui a changé le cluster ; si c'est celui-ci : « {FORCE} »."
        )


def _other_files(cluster: Cluster) -> Iterator[str]:
    """Yield the files that the nodes' volumes have with other contents."""
    delivered = delivery.listing_anywhere(cluster)
    for consumer in cluster.topology.consumers:
        there = delivered.get(consumer.name, {})
        for path, content in delivery.files(cluster, consumer).items():
            digest = hashlib.sha256(content).hexdigest()
            if path in COMPARED and path in there and there[path].sha256 != digest:
                yield path


def _other_declarations(cluster: Cluster) -> list[str]:
    """Return the databases and roles that differ, on the first node that answers."""
    for node in cluster.pg:
        with ignoring(CitadelleError):
            differences = state.differences(
                cluster.topology, declared.observe(cluster.topology, node)
            )
            return [" ".join(difference.key) for difference in differences]
    warn(
        "Aucun PostgreSQL ne répond : il n'a pas été possible de vérifier que les bases et les "
        "rôles du cluster sont ceux du databases.yml de ce poste, qui va être appliqué."
    )
    return []
