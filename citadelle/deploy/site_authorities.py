"""Check the CA files of the site's own servers, by the rules of the program that reads each."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import TypeVar

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding

from citadelle.base.errors import CitadelleError
from citadelle.model.cluster import Cluster
from citadelle.model.network import ldap_auth
from citadelle.model.parsing import text_files
from citadelle.model.settings import ALERT_SERVERS

Value = TypeVar("Value", bound=x509.ExtensionType)
# Each variable has the path at which its file is delivered, and the variables that name its server.
FILES = {
    "SYSLOG_CA": ("tls/ca-syslog.crt", "syslog_address"),
    "ALERT_CA": ("tls/ca-syslog.crt", *(f"{prefix}_address" for prefix in ALERT_SERVERS)),
    "BACKUP_S3_CA": ("tls/ca-s3.crt", "backup_s3_address"),
    "LDAP_CA": (ldap_auth.AUTHORITY, "ldap_address"),
}
# Debian's OpenSSL refuses shorter keys. Alertmanager and rclone use Go's TLS instead.
OPENSSL, RSA_BITS = ("SYSLOG_CA", "LDAP_CA"), 2048
STRICT = (
    "Python la refuse (RFC 5280), et aucun journal ne partirait. Réémettez-la, avec la même clé et "
    "le même sujet, par « openssl req -x509 -addext keyUsage=critical,keyCertSign,cRLSign … »"
)
# Debian's bundle of every public authority takes less than a quarter of this.
LARGEST_BYTES = text_files.MIB
NOT_PEM = (
    "ce n'est pas un fichier de certificats PEM intact : reprenez l'original, ou convertissez un "
    ".cer par « openssl x509 -inform DER »"
)


def read(path: Path) -> bytes:
    """Return a CA file as it is delivered: its certificates alone, as RFC 7468 writes them.

    Raises:
        OSError: when the file cannot be read.
        CitadelleError: when it is too large, or not in PEM.
    """
    content = text_files.read_bytes(path, LARGEST_BYTES)
    text = content.decode(text_files.codec(content), "ignore")
    try:
        certificates = x509.load_pem_x509_certificates(text.encode())
    except ValueError:
        raise CitadelleError(NOT_PEM) from None
    return b"".join(one.public_bytes(Encoding.PEM) for one in certificates)


def problems(cluster: Cluster) -> dict[str, str]:
    """Return, in French and by variable, why a file in use can authenticate no server."""
    found = {}
    for variable, (_, *addresses) in FILES.items():
        name = getattr(cluster.settings, variable.lower())
        servers = [str(one) for key in addresses if (one := getattr(cluster.settings, key))]
        path = cluster.home.path / name
        if not servers or not path.is_file():
            continue  # delivery.py reports a file that cannot be read
        try:
            why = refusal(variable, read(path), servers)
        except CitadelleError as error:
            why = str(error).removesuffix(".")
        if why:
            found[variable] = f".env : {variable} = {name} : {why}."
    return found


def refusal(variable: str, content: bytes, servers: list[str]) -> str:
    """Return why none of a file's certificates can vouch for these servers, or ""."""
    certificates = x509.load_pem_x509_certificates(content)
    try:
        reasons = [next(_defects(variable, one, servers), "") for one in certificates]
    except (ValueError, UnsupportedAlgorithm, x509.DuplicateExtension):
        return ""  # the consumers accept some encodings that cryptography does not
    return reasons[0] if all(reasons) else ""


def _defects(variable: str, certificate: x509.Certificate, servers: list[str]) -> Iterator[str]:
    start = certificate.not_valid_before_utc
    end = certificate.not_valid_after_utc
    if not start <= datetime.now(UTC) <= end:
        period = f"{start:%d/%m/%Y} au {end:%d/%m/%Y}"
        yield f"ce certificat ne vaut que du {period} : donnez celui de l'autorité actuelle"
    key = certificate.public_key()
    if variable in OPENSSL and isinstance(key, rsa.RSAPublicKey) and key.key_size < RSA_BITS:
        yield f"sa clé RSA a moins de {RSA_BITS} bits, et OpenSSL la refuse"
    if variable == "LDAP_CA" and certificate.issuer != certificate.subject:
        yield "l'autorité racine n'y est pas, et PostgreSQL en a besoin : ajoutez-la"
    if _names(certificate, servers):  # the server's own certificate needs to sign nothing
        return
    limits = _extension(certificate, x509.BasicConstraints)
    usage = _extension(certificate, x509.KeyUsage)
    version_1 = certificate.version is x509.Version.v1
    is_authority = version_1 or (limits and limits.value.ca)
    may_sign = not usage or usage.value.key_cert_sign
    if not (is_authority and may_sign):
        yield "ce n'est ni une autorité, ni le certificat du serveur : donnez celui qui l'a signé"
    if variable == "SYSLOG_CA" and not version_1:
        if not usage:
            yield f"sans keyUsage, {STRICT}"
        if not (limits and limits.critical):
            yield f"sans basicConstraints critique, {STRICT}"
        if not _extension(certificate, x509.SubjectKeyIdentifier):
            yield f"sans subjectKeyIdentifier, {STRICT}"


def _names(one: x509.Certificate, servers: list[str]) -> bool:
    others = _extension(one, x509.SubjectAlternativeName)
    common = one.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
    names = {str(name.value).lower() for name in (others.value if others else common)}
    return any(names & {server, f"*.{server.partition('.')[2]}"} for server in servers)


def _extension(one: x509.Certificate, kind: type[Value]) -> x509.Extension[Value] | None:
    try:
        return one.extensions.get_extension_for_class(kind)
    except x509.ExtensionNotFound:
        return None
