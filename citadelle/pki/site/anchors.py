"""Build trust anchors that accept this cluster's site-signed certificates, and no others.

PostgreSQL presents one certificate to applications, poolers and replicas alike. If components
trusted the site's root, they would accept any host of the site named `pg1` or `haproxy`. They get:

- for an intermediate, nothing, or a self-signed copy of it if the site changed its name;
- for the leaves of plane `server`, their issuer's key, cross-certified for their subjects and names
  only (RFC 5280, 4.2.1.10), because libpq cannot be told to trust a leaf;
- for the leaves of plane `admin`, those leaves: Prometheus can trust one, and ignores subjects.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from ipaddress import ip_network

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from citadelle.pki import chains, policy, store
from citadelle.pki.chains import Chain, extension
from citadelle.pki.policy import Pair
from citadelle.pki.site.folder import Folder
from citadelle.pki.store import AUTHORITY, NEXT

# This means « no well-defined expiration date » (RFC 5280, 4.1.2.5); the leaves still expire.
NO_END = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)
Known = Sequence[x509.Certificate]


def needed(folder: Folder, signed: Mapping[str, Chain], known: Known) -> list[x509.Certificate]:
    """Return the anchors that these chains need, reusing known ones where they suffice."""
    found: list[x509.Certificate] = []
    by_signer: dict[tuple[x509.Name, str], list[Chain]] = {}
    for name, chain in signed.items():
        if name in (AUTHORITY, NEXT):
            found += _renamed(store.read(folder.home, folder.plane, name).pair, chain[0], known)
        elif folder.plane == "admin":
            found.append(chain[0])
        else:
            by_signer.setdefault(_subject_and_key(chain[1]), []).append(chain)
    for group in by_signer.values():
        found += _constrained(group[0][1], [chain[0] for chain in group], known)
    return found


def extended(known: Known, new: Known) -> list[x509.Certificate]:
    """Merge the anchors, dropping those that a new one replaces: OpenSSL tries one per issuer."""
    wider = {_subject_and_key(one) for one in new if extension(one, x509.NameConstraints)}
    gone = [one for one in known if one not in new and _subject_and_key(one) in wider]
    gone += [root for root in known if any(policy.is_issued_by(one, root) for one in gone)]
    kept = [one for one in known if one not in gone]
    return list(dict.fromkeys((*kept, *new)))


def _subject_and_key(certificate: x509.Certificate) -> tuple[x509.Name, str]:
    return certificate.subject, chains.key_digest(certificate.public_key())


def _renamed(own: Pair | None, signed: x509.Certificate, known: Known) -> list[x509.Certificate]:
    def identity(one: x509.Certificate) -> tuple[object, ...]:
        # Go compares names byte for byte.
        return (
            one.subject.public_bytes(),
            _subject_and_key(one),
            extension(one, x509.SubjectKeyIdentifier),
        )

    if own is None or identity(own.certificate) == identity(signed):
        return []
    twin = (
        _authority_like(signed, 0)
        .issuer_name(signed.subject)
        .serial_number(x509.random_serial_number())
    )
    found = next((one for one in known if identity(one) == identity(signed)), None)
    return [found or twin.sign(own.key, hashes.SHA256())]


def _constrained(signer: x509.Certificate, leaves: Known, known: Known) -> list[x509.Certificate]:
    """Return a throwaway root, and its name-constrained cross-certificate for ``signer``."""
    names = [name for leaf in leaves for name in _subtrees(leaf)]
    for certificate in known:
        if _subject_and_key(certificate) != _subject_and_key(signer):
            continue
        if limits := extension(certificate, x509.NameConstraints):
            permitted = list(limits.permitted_subtrees or ())
            if set(names) <= set(permitted):
                roots = [root for root in known if policy.is_issued_by(certificate, root)]
                return [*roots, certificate]
            names = permitted + names  # servers present the old leaves until they reload
    key = ec.generate_private_key(policy.CURVE())
    number = x509.random_serial_number()
    title = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"Citadelle site {number:x}")])
    issuers = (extension(leaf, x509.AuthorityKeyIdentifier) for leaf in leaves)
    if any(issuer and issuer.authority_cert_serial_number for issuer in issuers):
        # Such a leaf identifies its issuer by that CA's own issuer and serial (RFC 5280, 4.2.1.1).
        title, number = signer.issuer, signer.serial_number
    identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    root = (
        _authority(title, 1)
        .issuer_name(title)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .add_extension(identifier, critical=False)
    )
    by = x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier)
    cross = (
        _authority_like(signer, 0)
        .issuer_name(title)
        .serial_number(number)
        .add_extension(by, critical=False)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        # OpenSSL enforces it even when not critical. Go cannot check subjects and would refuse a
        # critical one; here, only exporters use Go, and they connect to their own pod's loopback.
        .add_extension(x509.NameConstraints([*dict.fromkeys(names)], None), critical=False)
    )
    return [builder.sign(key, hashes.SHA256()) for builder in (root, cross)]


def _subtrees(leaf: x509.Certificate) -> Iterator[x509.GeneralName]:
    yield x509.DirectoryName(leaf.subject)
    for name in extension(leaf, x509.SubjectAlternativeName) or ():
        if isinstance(name, x509.DNSName):
            yield x509.DNSName(name.value.removeprefix("*."))
        elif isinstance(name, x509.IPAddress):
            yield x509.IPAddress(ip_network(name.value))


def _authority_like(model: x509.Certificate, depth: int) -> x509.CertificateBuilder:
    """Start a CA certificate with the subject, key and key identifier of ``model``."""
    builder = _authority(model.subject, depth).public_key(model.public_key())
    identifier = extension(model, x509.SubjectKeyIdentifier)
    return builder.add_extension(identifier, critical=False) if identifier else builder


def _authority(subject: x509.Name, depth: int) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .not_valid_before(datetime.now(UTC) - policy.CLOCK_SKEW)
        .not_valid_after(NO_END)
        .add_extension(x509.BasicConstraints(ca=True, path_length=depth), critical=True)
        .add_extension(policy.key_usage("key_cert_sign"), critical=True)
    )
