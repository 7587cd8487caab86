"""Apply the two changes of addresses that need more than a delivery of files.

etcd stores its members' peer URLs in its own data, so the old quorum must learn a new
ETCD_PEER_PORT before the members restart on it (etcd operations guide, « Update advertise peer
URLs »). Docker cannot change the subnet of a network under running containers, so the cluster is
stopped first.
"""

from __future__ import annotations

from citadelle import pki
from citadelle.apply.components import teardown
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import engine, etcd
from citadelle.clients.oneoff.confined import owned
from citadelle.deploy import compose
from citadelle.deploy.migration import older_images
from citadelle.model.cluster import Cluster


def _last_environment(cluster: Cluster) -> dict[str, str]:
    """Return build/compose.env as the last `up` wrote it; nothing if it is another cluster's."""
    values = compose.read_env(cluster.home.compose_env)
    ca = pki.fingerprint(cluster.home)
    same = (values.get("CLUSTER_NAME"), values.get("CA_FINGERPRINT")) == (cluster.name, ca)
    return values if same else {}


def with_old_etcd_ports(cluster: Cluster) -> Cluster | None:
    """Return the cluster with etcd's previous ports, or None if the peer port has not changed."""
    values = _last_environment(cluster)
    peer = values.get("ETCD_PEER_PORT")
    client = values.get("ETCD_CLIENT_PORT")
    if not (peer and client) or int(peer) == cluster.settings.etcd_peer_port:
        return None
    return cluster.with_settings(etcd_client_port=int(client), etcd_peer_port=int(peer))


def update_peer_urls(old: Cluster, new: Cluster) -> None:
    """Give the members' new peer URLs to the quorum, which still runs on its old ports."""
    compose.up(new, *new.etcd)
    etcd.wait_quorum(old)
    client = etcd.Etcd(old)
    client.login("root", new.settings.etcd_root_password.reveal())
    port = new.settings.etcd_peer_port
    for member in client.call("/cluster/member/list", {})["members"]:
        urls = [f"https://{member['name']}:{port}"]
        if member["peerURLs"] != urls:
            client.call("/cluster/member/update", {"ID": member["ID"], "peerURLs": urls})


def stop_if_incompatible(cluster: Cluster, steps: Steps) -> None:
    """Stop the cluster if a network needs another subnet, or if its release is too old to roll.

    Raises:
        CitadelleError: with nothing stopped, when another container is on such a network.
    """
    networks = _renumbered(cluster)
    is_older = older_images.are_used(cluster)
    if not (networks or is_older):
        return
    attached = {name for network in networks for name in network.members}
    if others := sorted(attached - {*teardown.services(cluster)}):
        raise CitadelleError(
            f"Les réseaux du cluster sont à recréer, et {', '.join(others)} s'y trouve. Le cluster "
            "n'a pas été arrêté : « docker network disconnect RÉSEAU CONTENEUR », « invoke up », "
            "puis « docker network connect »."
        )
    reason = "sa version change" if is_older else "ses réseaux changent"
    with steps.step(f"Arrêt du cluster : {reason}"):
        teardown.down(cluster)


def _renumbered(cluster: Cluster) -> list[engine.networks.Network]:
    """Return the cluster's networks whose subnet is no longer the one described."""
    wanted = {f"{cluster.name}_{name}": str(net) for name, net in cluster.topology.subnets.items()}
    names = [name for name in owned(cluster, "network") if name in wanted]
    return [one for one in map(engine.networks.get, names) if wanted[one.name] not in one.subnets]
