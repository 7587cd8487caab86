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


def _peer_context(home: Home, *names: str) -> ssl.SSLContext:
    """Return a TLS context with a certificate of the peer authority for these names."""
    spec = minted.client("dcs-peer", "", names, server=True)
    return minted.context(home, "dcs-peer", minted.issued(home, spec))


@pytest.mark.parametrize("names", [("etcd1",), ("peer.etcd", "etcd-peer2")])
def test_peer_without_the_peers_name_is_refused(cluster: Cluster, names: tuple[str, ...]) -> None:
    """A certificate of the right authority must not be enough to take part in Raft."""
    place = PEERS.listen_addresses(cluster.topology)[0]
    assert tls.judgement(_peer_context(cluster.home, *names), PEERS, place) == "BAD_CERTIFICATE"


def test_minted_peer_with_the_name_passes_tls(cluster: Cluster) -> None:
    """This is the control for the test above: only the name differs."""
    assert tls.passes(
        _peer_context(cluster.home, ETCD_PEER_NAME),
        PEERS,
        PEERS.listen_addresses(cluster.topology)[0],
    )
