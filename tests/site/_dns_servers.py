"""A DNS server, and TLS servers on two addresses; run in a container by _dns.py.

The DNS listens on the first address and reads /tmp/zone for each question; without that file it
answers nothing. The others print who sent them something, and answer « ? » with their address.
"""

import json
import socket
import ssl
import struct
import sys
import threading
from contextlib import suppress
from pathlib import Path

ADDRESSES, PORTS = sys.argv[1].split(","), sys.argv[2].split(",")
ZONE = Path("/tmp/zone")  # the container's tmpfs


def answer(question):
    """Return the answer to a question (RFC 1035, 4.1)."""
    at, labels = 12, []
    while size := question[at]:
        labels.append(question[at + 1 : at + 1 + size].decode())
        at += size + 1
    name = ".".join(labels)
    sys.stdout.write(f"QUESTION {name}\n")
    found = json.loads(ZONE.read_text()).get(name)
    records = [
        struct.pack("!HHHIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(address)
        for address in found or ()
        if question[at + 1 : at + 3] == b"\0\1"
    ]
    head = struct.pack("!HHHHH", 0x8180 if found else 0x8183, 1, len(records), 0, 0)
    return question[:2] + head + question[12 : at + 5] + b"".join(records)


def talk(raw, peer):
    """Serve one connection, answering a POST as a webhook would."""
    address, port = raw.getsockname()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("/pki/collector.crt", "/pki/collector.key")
    with suppress(OSError), tls.wrap_socket(raw, server_side=True) as link:
        if first := link.recv(65536):
            sys.stdout.write(f"RECU {address}:{port} de {peer[0]}\n")
        if first.startswith(b"POST"):
            link.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
        elif first == b"?":
            link.sendall(address.encode())
        while link.recv(65536):
            pass


def serve(server):
    """Accept connections for ever."""
    while True:
        threading.Thread(target=talk, args=server.accept()).start()


for one in ADDRESSES:
    for number in filter(None, PORTS):
        threading.Thread(target=serve, args=[socket.create_server((one, int(number)))]).start()
with socket.socket(type=socket.SOCK_DGRAM) as dns:
    dns.bind((ADDRESSES[0], 53))
    sys.stdout.write("PRET\n")
    while True:
        asked, client = dns.recvfrom(512)
        with suppress(OSError, ValueError):
            dns.sendto(answer(asked), client)
