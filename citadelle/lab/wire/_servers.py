"""An SMTP server and a webhook that print what they receive; runs in the tools image.

Their output is a log, so they print the SHA-256 of a password or token instead of its value.
"""

import hashlib
import ssl
import sys
from email import message_from_bytes, policy
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

from aiosmtpd.controller import Controller  # type: ignore[import-not-found]  # the image's
from aiosmtpd.smtp import AuthResult, Envelope, Session  # type: ignore[import-not-found]  # the image's

ADDRESS = sys.argv[1]
MAIL_PORT = int(sys.argv[2])
WEBHOOK_PORT = int(sys.argv[3])
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
TLS.minimum_version = ssl.TLSVersion.TLSv1_3
TLS.load_cert_chain("/etc/citadelle/tls/collector.crt", "/etc/citadelle/tls/collector.key")


def emit(*lines: str) -> None:
    """Print the lines in a single write, since the two servers run in separate threads."""
    sys.stdout.write("\n".join((*lines, "")))


def digest(secret: bytes) -> str:
    """Return the SHA-256 of a secret, in hexadecimal."""
    return hashlib.sha256(secret).hexdigest()


class Mailbox:
    """An SMTP handler that prints each message, and is as strict as a usual relay."""

    async def handle_RCPT(  # noqa: N802  # the library's name
        self, _server: object, session: Session, envelope: Envelope, address: str, _options: object
    ) -> str:
        """Refuse a client that greeted without a full name, and the mailbox named "inconnu"."""
        if "." not in session.host_name:
            return "504 5.5.2 Helo command rejected: need fully-qualified hostname"
        if address.startswith("inconnu@"):
            return "550 5.1.1 User unknown"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(  # noqa: N802  # the library's name
        self, _server: object, _session: object, envelope: Envelope
    ) -> str:
        """Print the recipients, subject and body of a message."""
        message = message_from_bytes(envelope.original_content or b"", policy=policy.default)
        body = message.get_body(("plain",))
        text = body.get_content().splitlines() if body else ()
        emit(" ".join(("COURRIEL", *envelope.rcpt_tos, str(message["Subject"]))), *text)
        return "250 OK"


def login(*arguments: Any) -> AuthResult:  # noqa: ANN401  # the last of five is (user, password)
    """Accept any login, and print the user name and the digest of the password."""
    name, password = arguments[-1]
    emit(f"COMPTE {name.decode()} {digest(password)}")
    return AuthResult(success=True)


class Webhook(BaseHTTPRequestHandler):
    """An HTTP handler that prints each request."""

    def do_POST(self) -> None:
        """Print the digest of the bearer token, the path and the body."""
        token = self.headers.get("Authorization", "").removeprefix("Bearer ")
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        emit(f"JETON {digest(token.encode())}", f"WEBHOOK {self.path} {body}")
        self.send_response(200)
        self.end_headers()


# The server uses implicit TLS, so aiosmtpd's check for TLS before a login is not needed.
Controller(
    Mailbox(),
    hostname=ADDRESS,
    port=MAIL_PORT,
    ssl_context=TLS,
    authenticator=login,
    auth_require_tls=False,
    # aiosmtpd's LOGIN prompts differ from the usual ones ("Username:").
    auth_exclude_mechanism=["LOGIN"],
).start()
with HTTPServer((ADDRESS, WEBHOOK_PORT), Webhook) as server:
    server.socket = TLS.wrap_socket(server.socket, server_side=True)
    server.serve_forever()
