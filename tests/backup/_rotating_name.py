"""Run a command while the pods' filter follows a name that changes its address at each answer.

    _rotating_name.py SERVER SERVER_PORT CALLED_PORT KEEP_OPEN COMMAND...

This runs as root in a container. Each address of the name is a local relay to the server. The
last line printed has the command's exit code, and the number of answers that it went through.
"""

import contextlib
import itertools
import socket
import subprocess
import sys
import threading
import time
from ipaddress import IPv4Address

from pod import resolver

ADDRESSES = [IPv4Address(f"192.0.2.{number}") for number in range(1, 21)]
ANSWER_SECONDS = 0.5
BYTES_PER_SECOND = 400_000


def forward(source, sink):
    """Pass one direction of a connection, slowly."""
    with contextlib.suppress(OSError):
        while block := source.recv(65536):
            time.sleep(len(block) / BYTES_PER_SECOND)
            sink.sendall(block)
        sink.shutdown(socket.SHUT_WR)


def relay(listener, server):
    """Pass each connection to the server."""
    while True:
        client, _ = listener.accept()
        upstream = socket.create_connection(server)
        for ends in ((client, upstream), (upstream, client)):
            threading.Thread(target=forward, args=ends, daemon=True).start()


def main(address, port, called_port, keep_open, *command):
    """Give the name a new address twice a second, as if the grace period had passed each time."""
    listener = socket.create_server(("", int(called_port)))
    threading.Thread(target=relay, args=[listener, (address, int(port))], daemon=True).start()
    for one in ADDRESSES:
        subprocess.run(["ip", "address", "add", str(one), "dev", "lo"], check=True)
    # The server's own address plays the virtual one, since its certificate bears it.
    server = resolver.Server(0, "s3.test", int(called_port), address, 0, keep_open == "True")
    resolver.nft(resolver.table([server], [], []))
    resolver.nft(server.rules([ADDRESSES[0]], 0))
    with subprocess.Popen(command) as process:
        for answers in itertools.count(1):
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(ANSWER_SECONDS)
                break
            now = answers * resolver.GRACE_SECONDS
            resolver.nft(server.rules([ADDRESSES[answers % len(ADDRESSES)]], now))
    print(process.returncode, answers)


if __name__ == "__main__":
    main(*sys.argv[1:])
