"""Test an LDAP server as PostgreSQL will use it: TLS, bind account and base DN (RFC 4511).

This file uses only the standard library, because it also runs as a script in containers. There it
reads a :class:`Call` as JSON and prints the problem, if any.
"""

from __future__ import annotations

import json
import socket
import ssl
import sys
from typing import NamedTuple

STARTTLS = b"1.3.6.1.4.1.1466.20037"
# These are BER's tags, LDAP's requests, and the two search responses that precede the result.
BOOLEAN, INTEGER, TEXT, ENUMERATED, SEQUENCE = 0x01, 0x02, 0x04, 0x0A, 0x30
BIND, SEARCH, EXTENDED = 0x60, 0x63, 0x77
FOUND = (0x64, 0x73)
# FIRST tags a request's first choice (a password or a name), and PRESENT a presence filter.
FIRST, PRESENT = 0x80, 0x87
LONG = 0x80
ANSWER_BYTES = 65536


class Call(NamedTuple):
    """The parameters of a probe. ``authority`` is PEM. Without ``base``, no search is made."""

    address: str
    port: int
    name: str
    starttls: bool
    authority: str
    suites: str
    seconds: float
    base: str = ""
    account: str = ""
    password: str = ""


def problem(call: Call) -> str:
    """Return why LDAP logins would fail, in French, or an empty string."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.minimum_version = ssl.TLSVersion.TLSv1_2
    tls.set_ciphers(call.suites)
    try:
        tls.load_verify_locations(cadata=call.authority)
    except (ValueError, ssl.SSLError):
        return "LDAP_CA ne contient aucun certificat PEM"
    try:
        return _conversation(call, tls)
    except ssl.SSLCertVerificationError as error:
        return f"son certificat ne va pas avec LDAP_CA et LDAP_NAME ({error.verify_message})"
    except ssl.SSLError as error:
        return f"pas de TLS 1.2 ou 1.3 avec une suite forte sur LDAP_PORT ({error.reason})"
    except (ValueError, IndexError):
        return "ce qui répond n'est pas un annuaire"
    except OSError as error:
        silent = isinstance(error, TimeoutError)
        return f"muet pendant {call.seconds:g} s" if silent else f"injoignable ({error})"


def _conversation(call: Call, tls: ssl.SSLContext) -> str:
    with socket.create_connection((call.address, call.port), call.seconds) as clear:
        if call.starttls and (code := _ask(clear, 1, EXTENDED, _value(FIRST, STARTTLS))):
            return f"il refuse STARTTLS (code LDAP {code})"
        with tls.wrap_socket(clear, server_hostname=call.name) as link:
            proof = _value(TEXT, call.account.encode()) + _value(FIRST, call.password.encode())
            code = _ask(link, 2, BIND, _value(INTEGER, b"\3") + proof)
            if not call.base:  # any answer is enough, even a refused anonymous bind
                return ""
            if code:
                return f"il refuse LDAP_BIND_DN et LDAP_BIND_PASSWORD (code LDAP {code})"
            code = _ask(link, 3, SEARCH, _base_search(call.base))
            return f"LDAP_BIND_DN n'y lit pas LDAP_BASE_DN (code LDAP {code})" if code else ""


def _base_search(base: str) -> bytes:
    """Return a search request for the base entry alone, with no attributes ("1.1")."""
    zeros = (ENUMERATED, ENUMERATED, INTEGER, INTEGER, BOOLEAN)
    return (
        _value(TEXT, base.encode())
        + b"".join(_value(tag, b"\0") for tag in zeros)
        + _value(PRESENT, b"objectClass")
        + _value(SEQUENCE, _value(TEXT, b"1.1"))
    )


def _value(tag: int, content: bytes) -> bytes:
    size = len(content)
    length = bytes([size]) if size < LONG else bytes([LONG + 4]) + size.to_bytes(4, "big")
    return bytes([tag]) + length + content


def _ask(link: socket.socket, number: int, request: int, content: bytes) -> int:
    """Send one request, and return its result code."""
    link.sendall(_value(SEQUENCE, _value(INTEGER, bytes([number])) + _value(request, content)))
    while True:
        tag, size = _read(link, 2)
        if size & LONG:
            size = int.from_bytes(_read(link, size - LONG), "big")
        if tag != SEQUENCE or size > ANSWER_BYTES:
            raise ValueError(tag)
        answer = _inside(message := _read(link, size))
        answer = answer[message[1] :]  # skip the message ID
        if answer[0] not in FOUND:
            return _inside(_inside(answer))[0]


def _inside(value: bytes) -> bytes:
    """Return what follows a tag and its length."""
    return value[2 + (value[1] - LONG if value[1] & LONG else 0) :]


def _read(link: socket.socket, size: int) -> bytes:
    found = b""
    while len(found) < size:
        if not (more := link.recv(size - len(found))):
            raise ValueError(found)
        found += more
    return found


if __name__ == "__main__":
    sys.stdout.buffer.write(problem(Call(*json.load(sys.stdin))).encode())
