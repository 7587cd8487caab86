"""Write signing requests (PKCS #10) for the site's CA; their keys never leave ``build/pki``."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import NameOID

from citadelle import pki
from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.model.cluster import Cluster
from citadelle.model.env import private_files
from citadelle.pki import policy, store
from citadelle.pki.site.folder import Folder, endpoint_specs
from citadelle.pki.store import AUTHORITY, NEXT


def write(
    cluster: Cluster, planes: Sequence[str], target: Path, subject: str = "", *, leaves: bool
) -> list[Path]:
    """Write one request for each plane's CA, or for each endpoint; return the files.

    A repeated request keeps its key until the import, so the one already sent stays valid.
    """
    prefix = _subject_prefix(subject)
    pki.require_own(cluster)
    written = []
    for plane in planes:
        folder = Folder(cluster.home, plane)
        for name, request in (_leaves if leaves else _intermediate)(cluster, folder, prefix):
            written.append(target / f"{plane}-{name}.csr")
            files.replace(written[-1], request.public_bytes(Encoding.PEM))
    return written


def common_name(cluster: Cluster, name: str) -> str:
    """Return an endpoint's CN, which sets this cluster's `pg1` apart from any other's."""
    return f"{name}.{pki.fingerprint(cluster.home)}"


def _subject_prefix(subject: str) -> x509.Name:
    try:
        name = x509.Name.from_rfc4514_string(subject)
    except ValueError:
        name = None
    if name is None or name.get_attributes_for_oid(NameOID.COMMON_NAME):
        raise CitadelleError(
            f"--subject {subject} : attendu, sans CN ni espace après les virgules, par exemple "
            "« OU=DSI,O=CHU Exemple,C=FR »."
        )
    return name


def _intermediate(
    cluster: Cluster, folder: Folder, prefix: x509.Name
) -> Iterator[tuple[str, x509.CertificateSigningRequest]]:
    """Yield the request for the plane's CA, or for the next one, which needs it before issuing."""
    pairs = (store.read(cluster.home, folder.plane, name).pair for name in (NEXT, AUTHORITY))
    own = next(pair for pair in pairs if pair)
    subject = x509.Name([*prefix.rdns, *own.certificate.subject.rdns])
    yield "intermediaire", _request(subject, own.key, policy.authority_extensions())


def _leaves(
    cluster: Cluster, folder: Folder, prefix: x509.Name
) -> Iterator[tuple[str, x509.CertificateSigningRequest]]:
    folder.path.mkdir(mode=0o700, exist_ok=True)
    for spec in endpoint_specs(cluster.topology, folder.plane):
        path = folder.key(spec.name)
        if not path.exists():
            pem = store.key_pem(ec.generate_private_key(policy.CURVE()))
            private_files.write(cluster.home, path, pem)
        own = x509.NameAttribute(NameOID.COMMON_NAME, common_name(cluster, spec.name))
        subject = x509.Name([*prefix.rdns, x509.RelativeDistinguishedName([own])])
        key = store.private_key(cluster.home, path)
        yield spec.name, _request(subject, key, policy.leaf_extensions(spec))


def _request(
    subject: x509.Name, key: ec.EllipticCurvePrivateKey, extensions: policy.Extensions
) -> x509.CertificateSigningRequest:
    builder = x509.CertificateSigningRequestBuilder().subject_name(subject)
    for value, critical in extensions:
        builder = builder.add_extension(value, critical=critical)
    return builder.sign(key, hashes.SHA256())
