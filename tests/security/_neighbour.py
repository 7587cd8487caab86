"""Find which listeners answer a neighbouring machine; this runs there (standard library only)."""

import json
import socket
import ssl
import struct
import sys

SSL_REQUEST = struct.pack("!II", 8, 80877103)
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname, TLS.verify_mode = False, ssl.CERT_NONE


def serves(host: str, port: int, https: bool) -> str:
    """Return a listener's answer to a correct opening, or the name of the error."""
    try:
        with socket.create_connection((host, port), 3) as raw:
            if https:
                return str(TLS.wrap_socket(raw).version())
            raw.sendall(SSL_REQUEST)
            return raw.recv(1).decode() or "fermé"
    except OSError as error:
        return type(error).__name__


print(json.dumps([serves(*place) for place in json.loads(sys.argv[1])]))
