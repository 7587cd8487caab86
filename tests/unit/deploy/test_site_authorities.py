"""Compare the check of SYSLOG_CA with the handshake that the log shipper makes."""

import ssl
import subprocess
import textwrap
from contextlib import suppress

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.deploy import site_authorities
from citadelle.lab.wire import receivers
from tests.unit import factory

SERVER = "syslog.example"
NEW_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")
USAGE = "keyUsage=critical,keyCertSign,cRLSign"


def openssl_request(folder, name, *options):
    files = ("-keyout", f"{name}.key", "-out", f"{name}.crt")
    command = ["openssl", "req", "-x509", *NEW_KEY, "-subj", f"/CN={name}", *files, *options]
    subprocess.run(command, cwd=folder, check=True, capture_output=True)


def handshake_succeeds(folder):
    """Verify as Python 3.13 does by default, whichever version runs the tests."""
    client = ssl.create_default_context(cafile=folder / "ca.crt")
    client.verify_flags |= ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(folder / "server.crt", folder / "server.key")
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = client.wrap_bio(down, up, server_hostname=SERVER), server.wrap_bio(up, down, True)
    try:
        for end in ends * 2:
            with suppress(ssl.SSLWantReadError):
                end.do_handshake()
    except ssl.SSLCertVerificationError:
        return False
    return ends[0].version() is not None


@pytest.mark.parametrize(
    ("extensions", "works"),
    [
        ([USAGE], True),
        ([], False),
        (["keyUsage=digitalSignature"], False),
        ([USAGE, "basicConstraints=CA:TRUE"], False),
        ([USAGE, "basicConstraints=critical,CA:FALSE"], False),
    ],
)
def test_authority_is_refused_when_the_handshake_would_fail(tmp_path, extensions, works):
    openssl_request(tmp_path, "ca", *(word for one in extensions for word in ("-addext", one)))
    leaf = f"subjectAltName=DNS:{SERVER}", "basicConstraints=CA:FALSE"
    signed = "-CA", "ca.crt", "-CAkey", "ca.key", "-addext", leaf[0], "-addext", leaf[1]
    openssl_request(tmp_path, "server", *signed)

    refusal = site_authorities.refusal("SYSLOG_CA", (tmp_path / "ca.crt").read_bytes(), [SERVER])

    assert (handshake_succeeds(tmp_path), not refusal) == (works, works)


def test_plain_authority_is_accepted_for_the_consumers_that_accept_it(tmp_path):
    openssl_request(tmp_path, "ca")
    for variable in ("ALERT_CA", "BACKUP_S3_CA", "LDAP_CA"):
        assert not site_authorities.refusal(variable, (tmp_path / "ca.crt").read_bytes(), [SERVER])


def test_file_in_der_gets_the_command_that_converts_it(tmp_path):
    openssl_request(tmp_path, "ca", "-outform", "DER")

    with pytest.raises(CitadelleError, match="-inform DER"):
        site_authorities.read(tmp_path / "ca.crt")


SAVED = {
    "byte order mark": lambda text: text.encode("utf-8-sig"),
    "utf-16": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "carriage returns": lambda text: text.replace("\n", "\r").encode(),
    "indented": lambda text: textwrap.indent(text, "\xa0 ").encode("cp1252"),
    "one line": lambda text: text.replace("\n", " ").encode(),
    "no line between": lambda text: text.replace("-\n-", "--").encode(),
    "second mark": lambda text: text.replace("-\n-", "-\n\ufeff-").encode(),
    "old label": lambda text: text.replace(" CERT", " X509 CERT").encode(),
}


@pytest.fixture
def two_authorities(tmp_path):
    for name in ("a", "b"):
        openssl_request(tmp_path, name)
    return (tmp_path / "a.crt").read_text() + (tmp_path / "b.crt").read_text()


@pytest.mark.parametrize("save", SAVED)
def test_file_is_delivered_as_openssl_wrote_it(tmp_path, two_authorities, save):
    """Go's encoding/pem finds a block only if its marks are alone on their lines."""
    (tmp_path / "ca.crt").write_bytes(SAVED[save](two_authorities))
    variables = receivers.alert_variables("192.0.2.25") | {"ALERT_CA": "ca.crt"}

    assert site_authorities.read(tmp_path / "ca.crt") == two_authorities.encode()
    assert not site_authorities.problems(factory.cluster(Home(tmp_path), **variables))


def test_file_quoted_in_a_mail_is_refused(tmp_path, two_authorities):
    (tmp_path / "ca.crt").write_text(textwrap.indent(two_authorities, "> "))
    variables = receivers.alert_variables("192.0.2.25") | {"ALERT_CA": "ca.crt"}

    problems = site_authorities.problems(factory.cluster(Home(tmp_path), **variables))

    assert "reprenez l'original" in problems["ALERT_CA"]


def test_private_key_is_not_delivered(tmp_path, two_authorities):
    (tmp_path / "ca.crt").write_text((tmp_path / "a.key").read_text() + two_authorities)

    assert site_authorities.read(tmp_path / "ca.crt") == two_authorities.encode()
