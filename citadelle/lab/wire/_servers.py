"""A mail relay and a webhook that print what they get, inside a container of the tools' image.

Of a password or a token they print the SHA-256: what they say is a log.
"""

import hashlib
import ssl
import sys
from email import message_from_bytes, policy
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

from aiosmtpd.controller import Controller  # type: ignore[import-not-found]  # the image's
from aiosmtpd.smtp import AuthResult, Envelope  # type: ignore[import-not-found]  # the image's

ADDRESS, MAIL_PORT, WEBHOOK_PORT = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
TLS.minimum_version = ssl.TLSVersion.TLSv1_3
TLS.load_cert_chain("/etc/citadelle/tls/collector.crt", "/etc/citadelle/tls/collector.key")


def tell(*lines: str) -> None:
    """Print them in one piece: a mail and a call that arrive together have a thread each."""
    sys.stdout.write("\n".join((*lines, "")))


def digest(secret: bytes) -> str:
    """Return what tells one secret from another."""
    return hashlib.sha256(secret).hexdigest()


class Mailbox:
    """Prints each message."""

    async def handle_DATA(  # noqa: N802  # the library's name
        self, _server: object, _session: object, envelope: Envelope
    ) -> str:
        """Take one."""
        message = message_from_bytes(envelope.original_content or b"", policy=policy.default)
        body = message.get_body(("plain",))
        text = body.get_content().splitlines() if body else ()
        tell(" ".join(("COURRIEL", *envelope.rcpt_tos, str(message["Subject"]))), *text)
        return "250 OK"


def login(*asked: Any) -> AuthResult:  # noqa: ANN401  # five things, the last two texts
    """Let everybody in, and print who it was."""
    name, password = asked[-1]
    tell(f"COMPTE {name.decode()} {digest(password)}")
    return AuthResult(success=True)


class Webhook(BaseHTTPRequestHandler):
    """Prints each call."""

    def do_POST(self) -> None:
        """Take one; the name is the library's."""
        token = self.headers.get("Authorization", "").removeprefix("Bearer ")
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        tell(f"JETON {digest(token.encode())}", f"WEBHOOK {self.path} {body}")
        self.send_response(200)
        self.end_headers()


# Its TLS begins with the first byte, which is all that its own check asks for before a login.
Controller(
    Mailbox(),
    hostname=ADDRESS,
    port=MAIL_PORT,
    ssl_context=TLS,
    authenticator=login,
    auth_require_tls=False,
    # Its questions are not those that everybody else asks (« Username: »).
    auth_exclude_mechanism=["LOGIN"],
).start()
with HTTPServer((ADDRESS, WEBHOOK_PORT), Webhook) as server:
    server.socket = TLS.wrap_socket(server.socket, server_side=True)
    server.serve_forever()
