"""Test that etcd accepts or refuses otherwise identical peer certificates by their name.

tests/security/test_etcd_names.py checks that no other authority's certificate passes.
"""

from __future__ import annotations

import ssl

import pytest

from citadelle.base.workspace import Home
from citadelle.model.cluster import Cluster
from citadelle.model.topology.certificate_specs import ETCD_PEER_NAME
from tests.probes import minted, tls

PEERS = tls.named("etcd-peer")


def _shown(home: Home, *names: str) -> ssl.SSLContext:
    """Return what shows a certificate of the peers' own authority, of these names."""
    spec = minted.client("dcs-peer", "", names, server=True)
    return minted.context(home, "dcs-peer", minted.issued(home, spec))


@pytest.mark.parametrize("names", [("etcd1",), ("peer.etcd", "etcd-peer2")])
def test_peer_without_the_peers_name_is_refused(cluster: Cluster, names: tuple[str, ...]) -> None:
    """The right authority is not enough to speak Raft: the name must be there."""
    place = PEERS.listen_addresses(cluster.topology)[0]
    assert tls.judgement(_shown(cluster.home, *names), PEERS, place) == "BAD_CERTIFICATE"


def test_minted_peer_with_the_name_passes_tls(cluster: Cluster) -> None:
    """The counter-proof of the test above: only the name differs, and TLS takes it."""
    assert tls.passes(
        _shown(cluster.home, ETCD_PEER_NAME), PEERS, PEERS.listen_addresses(cluster.topology)[0]
    )
