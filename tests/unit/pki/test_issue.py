"""Test which certificates `invoke certs` issues, leaves alone and renews."""

from __future__ import annotations

from datetime import timedelta
from ipaddress import ip_address
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.x509 import verification as v

from citadelle import pki
from citadelle.base.workspace import Home
from citadelle.model.topology.certificate_specs import PLANES, CertificateSpec
from citadelle.pki import policy
from citadelle.pki import store as pki_store
from tests.unit import factory
from tests.unit.pki_home import ALL, NOW, contents, label, names, stored

SERVERS = [c for c in ALL if c.server]
CLIENTS = [c for c in ALL if c.client]


def for_each_certificate(*specs: CertificateSpec) -> pytest.MarkDecorator:
    """Run a test for each of these certificates."""
    return pytest.mark.parametrize("spec", specs, ids=label)


# --- What is issued -------------------------------------------------------------------------------


def test_first_run_issues_everything(tmp_path: Path) -> None:
    found = pki.ensure(factory.cluster(Home(tmp_path)), NOW)

    assert names(found) == {*map(label, ALL), *(f"{plane}/ca" for plane in PLANES)}


def test_what_is_issued_has_no_problem(issued: Home) -> None:
    assert pki.problems(factory.cluster(issued), 0, NOW) == []


@pytest.mark.parametrize("plane", PLANES)
def test_authority_signs_leaves_only(issued: Home, plane: str) -> None:
    """A critical path length of 0 keeps an authority from creating another one."""
    found = stored(issued, plane, "ca").extensions.get_extension_for_class(x509.BasicConstraints)

    assert (found.critical, found.value) == (True, x509.BasicConstraints(ca=True, path_length=0))


@pytest.mark.parametrize("plane", PLANES)
def test_authority_is_named_after_cluster_and_plane(issued: Home, plane: str) -> None:
    """Two authorities never look alike."""
    assert stored(issued, plane, "ca").subject.rfc4514_string() == f"CN=Citadelle citadelle {plane}"


@for_each_certificate(*SERVERS)
def test_server_is_verified_under_each_of_its_names(issued: Home, spec: CertificateSpec) -> None:
    """An independent path validator accepts the chain for each DNS name and address."""
    store = v.Store([stored(issued, spec.plane, "ca")])
    subjects: list[x509.DNSName | x509.IPAddress] = [x509.DNSName(name) for name in spec.dns]
    subjects += [x509.IPAddress(ip_address(ip)) for ip in spec.ips]
    for subject in subjects:
        verifier = v.PolicyBuilder().store(store).time(NOW).build_server_verifier(subject)
        assert len(verifier.verify(stored(issued, spec.plane, spec.name), [])) == 2


@for_each_certificate(*CLIENTS)
def test_client_is_verified_by_its_plane(issued: Home, spec: CertificateSpec) -> None:
    """An independent path validator accepts the chain, with or without a subject."""
    store = v.Store([stored(issued, spec.plane, "ca")])
    verifier = v.PolicyBuilder().store(store).time(NOW).build_client_verifier()

    assert verifier.verify(stored(issued, spec.plane, spec.name), []).chain


@for_each_certificate(*CLIENTS)
def test_client_is_refused_by_every_other_plane(issued: Home, spec: CertificateSpec) -> None:
    """A stolen certificate is accepted only by the listeners of its trust domain."""
    others = v.Store([stored(issued, plane, "ca") for plane in PLANES if plane != spec.plane])
    verifier = v.PolicyBuilder().store(others).time(NOW).build_client_verifier()

    with pytest.raises(v.VerificationError):
        verifier.verify(stored(issued, spec.plane, spec.name), [])


@for_each_certificate(*ALL)
def test_certificate_has_exactly_the_usages_of_the_inventory(
    issued: Home, spec: CertificateSpec
) -> None:
    """A client's certificate cannot impersonate a server, nor the other way round."""
    wanted = (("serveur",) if spec.server else ()) + (("client",) if spec.client else ())

    assert policy.usages(stored(issued, spec.plane, spec.name)) == wanted


@for_each_certificate(*(c for c in ALL if c.plane.startswith("dcs-")))
def test_dcs_certificate_has_no_subject(issued: Home, spec: CertificateSpec) -> None:
    """A client's CN would let it log in to etcd without a password."""
    assert list(stored(issued, spec.plane, spec.name).subject) == []


@for_each_certificate(*ALL)
def test_names_are_critical_only_without_subject(issued: Home, spec: CertificateSpec) -> None:
    """RFC 5280, 4.2.1.6 requires a critical SAN when the subject is empty."""
    certificate = stored(issued, spec.plane, spec.name)
    found = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)

    assert found.critical is (spec.common_name == "")


@for_each_certificate(*ALL)
def test_certificate_names_the_key_of_its_authority(issued: Home, spec: CertificateSpec) -> None:
    """OpenSSL refuses an issuer whose key identifier differs (RFC 5280, 4.2.1.1)."""
    authority, leaf = stored(issued, spec.plane, "ca"), stored(issued, spec.plane, spec.name)
    own = authority.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    named = leaf.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value

    assert named.key_identifier == own.digest


def test_certificate_starts_before_now(issued: Home) -> None:
    """A container whose clock is five minutes late accepts it."""
    found = stored(issued, "server", "pg1").not_valid_before_utc

    assert found == NOW - timedelta(minutes=5)


def test_certificate_lasts_cert_days(issued: Home) -> None:
    assert stored(issued, "server", "pg1").not_valid_after_utc == NOW + timedelta(days=90)


def test_certificate_never_outlives_its_authority() -> None:
    limit = NOW + timedelta(days=10)

    assert policy.Validity.of(NOW, 90, limit).end == limit


def test_serials_are_unique_across_planes(issued: Home) -> None:
    found = [c.serial_number for p in PLANES for _, c in pki_store.certificates(issued, p)]

    assert len(set(found)) == len(ALL) + len(PLANES)


def test_serial_already_on_disk_is_not_reused(home: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    """A serial number that another plane already uses is drawn again."""
    (home.pki / "server/pg1.crt").unlink()
    draws = iter([stored(home, "rest", "pg1").serial_number, 42])
    monkeypatch.setattr(x509, "random_serial_number", lambda: next(draws))
    pki.ensure(factory.cluster(home), NOW)

    assert stored(home, "server", "pg1").serial_number == 42


@for_each_certificate(*ALL)
def test_key_is_for_its_owner_only(issued: Home, spec: CertificateSpec) -> None:
    assert (issued.pki / spec.plane / f"{spec.name}.key").stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("folder", ["", *PLANES])
def test_directory_is_for_its_owner_only(issued: Home, folder: str) -> None:
    """No other account on the operator's machine may replace a file."""
    assert (issued.pki / folder).stat().st_mode & 0o777 == 0o700


# --- What is left alone, what is issued again -----------------------------------------------------


def test_second_run_writes_nothing(home: Home) -> None:
    """Files are not even rewritten with the same content."""
    before = contents(home)

    assert pki.ensure(factory.cluster(home), NOW) == []
    assert contents(home) == before


@pytest.mark.parametrize(("left", "renewed"), [(31, 0), (30, len(ALL)), (-1, len(ALL))])
def test_certificates_are_renewed_in_time(home: Home, left: int, renewed: int) -> None:
    """CERT_RENEW_DAYS is 30 here, and the authorities are not renewed."""
    assert len(pki.ensure(factory.cluster(home), NOW + timedelta(days=90 - left))) == renewed


# These are the certificates that applications and browsers see.
PUBLISHED = {c for c in ALL if c.plane in ("server", "admin") and "localhost" in c.dns}


@pytest.mark.parametrize(
    ("variable", "value", "affected"),
    [
        ("SERVER_EXTRA_NAMES", "db.exemple.fr", PUBLISHED),
        ("REPLICATOR_USER", "replic", {c for c in ALL if c.common_name == "replicator"}),
    ],
)
def test_change_of_env_reissues_only_what_it_affects(
    home: Home, variable: str, value: str, affected: set[CertificateSpec]
) -> None:
    """The other files are unchanged, so no container restarts needlessly."""
    before = contents(home)
    found = pki.ensure(factory.cluster(home, **{variable: value}), NOW)
    kept = {p: c for p, c in contents(home).items() if before[p] == c}

    assert names(found) == set(map(label, affected))
    assert len(kept) == len(before) - 2 * len(affected)


@pytest.mark.parametrize("renames", range(0, 2 * (len(ALL) + len(PLANES)), 23))
def test_interrupted_run_is_finished_by_the_next(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, renames: int
) -> None:
    """An interruption leaves no partly written key or certificate."""
    rename, left = Path.replace, iter(range(renames))

    def interrupted(path: Path, target: Path) -> Path:
        if next(left, None) is None:
            raise KeyboardInterrupt
        return rename(path, target)

    monkeypatch.setattr(Path, "replace", interrupted)
    with pytest.raises(KeyboardInterrupt):
        pki.ensure(factory.cluster(Home(tmp_path)), NOW)
    monkeypatch.undo()
    assert len([path for path in tmp_path.rglob("*") if path.is_file()]) == renames

    pki.ensure(factory.cluster(Home(tmp_path)), NOW)
    pki.require(factory.cluster(Home(tmp_path)), NOW)
