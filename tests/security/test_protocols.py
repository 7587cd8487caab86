"""Test that each listener accepts TLS 1.3 with strong cipher suites, and no older version.

The tests send raw hellos (_tls_hello.py), because a current TLS library would itself refuse to
offer the old versions. The three TLS 1.3 suites in use are all AEAD. HAProxy is configured with
these; etcd (Go) and PostgreSQL 17 have no such setting, and PgBouncer's is left unset: their
libraries default to the same three.
"""

from __future__ import annotations

import pytest

from citadelle.model.network.listeners import Listener, Protocol, allows_tls12
from citadelle.model.topology import Topology
from tests.security import _tls_hello
from tests.security._matrix import for_each_listener
from tests.security._tls_hello import OLD_SUITES, TLS_1_0, TLS_1_1, TLS_1_2, TLS_1_3

VERSIONS = {
    "1.0": (TLS_1_0,),
    "1.1": (TLS_1_1,),
    "1.2": (TLS_1_2,),
    "1.2 to 1.0": (TLS_1_2, TLS_1_1, TLS_1_0),
}
TAKEN = {
    "TLS_AES_128_GCM_SHA256": 0x1301,
    "TLS_AES_256_GCM_SHA384": 0x1302,
    "TLS_CHACHA20_POLY1305_SHA256": 0x1303,
}
# The first two are meant for small devices, and CCM_8 has a 64-bit tag (RFC 8446, B.4). The next
# two do not encrypt (RFC 9150).
REFUSED = {
    "TLS_AES_128_CCM_SHA256": (0x1304,),
    "TLS_AES_128_CCM_8_SHA256": (0x1305,),
    "TLS_SHA256_SHA256": (0xC0B4,),
    "TLS_SHA384_SHA384": (0xC0B5,),
    "suites of TLS 1.2": OLD_SUITES,
}


@pytest.mark.parametrize("versions", VERSIONS.values(), ids=VERSIONS)
@for_each_listener(lambda _: True)
def test_old_version_is_refused(
    topology: Topology, listener: Listener, versions: tuple[int, ...]
) -> None:
    """An older version would allow a downgrade; CLIENT_TLS_MIN=1.2 opens that one to clients."""
    listen_addresses = listener.listen_addresses(topology)
    offered = _tls_hello.hello(OLD_SUITES, *versions)
    found = {place: _tls_hello.alert(listener, place, offered) for place in listen_addresses}
    # pgBackRest 2.60 refuses for lack of a common suite instead (config/backup/agent.conf.j2).
    bare = listener.server_plane == "backup"
    refusals = {_tls_hello.PROTOCOL_VERSION, *([_tls_hello.HANDSHAKE_FAILURE] if bare else [])}
    opened = allows_tls12(topology.settings) and listener.protocol is Protocol.POSTGRES
    # At the address of its pod, PostgreSQL serves only the cluster (docker/extension/tls.c).
    opened = opened and listener.kind != "pg"
    assert set(found.values()) <= ({None} if opened and TLS_1_2 in versions else refusals)


@pytest.mark.parametrize("suite", TAKEN.values(), ids=TAKEN)
@for_each_listener(lambda _: True)
def test_sound_suite_is_taken(topology: Topology, listener: Listener, suite: int) -> None:
    """This shows that the other refusals do not come from a malformed hello."""
    listen_addresses = listener.listen_addresses(topology)
    offered = _tls_hello.hello((suite,), TLS_1_3)
    found = {place: _tls_hello.chosen(listener, place, offered) for place in listen_addresses}
    assert found == dict.fromkeys(listen_addresses, suite)


@pytest.mark.parametrize("suites", REFUSED.values(), ids=REFUSED)
@for_each_listener(lambda _: True)
def test_other_suite_is_refused(
    topology: Topology, listener: Listener, suites: tuple[int, ...]
) -> None:
    """A client that has nothing better gets no connection rather than a weak one."""
    listen_addresses = listener.listen_addresses(topology)
    offered = _tls_hello.hello(suites, TLS_1_3)
    found = {place: _tls_hello.alert(listener, place, offered) for place in listen_addresses}
    assert found == dict.fromkeys(listen_addresses, _tls_hello.HANDSHAKE_FAILURE)
