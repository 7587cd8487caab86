"""An HTTP proxy that is a test machine's only way to the package mirrors."""

import select
import socket
import socketserver
import subprocess
import threading
from contextlib import contextmanager, suppress
from urllib.parse import urlsplit

LINK, PROXY_ADDRESS, MACHINE_ADDRESS = "citadelle-proxy", "10.207.255.1", "10.207.255.2"
IDLE_SECONDS = 120


class _Handler(socketserver.StreamRequestHandler):
    rbufsize = 0

    def handle(self):
        request = self.rfile.readline()
        method, target, _ = request.decode().split()
        self.server.requests.append((method, target))
        url = urlsplit(f"//{target}" if method == "CONNECT" else target)
        with suppress(OSError), socket.create_connection((url.hostname, url.port or 80)) as server:
            if method == "CONNECT":
                while self.rfile.readline().strip():
                    pass
                self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            else:
                server.sendall(request)
            peers = {server: self.connection, self.connection: server}
            while ready := select.select(peers, [], [], IDLE_SECONDS)[0]:
                if not (data := ready[0].recv(2**16)):
                    return
                peers[ready[0]].sendall(data)


@contextmanager
def serving(machine):
    """Yield the proxy's URL, and the list of the requests that it receives."""
    script = f"""
    ip link add {LINK} type veth peer name proxy netns {machine.pid}
    ip address add {PROXY_ADDRESS}/30 dev {LINK}
    ip link set {LINK} up
    nsenter --target={machine.pid} --net ip address add {MACHINE_ADDRESS}/30 dev proxy
    nsenter --target={machine.pid} --net ip link set proxy up
    """
    try:
        subprocess.run(["sh", "-ec", script], check=True)
        with socketserver.ThreadingTCPServer((PROXY_ADDRESS, 0), _Handler) as server:
            server.requests, server.daemon_threads = [], True
            threading.Thread(target=server.serve_forever, daemon=True).start()
            try:
                yield f"http://{PROXY_ADDRESS}:{server.server_address[1]}", server.requests
            finally:
                server.shutdown()
    finally:
        subprocess.run(["ip", "link", "delete", LINK], check=True)
