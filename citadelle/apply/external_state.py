"""Tell the running etcd quorum of a new ETCD_PEER_PORT before its members restart on it."""

from __future__ import annotations

from citadelle import pki
from citadelle.clients import etcd
from citadelle.deploy import compose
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
    peer, client = values.get("ETCD_PEER_PORT"), values.get("ETCD_CLIENT_PORT")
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
