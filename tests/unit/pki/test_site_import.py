"""Test that the site CA's answer is imported in any format, or refused with nothing written."""

from __future__ import annotations

from pathlib import Path

import pytest

from citadelle import pki
from citadelle.base.errors import CitadelleError
from citadelle.pki.site import imports
from tests.authority import Site, openssl
from tests.unit.pki_home import contents
from tests.unit.site_lab import Lab


def _der(site: Site, signed: list[Path]) -> list[Path]:
    for one in signed:
        openssl("x509", "-in", one, "-outform", "DER", "-out", site.path / f"{one.stem}.cer")
    return [site.path / f"{one.stem}.cer" for one in signed]


def _windows(site: Site, signed: list[Path]) -> list[Path]:
    path = site.pkcs7(signed, "PEM")
    path.write_bytes(path.read_bytes().replace(b"PKCS7", b"CERTIFICATE").replace(b"\n", b"\r\n"))
    return [path]


def _folder(site: Site, signed: list[Path]) -> list[Path]:
    (site.path / "retour").mkdir()
    (site.path / "retour/tout.pem").write_bytes(b"".join(p.read_bytes() for p in signed[::-1]))
    (site.path / "retour/lisez-moi.txt").write_text("Bonjour")
    return [site.path / "retour"]


FORMS = {
    "DER": _der,
    "PKCS#7": lambda site, signed: [site.pkcs7(signed)],
    "PKCS#7 of Windows": _windows,
    "one PEM, in a folder": _folder,
}


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.lengthy
def test_any_form_serves_the_site(lab: Lab, form: str) -> None:
    """Whatever the chain's order, a client that trusts only the root verifies each endpoint."""
    imports.run(lab.cluster, FORMS[form](lab.site, lab.site.answer(lab.ask(leaves=False))))

    assert set(lab.site_refusals()) == {""}


def refusal(lab: Lab, files: list[Path]) -> str:
    """Return why an import is refused, once sure that it wrote nothing."""
    before = contents(lab.cluster.home)
    with pytest.raises(CitadelleError) as caught:
        imports.run(lab.cluster, files)
    assert contents(lab.cluster.home) == before
    return str(caught.value)


ALL = "DNS:localhost,IP:127.0.0.1,DNS:pgbouncer1,DNS:haproxy,DNS:haproxy1,DNS:haproxy2,DNS:pg1"
# Each expected message maps to whether leaves were requested, openssl's options and the extensions.
WRONG = {
    "il lui manque les noms (SAN) pg1": (True, (), "subjectAltName=DNS:localhost"),
    "le nom d'un autre nœud (pgbouncer1)": (True, (), f"subjectAltName={ALL}"),
    "sans l'usage « serveur »": (True, (), "extendedKeyUsage=clientAuth"),
    "exclut un serveur TLS": (False, (), "extendedKeyUsage=clientAuth"),
    "signé comme une autorité": (True, (), "basicConstraints=CA:TRUE"),
    "signé comme un serveur": (False, (), "basicConstraints=CA:FALSE"),
    "son sujet n'a plus": (True, ("-subj", "/CN=pg1"), ""),
    "SHA-256 ou mieux": (False, ("-sha224",), ""),
    "a expiré le": (False, ("-days", 0), ""),
    "hors de ceux que permet": (False, (), "nameConstraints=permitted;DNS:chu.example"),
    "exclu par la chaîne": (False, (), "nameConstraints=excluded;IP:127.0.0.0/255.0.0.0"),
    "entre les composants": (True, (), "authorityKeyIdentifier=none"),
}


@pytest.mark.parametrize("said", WRONG)
@pytest.mark.lengthy
def test_wrong_answer_is_refused_with_its_cause(lab: Lab, said: str) -> None:
    """A client or a replica would otherwise reject the certificate once it is in service."""
    leaves, options, extensions = WRONG[said]
    signed = lab.site.answer(lab.ask(leaves=leaves), *options, extensions=extensions)

    assert said in refusal(lab, signed)


@pytest.mark.ci
def test_what_is_missing_is_named(lab: Lab, tmp_path: Path) -> None:
    """The error says whether the root, the issuer or an endpoint's certificate is missing."""
    root, *signed, issuer = lab.site.answer(asked := lab.ask(leaves=True))
    namesake = Site(tmp_path / "autre")

    assert "manque le certificat de « CN=Racine" in refusal(lab, [*signed, issuer])
    assert "manque le certificat de « CN=Serveurs" in refusal(lab, [root, *signed, namesake.issuer])
    assert "admin/haproxy1 : son certificat manque" in refusal(lab, [root, *signed[1:], issuer])
    assert "aucun ne répond" in refusal(lab, [root, issuer])
    assert "aucun certificat lisible" in refusal(lab, [asked / "server-pg1.csr"])


def test_certificate_of_another_key_is_refused(lab: Lab) -> None:
    """The cluster does not have the certificate's private key."""
    other, _ = lab.site.other_server("/CN=pg1", "DNS:pg1")

    assert "aucune demande de ce cluster" in refusal(lab, [other, lab.site.issuer, lab.site.root])


def test_request_written_again_keeps_its_key(lab: Lab) -> None:
    """The site may answer the first request weeks later."""
    signed = lab.site.answer(lab.ask(leaves=True))
    lab.ask(leaves=True)
    imports.run(lab.cluster, signed)

    assert pki.problems(lab.cluster, 30) == []


@pytest.mark.parametrize("by", ["issuer", "root"])
@pytest.mark.ci
def test_leaves_that_name_their_signer_by_its_serial(lab: Lab, by: str) -> None:
    """easy-rsa writes the authority key identifier in this way."""
    identifier = "authorityKeyIdentifier=keyid,issuer:always"
    imports.run(lab.cluster, lab.site.answer(lab.ask(leaves=True), extensions=identifier, by=by))
    lab.settle()

    assert set(lab.site_refusals()) == {""}
    assert lab.refusal(*lab.inside(), "haproxy") == ""
