"""Test what `invoke certs.check` and `invoke certs.list` report, and what stops `invoke up`."""

from __future__ import annotations

import dataclasses
import hashlib
from collections import Counter
from collections.abc import Callable
from datetime import datetime, timedelta
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import Encoding

from citadelle import pki
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.model.topology.certificate_specs import PLANES
from citadelle.pki import policy, store
from citadelle.pki.store import Kind
from tests.laboratory import READERS
from tests.unit import factory
from tests.unit.pki_home import ALL, NOW, copy, copy_pair, issue, names, stored

REST = next(c for c in ALL if (c.plane, c.name) == ("rest", "pg1"))


def refusal(home: Home, now: datetime = NOW) -> str:
    """Return why `invoke up` would not start."""
    with pytest.raises(CitadelleError) as caught:
        pki.require(factory.cluster(home), now)
    return str(caught.value)


def forge(home: Home, serial: int = 1, **changes: object) -> None:
    """Replace rest/pg1 by a certificate that its own authority signed, but different."""
    authority = store.read(home, "rest", "ca").pair
    assert authority is not None
    other = dataclasses.replace(REST, **changes)  # type: ignore[arg-type]  # names of fields
    validity = policy.Validity.of(NOW, 90)
    store.write(home, "rest", "pg1", policy.new_leaf(other, authority, validity, serial))


def replace_with_directory(path: Path) -> None:
    """Put a directory in the place of a file."""
    path.unlink()
    path.mkdir()


DAMAGE: dict[str, tuple[Callable[[Home], object], str]] = {
    "no certificate": (lambda h: (h.pki / "rest/pg1.crt").unlink(), "pg1.crt : absent"),
    "no key": (lambda h: (h.pki / "rest/pg1.key").unlink(), "pg1.key : absent"),
    "not PEM": (lambda h: (h.pki / "rest/pg1.crt").write_text("?"), "pg1.crt : illisible"),
    "not a key": (lambda h: (h.pki / "rest/pg1.key").write_text("?"), "pg1.key : illisible"),
    "directory": (lambda h: replace_with_directory(h.pki / "rest/pg1.key"), "pg1.key : illisible"),
    "other key": (
        lambda h: copy(h, "rest/pg2.key", "rest/pg1.key"),
        "pg1.key : ne correspond pas à pg1.crt",
    ),
    "other plane": (lambda h: copy(h, "tunnel/pg1.crt", "rest/pg1.crt"), "autorité « tunnel »"),
    "other name": (lambda h: forge(h, dns=("pg2",)), "noms (SAN) « pg2 », attendu « pg1 »"),
    "other usage": (lambda h: forge(h, client=True), "« serveur, client », attendu « serv"),
    "other subject": (lambda h: forge(h, common_name="pg2"), "sujet « CN=pg2 », attendu"),
    "same serial": (
        lambda h: forge(h, serial=stored(h, "dcs-peer", "etcd1").serial_number),
        "même numéro de série que build/pki/dcs-peer/etcd1.crt",
    ),
}
damaged = pytest.mark.parametrize(("damage", "text"), DAMAGE.values(), ids=DAMAGE)


@damaged
def test_damage_is_reported(home: Home, damage: Callable[[Home], object], text: str) -> None:
    damage(home)
    found = pki.problems(factory.cluster(home), 0, NOW)

    assert names(found) == {"rest/pg1"}
    assert text in "\n".join(map(str, found))


@damaged
def test_damage_stops_up(home: Home, damage: Callable[[Home], object], text: str) -> None:
    """Nothing starts on a certificate that cannot serve; the refusal names the file."""
    damage(home)

    assert "build/pki/rest/pg1." in refusal(home)


@pytest.mark.parametrize("name", sorted(set(DAMAGE) - {"directory"}))
def test_damage_is_repaired(home: Home, name: str) -> None:
    """Only the damaged certificate is issued again."""
    DAMAGE[name][0](home)

    assert names(pki.ensure(factory.cluster(home), NOW)) == {"rest/pg1"}
    pki.require(factory.cluster(home), NOW)


def test_unwritable_place_is_an_operator_error(home: Home) -> None:
    """A write error is reported without a traceback."""
    replace_with_directory(home.pki / "rest/pg1.key")

    with pytest.raises(CitadelleError, match=r"build/pki/rest : écriture impossible"):
        pki.ensure(factory.cluster(home), NOW)


def test_certificate_of_another_plane_is_refused_by_name(home: Home) -> None:
    """The refusal says which file, and whose certificate it is."""
    copy_pair(home, "tunnel/pg1", "server/pg1")

    assert (
        "build/pki/server/pg1.crt : n'est pas signé par l'autorité « server », "
        "mais par l'autorité « tunnel »"
    ) in refusal(home)


def test_certificate_of_an_unknown_authority_is_refused(home: Home, tmp_path: Path) -> None:
    """The certificate has the right names, but comes from another installation."""
    other = issue(tmp_path / "autre")
    (home.pki / "rest/pg1.crt").write_bytes((other.pki / "rest/pg1.crt").read_bytes())

    assert "autorité « rest », mais par une inconnue" in refusal(home)


@pytest.mark.parametrize("name", ["pg1", "ca"])
def test_exposed_key_is_reported(home: Home, name: str) -> None:
    """A key that the group may read is no longer a secret."""
    (home.pki / f"rest/{name}.key").chmod(0o640)

    assert [p.kind for p in pki.problems(factory.cluster(home), 0, NOW)] == [Kind.OPEN]


def test_exposed_key_stops_up(home: Home) -> None:
    (home.pki / "rest/pg1.key").chmod(0o644)

    assert "pg1.key : clé lisible par d'autres (droits 0644) : « chmod 600 »" in refusal(home)


def test_exposed_key_is_not_replaced_silently(home: Home) -> None:
    """Only the operator can tell whether someone has read the key."""
    (home.pki / "rest/pg1.key").chmod(0o640)

    assert pki.ensure(factory.cluster(home), NOW) == []


@pytest.mark.parametrize(
    ("days", "reported"), [(89, 0), (90, len(ALL)), (3650, len(ALL) + len(PLANES))]
)
def test_coming_expiry_is_reported(home: Home, days: int, reported: int) -> None:
    """Certificates last 90 days here, authorities 3650: both are watched."""
    found = pki.problems(factory.cluster(home), days, NOW)

    assert len(found) == reported
    assert {p.kind for p in found} <= {Kind.SOON}


def test_coming_expiry_does_not_stop_up(home: Home) -> None:
    """A certificate is accepted up to its last second."""
    pki.require(factory.cluster(home), NOW + timedelta(days=90, seconds=-1))


def test_expired_certificate_stops_up(home: Home) -> None:
    """The refusal gives the date."""
    assert "expiré depuis le 2026-05-30" in refusal(home, NOW + timedelta(days=90))


def test_certificate_of_the_future_stops_up(home: Home) -> None:
    """This happens when the machine's clock has been set back."""
    assert "pas encore valide (dès le 2026-03-01 11:55 UTC)" in refusal(
        home, NOW - timedelta(hours=1)
    )


def test_refusal_fits_on_a_screen(home: Home) -> None:
    """The message has a heading, five problems, the number of others and the advice."""
    assert len(refusal(home, NOW + timedelta(days=90)).splitlines()) == 8


def test_up_without_certificates_says_what_to_run(tmp_path: Path) -> None:
    assert refusal(Home(tmp_path)).startswith("certificats absents : lancez « invoke certs »")


def test_up_with_one_missing_file_names_it(home: Home) -> None:
    (home.pki / "rest/pg1.key").unlink()

    assert refusal(home).endswith("« invoke certs » (build/pki/rest/pg1.key)")


def test_up_with_missing_and_wrong_files_tells_the_wrong_ones(home: Home) -> None:
    """A misplaced certificate must not be reported as a forgotten `invoke certs`."""
    (home.pki / "rest/pg1.key").unlink()
    copy_pair(home, "tunnel/pg2", "rest/pg2")

    assert "rest/pg2.crt : n'est pas signé" in refusal(home)


def test_list_shows_each_plane_with_its_authority_first(home: Home) -> None:
    rows = pki.rows(factory.cluster(home), NOW)

    assert len(rows) == len(ALL) + len(PLANES)
    assert [
        r.name for a, r in zip([None, *rows], rows, strict=False) if not a or a.plane != r.plane
    ] == ["ca"] * len(PLANES)


def test_list_says_what_a_certificate_is(home: Home) -> None:
    found = next(
        r for r in pki.rows(factory.cluster(home), NOW) if (r.plane, r.name) == ("server", "pg1")
    )

    assert dataclasses.astuple(found)[2:-1] == (
        "CN=pg1",
        ("haproxy", "haproxy1", "haproxy2", "localhost", "pg1", "127.0.0.1"),
        ("serveur",),
        NOW + timedelta(days=90),
        90,
    )


@pytest.mark.parametrize(
    ("days", "said"),
    [
        (59, None),
        (61, f"{len(ALL)} certificats à renouveler, le premier expire le "),
        (91, f"{len(ALL)} certificats à renouveler, le premier a expiré le "),
    ],
)
def test_end_of_certificates_is_announced(home: Home, days: int, said: str | None) -> None:
    """The warning starts CERT_RENEW_DAYS before the expiry, and remains after it."""
    found = pki.expiry(factory.cluster(home), NOW + timedelta(days=days))

    assert found == said if said is None else (found or "").startswith(said)


def test_fingerprint_is_that_of_the_authority_of_servers(home: Home) -> None:
    """It is the first 16 digits of what `openssl x509 -fingerprint -sha256` shows."""
    der = stored(home, "server", "ca").public_bytes(Encoding.DER)

    assert pki.fingerprint(home) == hashlib.sha256(der).hexdigest()[:16]


def test_fingerprint_without_certificates_says_what_to_run(tmp_path: Path) -> None:
    with pytest.raises(CitadelleError, match="certificats absents : lancez « invoke certs »"):
        pki.fingerprint(Home(tmp_path))


@pytest.mark.parametrize(
    "identity",
    [lambda c: (c.plane, c.name), lambda c: (c.container, c.file)],
    ids=["on the operator's disk", "in the container"],
)
def test_certificates_have_distinct_paths(identity: Callable[[object], object]) -> None:
    """Two certificates of the inventory never overwrite each other."""
    assert Counter(map(identity, ALL)).most_common(1)[0][1] == 1


def test_certificate_is_never_named_like_an_authority() -> None:
    """It would overwrite the authority."""
    assert store.AUTHORITY not in {c.name for c in ALL}


def test_certificate_goes_to_a_known_container() -> None:
    assert {c.container for c in ALL} <= {c.name for c in READERS}
