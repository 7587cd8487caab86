"""Validate the certificates that the site's CA signed, at import and before each delivery."""

from __future__ import annotations

import ssl
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID

from citadelle.model.cluster import Cluster
from citadelle.model.env import private_files
from citadelle.model.topology import LOAD_BALANCERS
from citadelle.model.topology.certificate_specs import CertificateSpec
from citadelle.pki import chains, policy, store
from citadelle.pki.chains import Chain, extension
from citadelle.pki.site.folder import (
    ANCHORS,
    SERVED,
    WANTED,
    Folder,
    ServedChain,
    endpoint_specs,
    folders,
)
from citadelle.pki.store import AUTHORITY, NEXT, Kind, Problem

# Debian's OpenSSL refuses a chain below 112 bits of security; a SHA-256 digest has 32 bytes.
RSA_BITS, CURVE_BITS, DIGEST_BYTES = 2048, 256, 32
RENEW = "« invoke certs.request », puis « invoke certs.import »"
# Python verifies with these flags from 3.13 on, and so does the relay of cancel requests.
INSIDE = ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN


def chain_errors(chain: Chain) -> Iterator[str]:
    """Yield, in French, why a chain is incomplete or too weak; dates are not checked."""
    if not chains.is_root(chain[-1]):
        yield (
            f"chaîne incomplète, il manque le certificat de « {chain[-1].issuer.rfc4514_string()} »"
            " (donnez-les tous, racine comprise)"
        )
    for certificate in chain:
        key = certificate.public_key()
        name = policy.subject(certificate)
        strong_rsa = isinstance(key, rsa.RSAPublicKey) and key.key_size >= RSA_BITS
        strong_curve = isinstance(key, ec.EllipticCurvePublicKey) and key.key_size >= CURVE_BITS
        if not (strong_rsa or strong_curve):
            yield f"la clé de « {name} » n'est ni RSA de {RSA_BITS} bits au moins, ni ECDSA"
        elif not chains.is_root(certificate):
            digest = certificate.signature_hash_algorithm
            if digest is None or digest.digest_size < DIGEST_BYTES:
                yield f"« {name} » n'est pas signé avec SHA-256 ou mieux"


def intermediate_errors(certificate: x509.Certificate) -> Iterator[str]:
    """Yield why a plane's authority cannot issue under this certificate."""
    usage = extension(certificate, x509.KeyUsage)
    if not chains.is_authority(certificate) or (usage and not usage.key_cert_sign):
        yield "signé comme un serveur, et non comme une autorité (CA:TRUE, keyCertSign)"
    elif not extension(certificate, x509.SubjectKeyIdentifier):
        yield "sans identifiant de clé (subjectKeyIdentifier)"


def leaf_errors(cluster: Cluster, spec: CertificateSpec, leaf: x509.Certificate) -> Iterator[str]:
    """Yield why a certificate does not fit this endpoint's spec."""
    if chains.is_authority(leaf):
        yield "signé comme une autorité, et non comme un serveur"
    if ExtendedKeyUsageOID.SERVER_AUTH not in (extension(leaf, x509.ExtendedKeyUsage) or ()):
        yield "sans l'usage « serveur » (extendedKeyUsage serverAuth)"
    found = extension(leaf, x509.SubjectAlternativeName) or x509.SubjectAlternativeName([])
    dns = {name.lower() for name in found.get_values_for_type(x509.DNSName)}
    missing = [name for name in spec.dns if name.lower() not in dns]
    missing += [ip for ip in spec.ips if x509.IPAddress(ip_address(ip)) not in found]
    if missing:
        yield f"il lui manque les noms (SAN) {', '.join(missing)}"
    if others := dns & {*cluster.topology.nodes, LOAD_BALANCERS} - {*spec.dns}:
        yield f"il porte le nom d'un autre nœud ({', '.join(sorted(others))})"


def handshake_error(folder: Folder, shown: ServedChain, anchors: Sequence[x509.Certificate]) -> str:
    """Return why a client of the site, or else a component, would refuse it; empty if none does."""
    with private_files.in_clear(folder.home, shown.key) as key:
        if outside := chains.handshake_error(shown.chain, key, shown.chain[-1:]):
            return outside
        trusted = [*store.trusted(folder.home, folder.plane), *anchors]
        inside = chains.handshake_error(shown.chain, key, trusted, INSIDE)
    return f"entre les composants, {inside}" if inside else ""


def date_errors(chain: Chain, now: datetime, days: int = 0) -> Iterator[str]:
    """Yield an error for each certificate that is not valid from now until ``days`` later."""
    for one in chain:
        name, start, end = policy.subject(one), one.not_valid_before_utc, one.not_valid_after_utc
        if now < start:
            yield f"« {name} » n'est valide qu'à partir du {start:%d/%m/%Y %H:%M} UTC"
        elif end <= now + timedelta(days=days):
            yield f"« {name} » {'a expiré' if end <= now else 'expire'} le {end:%d/%m/%Y}"


def problems(cluster: Cluster, days: int, now: datetime | None = None) -> list[Problem]:
    """Return the imported certificates' problems, including an expiry within ``days``."""
    now = now or datetime.now(UTC)
    return [
        Problem(one.path.name, name, _named(one), f"{name} : {reason}", kind)
        for one in folders(cluster.home)
        if one.read(WANTED)
        for name, reason, kind in _problems(cluster, one, days, now)
    ]


def _named(folder: Folder) -> str:
    return str(folder.file(WANTED).relative_to(folder.home.path))


def _problems(
    cluster: Cluster, folder: Folder, days: int, now: datetime
) -> Iterator[tuple[str, str, Kind]]:
    signed = folder.signed(folder.read(WANTED))
    anchors = folder.read(ANCHORS)
    specs = endpoint_specs(cluster.topology, folder.plane)
    for spec in specs:
        shown = folder.shown(spec.name, WANTED)
        if shown is None:
            remedy = "« invoke certs »" if AUTHORITY in signed else RENEW
            yield spec.name, f"pas de certificat du site ({remedy})", Kind.WRONG
        elif not shown.key.is_file():
            yield spec.name, f"{shown.key.name} est absent, remettez-le du coffre", Kind.WRONG
        else:
            faults = [*leaf_errors(cluster, spec, shown.chain[0]), *chain_errors(shown.chain)]
            if fault := ", ".join(faults) or handshake_error(folder, shown, anchors):
                yield spec.name, f"{fault} ({RENEW})", Kind.WRONG
    for name in signed.keys() & {AUTHORITY, *(spec.name for spec in specs)}:
        # Components ignore an intermediate's dates, so its expiry must not block renewals.
        stops = name != AUTHORITY and any(date_errors(signed[name][:1], now))
        for reason in date_errors(signed[name], now, days):
            yield name, f"{reason} ({RENEW})", Kind.WRONG if stops else Kind.SOON


def expiry_dates(cluster: Cluster) -> dict[str, datetime]:
    """Return the earliest expiry among the site's certificates in service, by folder."""
    found = {}
    for one in folders(cluster.home):
        names = {AUTHORITY, *(spec.name for spec in endpoint_specs(cluster.topology, one.plane))}
        signed = one.signed(one.read(SERVED))
        if dates := [c.not_valid_after_utc for n in names & signed.keys() for c in signed[n]]:
            found[one.path.name] = min(dates)
    return found


def warnings(cluster: Cluster, now: datetime | None = None) -> Iterator[str]:
    """Yield a warning for each folder with a certificate expiring within CERT_RENEW_DAYS."""
    now = now or datetime.now(UTC)
    for name, end in expiry_dates(cluster).items():
        if end <= now + timedelta(days=cluster.settings.cert_renew_days):
            verb = "a expiré" if end <= now else "expire"
            yield f"{name} : un certificat signé par le site {verb} le {end:%d/%m/%Y} : {RENEW}."


def next_ca_is_unsigned(folder: Folder) -> bool:
    """Tell whether a site intermediate is in use and the site has not signed the next CA."""
    states = [folder.signed(folder.read(state)) for state in (WANTED, SERVED)]
    new = store.read(folder.home, folder.plane, NEXT).certificate
    issuing = store.read(folder.home, folder.plane, AUTHORITY).certificate
    return new != issuing and any(AUTHORITY in one and NEXT not in one for one in states)
