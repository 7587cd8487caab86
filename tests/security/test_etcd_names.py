"""Test the names in etcd's certificates: over gRPC, a client's CN logs in without a password.

A certificate of etcd's client authority with CN=root would log in as root. The defence is that none
is ever issued, and that etcd trusts no other authority.
"""

from __future__ import annotations

import ssl
from dataclasses import replace

import httpx
import pytest

from citadelle.base.workspace import Home
from citadelle.model.cluster import Cluster
from citadelle.model.network.listeners import ListenAddress, Listener
from citadelle.model.topology.certificate_specs import PLANES
from citadelle.model.topology.credentials import PATRONI_USER
from citadelle.pki import store
from tests.probes import https, minted
from tests.probes.tls import judgement
from tests.security import _minted
from tests.security._matrix import CERTIFICATES, OPEN, for_each_listener, parameter_id

ETCD_PLANES = ("dcs-peer", "dcs-client")
OTHERS = [
    (listener, plane)
    for listener in OPEN
    if listener.client_plane in ETCD_PLANES
    for plane in PLANES
    if plane != listener.client_plane
]
# The JSON gateway answers differently to a certificate with and without a common name.
IGNORED = "CommonName of client sending a request against gateway will be ignored"
NAMES = [("", "user name is empty"), ("root", IGNORED), (PATRONI_USER, IGNORED)]


@pytest.mark.parametrize("user", ["root", PATRONI_USER])
@pytest.mark.parametrize(("listener", "plane"), OTHERS, ids=parameter_id)
def test_user_s_name_in_another_plane_is_no_login(
    cluster: Cluster, listener: Listener, plane: str, user: str
) -> None:
    """A client's CN is a login for etcd, so no other plane's authority may be trusted.

    etcd's own client authority could issue such a name. The last test checks that it has not.
    """
    spec = replace(_minted.accepted_spec(cluster.topology, listener), plane=plane, common_name=user)
    tls = _minted.client_context(cluster.home, listener, minted.issued(cluster.home, spec))
    listen_addresses = listener.listen_addresses(cluster.topology)
    found = {place: judgement(tls, listener, place) for place in listen_addresses}
    assert found == dict.fromkeys(listen_addresses, "UNKNOWN_CA")


def _read(tls: ssl.SSLContext, place: ListenAddress) -> tuple[int, str]:
    """Request a key without logging in, and return the HTTP status and etcd's answer."""
    answer = https.request(
        tls,
        "POST",
        place.host,
        place.port,
        "/v3/kv/range",
        server_name=place.node,
        body={"key": "AA=="},
    )
    return answer.status_code, answer.text


@pytest.mark.parametrize(("name", "words"), NAMES)
@for_each_listener(lambda listener: listener.name == "etcd-client")
def test_certificate_alone_is_no_user_of_etcd(
    cluster: Cluster, listener: Listener, name: str, words: str
) -> None:
    """On the JSON gateway, a certificate of the right plane still needs a password."""
    spec = replace(
        _minted.accepted_spec(cluster.topology, listener), common_name=name, dns=("etcd1", "root")
    )
    tls = _minted.client_context(cluster.home, listener, minted.issued(cluster.home, spec))
    for place in listener.listen_addresses(cluster.topology):
        status, text = _read(tls, place)
        assert (status, words in text) == (httpx.codes.BAD_REQUEST, True)


@pytest.mark.parametrize("plane", ETCD_PLANES)
def test_no_certificate_on_disk_has_a_common_name(home: Home, plane: str) -> None:
    """No certificate of these authorities may act as a login, including a leftover one."""
    found = {
        name: [attribute.value for attribute in certificate.subject]
        for name, certificate in store.certificates(home, plane)
        if name != store.AUTHORITY
    }
    assert found.keys() >= {c.name for c in CERTIFICATES if c.plane == plane}
    assert found == {name: [] for name in found}
