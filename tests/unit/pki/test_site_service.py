"""Test the certificates signed by the site's CA once they are in service.

Connections keep working, the site's other certificates are refused, and no certificate is lost.
"""

from __future__ import annotations

import itertools
import shutil
import ssl
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from citadelle import pki
from citadelle.audit.controls import certificates
from citadelle.backup import vault
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.deploy import delivery
from citadelle.pki import ca_rotation
from citadelle.pki.site import activation, imports
from citadelle.pki.site.folder import PLANES, Folder
from tests.unit import factory
from tests.unit.site_lab import Lab

# Each case says whether leaves are requested, and which subject the site requires.
WAYS = {"intermediate": (False, ""), "renamed": (False, "O=CHU,C=FR"), "leaves": (True, "")}
ways = pytest.mark.parametrize(("leaves", "subject"), WAYS.values(), ids=WAYS)
# These are OpenSSL's reasons for a chain that leads to no trusted CA, and for a name constraint.
UNKNOWN_ISSUER = "unable to get local issuer certificate"
NAME_NOT_PERMITTED = "permitted subtree violation"


def steps(lab: Lab) -> list[tuple[bytes, bytes]]:
    """Return each state that `invoke up` would deliver from now on."""
    found = [lab.inside()]
    while activation.advance(lab.cluster):
        found.append(lab.inside())
    return found


def assert_links_hold(lab: Lab, states: list[tuple[bytes, bytes]]) -> None:
    """During a roll, containers with one state's files talk to those with the next one's."""
    for pair in itertools.pairwise(states):
        for (server, _), (_, trusted) in itertools.product(pair, pair):
            assert lab.refusal(server, trusted, "haproxy") == ""


@ways
@pytest.mark.lengthy
def test_there_and_back_without_breaking_a_link(lab: Lab, leaves: bool, subject: str) -> None:
    """Adopting, renewing and then dropping the site's CA leaves the containers as they were."""
    states, before = [lab.inside()], delivery.digests(lab.cluster)
    for more in ("", "pg.chu.example"):
        lab.cluster = factory.cluster(lab.cluster.home, SERVER_EXTRA_NAMES=more)
        pki.ensure(lab.cluster)
        imports.run(lab.cluster, lab.site.answer(lab.ask(leaves=leaves, subject=subject)))
        states += steps(lab)
        assert set(lab.site_refusals()) == {""}
        assert [c.identifier for c in certificates.CONTROLS if not c.check(lab.cluster).ok] == []
    lab.cluster = factory.cluster(lab.cluster.home)
    pki.ensure(lab.cluster)
    for plane in PLANES:
        activation.set_wanted(lab.cluster, Folder(lab.cluster.home, plane), {})

    assert_links_hold(lab, states + steps(lab))
    assert set(lab.site_refusals()) == {UNKNOWN_ISSUER}
    assert delivery.digests(lab.cluster) == before


def test_intermediate_restarts_nothing_and_keeps_former_clients(lab: Lab) -> None:
    """Those clients still trust only Citadelle's own authority."""
    before, authority = delivery.digests(lab.cluster), lab.inside()[1]
    lab.adopt(leaves=False)

    assert delivery.digests(lab.cluster) == before
    assert lab.refusal(lab.server("pg1"), authority, "localhost") == ""


@pytest.mark.lengthy
def test_renewed_leaves_are_delivered_at_once(lab: Lab) -> None:
    """Replacing expired certificates cannot wait for the cluster to be healthy."""
    lab.adopt(leaves=True)
    server, trusted = lab.inside()
    imports.run(lab.cluster, lab.site.answer(lab.ask(leaves=True))[1:-1])

    assert lab.inside()[0] != server
    assert lab.inside()[1] == trusted


@ways
@pytest.mark.parametrize("flags", [0, ssl.VERIFY_X509_PARTIAL_CHAIN])
@pytest.mark.lengthy
def test_another_machine_of_the_site_is_no_node(
    lab: Lab, leaves: bool, subject: str, flags: int
) -> None:
    """Another certificate of the site cannot pass for a node's, even with the same names."""
    before = {name: lab.files(name)["tls/ca-admin.crt"] for name in ("haproxy1", "pg1-metrics")}
    lab.adopt(leaves=leaves, subject=subject)
    certificate, key = lab.site.other_server("/CN=pg1", "DNS:pg1,DNS:haproxy,DNS:haproxy1")
    other = b"".join(path.read_bytes() for path in (certificate, lab.site.issuer, key))
    trusted, page = lab.inside()[1], lab.server("haproxy1", "admin-server")
    watch = lab.files("watch1")["tls/ca-admin.crt"]
    # When the site signs the leaves, the components trust its issuer, but only for their names.
    reason = NAME_NOT_PERMITTED if leaves else UNKNOWN_ISSUER

    assert lab.refusal(other, lab.site.root.read_bytes(), "haproxy") == ""
    assert lab.refusal(other, trusted, "haproxy", flags) == reason
    assert lab.refusal(other, watch, "haproxy1", flags) == UNKNOWN_ISSUER
    assert lab.refusal(page, trusted, "haproxy1", flags) == reason
    assert lab.refusal(page, watch, "haproxy1", ssl.VERIFY_X509_PARTIAL_CHAIN) == ""
    assert {name: lab.files(name)["tls/ca-admin.crt"] for name in before} == before


@ways
@pytest.mark.lengthy
def test_renewals_and_rotations_keep_the_site(lab: Lab, leaves: bool, subject: str) -> None:
    """A new authority does not issue before the site has signed it too."""
    lab.adopt(leaves=leaves, subject=subject)
    states = [lab.inside()]
    pki.renew(lab.cluster)
    assert (lab.inside() == states[0]) is leaves
    ca_rotation.announce(lab.cluster, "server")
    states += steps(lab)
    if not leaves:
        with pytest.raises(CitadelleError, match="le site n'a pas signé"):
            ca_rotation.hand_over(lab.cluster, "server")
        lab.adopt(leaves=False, subject=subject)
        states += steps(lab)
    for step in (ca_rotation.hand_over, ca_rotation.retire):
        step(lab.cluster, "server")
        states += steps(lab)

    assert_links_hold(lab, states)
    assert set(lab.site_refusals()) == {""}
    assert pki.problems(lab.cluster, 30) == []


@pytest.mark.parametrize("leaves", [False, True])
@pytest.mark.lengthy
def test_end_is_told_and_nothing_is_overwritten(lab: Lab, leaves: bool) -> None:
    """An expired intermediate does not stop the renewal of the other planes."""
    lab.adopt(leaves=leaves)
    wanted = Folder(lab.cluster.home, "server").file("wanted")
    before, end = wanted.read_bytes(), datetime.now(UTC) + timedelta(days=365)

    assert pki.renewal_warnings(lab.cluster) == []
    assert "certs.request" in pki.renewal_warnings(lab.cluster, end - timedelta(days=29))[0]
    assert b"plane: site-server" in lab.files("watch1")["certificats.yml"]
    assert pki.expiry_timestamps(lab.cluster)["site-server"] == pytest.approx(
        end.timestamp(), abs=3600
    )
    pki.ensure(lab.cluster, later := end + timedelta(days=1))
    assert wanted.read_bytes() == before
    if leaves:
        with pytest.raises(CitadelleError, match="a expiré"):
            pki.require(lab.cluster, later)
    else:
        pki.require(lab.cluster, later)


def test_new_name_that_the_site_has_not_signed_is_not_delivered(lab: Lab) -> None:
    """Clients that connect by the new name would reject the certificate."""
    lab.adopt(leaves=True)
    cluster = factory.cluster(lab.cluster.home, SERVER_EXTRA_NAMES="pg.chu.example")
    pki.ensure(cluster)

    with pytest.raises(CitadelleError, match=r"manque les noms \(SAN\) pg\.chu\.example"):
        pki.require(cluster)


def test_certificate_put_by_hand_stays(lab: Lab) -> None:
    """Each command that would have written over it says what to do instead."""
    own, made = lab.cluster.home.pki / "server", lab.site.other_server("/CN=pg1", "DNS:pg1")
    put = [Path(shutil.copy(one, own / f"pg1{one.suffix}")) for one in made]

    assert pki.ensure(lab.cluster) == []
    assert "pg1.crt vient d'une autre autorité" in pki.renewal_warnings(lab.cluster)[0]
    for command in (pki.renew, pki.require, lambda c: ca_rotation.announce(c, "server")):
        with pytest.raises(CitadelleError, match=r"vient d'une autre autorité.*certs\.request"):
            command(lab.cluster)
    assert [one.read_bytes() for one in put] == [one.read_bytes() for one in made]


def test_root_added_by_hand_fails_the_audit(lab: Lab) -> None:
    """The components would accept any certificate that the site has signed."""
    with (lab.cluster.home.pki / "server/ca.crt").open("ab") as file:
        file.write(lab.site.root.read_bytes())

    assert [c.identifier for c in certificates.CONTROLS if not c.check(lab.cluster).ok] == ["CE-08"]


@pytest.mark.lengthy
def test_vault_brings_it_to_another_workstation(lab: Lab, tmp_path: Path) -> None:
    """The other workstation delivers the same files."""
    lab.adopt(leaves=True)
    vault.export(lab.cluster.home, "une phrase assez longue", tmp_path / "coffre")
    vault.restore(there := Home(tmp_path / "poste"), "une phrase assez longue", tmp_path / "coffre")

    assert Lab(factory.cluster(there), lab.site).inside() == lab.inside()
    assert pki.problems(factory.cluster(there), 30) == []
