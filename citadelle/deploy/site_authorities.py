"""Check the CA files of the site's own servers, by the rules of the program that reads each."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import TypeVar

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import rsa

from citadelle.model.cluster import Cluster
from citadelle.model.network import ldap_auth

Value = TypeVar("Value", bound=x509.ExtensionType)
# Each variable has the path at which its file is delivered, and the variables that name its server.
FILES = {
    "SYSLOG_CA": ("tls/ca-syslog.crt", "syslog_address"),
    "ALERT_CA": ("tls/ca-syslog.crt", "alert_mail_address", "alert_webhook_address"),
    "BACKUP_S3_CA": ("tls/ca-s3.crt", "backup_s3_address"),
    "LDAP_CA": (ldap_auth.AUTHORITY, "ldap_address"),
}
# Debian's OpenSSL refuses shorter keys. Alertmanager and rclone use Go's TLS instead.
OPENSSL, RSA_BITS = ("SYSLOG_CA", "LDAP_CA"), 2048
STRICT = (
    "Python la refuse (RFC 5280), et aucun journal ne partirait. Réémettez-la, avec la même clé et "
    "le même sujet, par « openssl req -x509 -addext keyUsage=critical,keyCertSign,cRLSign … »"
)


def problems(cluster: Cluster) -> dict[str, str]:
    """Return, in French and by variable, why a file in use can authenticate no server."""
    found = {}
    for variable, (_, *addresses) in FILES.items():
        name = getattr(cluster.settings, variable.lower())
        servers = [str(one) for key in addresses if (one := getattr(cluster.settings, key))]
        path = cluster.home.path / name
        # delivery.py reports a file that cannot be read.
        if servers and path.is_file() and (why := refusal(variable, path.read_bytes(), servers)):
            found[variable] = f".env : {variable} = {name} : {why}."
    return found


def refusal(variable: str, content: bytes, servers: list[str]) -> str:
    """Return why none of a file's certificates can vouch for these servers, or ""."""
    try:
        certificates = x509.load_pem_x509_certificates(content)
    except ValueError:
        return "ce n'est pas un certificat PEM (« openssl x509 -inform DER » convertit un .cer)"
    try:
        reasons = [next(_defects(variable, one, servers), "") for one in certificates]
    except (ValueError, UnsupportedAlgorithm, x509.DuplicateExtension):
        return ""  # the consumers accept some encodings that cryptography does not
    return reasons[0] if all(reasons) else ""


def _defects(variable: str, one: x509.Certificate, servers: list[str]) -> Iterator[str]:
    if not one.not_valid_before_utc <= datetime.now(UTC) <= one.not_valid_after_utc:
        period = f"{one.not_valid_before_utc:%d/%m/%Y} au {one.not_valid_after_utc:%d/%m/%Y}"
        yield f"ce certificat ne vaut que du {period} : donnez celui de l'autorité actuelle"
    key = one.public_key()
    if variable in OPENSSL and isinstance(key, rsa.RSAPublicKey) and key.key_size < RSA_BITS:
        yield f"sa clé RSA a moins de {RSA_BITS} bits, et OpenSSL la refuse"
    if variable == "LDAP_CA" and one.issuer != one.subject:
        yield "l'autorité racine n'y est pas, et PostgreSQL en a besoin : ajoutez-la"
    if _names(one, servers):  # the server's own certificate needs to sign nothing
        return
    limits, usage = _extension(one, x509.BasicConstraints), _extension(one, x509.KeyUsage)
    version_1 = one.version is x509.Version.v1
    if not (version_1 or (limits and limits.value.ca)) or (usage and not usage.value.key_cert_sign):
        yield "ce n'est ni une autorité, ni le certificat du serveur : donnez celui qui l'a signé"
    if variable == "SYSLOG_CA" and not version_1:
        needed = {
            "keyUsage": usage,
            "basicConstraints critique": limits and limits.critical,
            "subjectKeyIdentifier": _extension(one, x509.SubjectKeyIdentifier),
        }
        yield from (f"sans {name}, {STRICT}" for name, there in needed.items() if not there)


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
