"""Run Debian's Chromium behind a test proxy that adds the password and sees every host called."""

from __future__ import annotations

import os
import shutil
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit

from citadelle.base import unix_sockets
from citadelle.clients.prometheus import Prometheus

# No such name exists: without the proxy, nothing would answer.
HOST = "supervision.invalid"
PAGE = f"http://{HOST}/user/"
# The page polls every two seconds, so this allows several rounds even on a busy machine.
SEEN_MILLISECONDS = 8000
START_SECONDS = 60
# Chromium calls these domains whatever its options.
OWN = (".google.com", ".googleapis.com")
# These options reduce such calls as far as possible.
QUIET = (
    *("--headless=new", "--no-sandbox", "--disable-gpu", "--no-first-run", "--disable-sync"),
    *("--disable-background-networking", "--disable-component-update", "--disable-extensions"),
    *("--disable-domain-reliability", "--disable-client-side-phishing-detection"),
    "--enable-logging=stderr",
)


def installed() -> str | None:
    """Return the browser's path, if there is one."""
    return shutil.which("chromium")


@dataclass
class Browser:
    """A browser that only our proxy serves; ``elsewhere`` are the other hosts that it asked for."""

    prometheus: Prometheus
    port: int = 0
    elsewhere: set[str] = field(default_factory=set)

    def open(self, scratch: Path, *options: str) -> tuple[str, str]:
        """Load the page for a while, and return its content and its console output."""
        browser = installed()
        assert browser
        proxy = (f"--proxy-server=127.0.0.1:{self.port}", f"--user-data-dir={scratch}")
        seen = f"--virtual-time-budget={SEEN_MILLISECONDS}"
        # Chromium creates a Unix socket in TMPDIR, and aborts if its path is too long.
        environment = os.environ | {"TMPDIR": str(unix_sockets.temporary_folder())}
        done = subprocess.run(
            [browser, *QUIET, *proxy, seen, *options, "--dump-dom", PAGE],
            env=environment, capture_output=True, text=True, check=True, timeout=START_SECONDS,
        )  # fmt: skip
        console = [line for line in done.stderr.splitlines() if ":CONSOLE" in line and HOST in line]
        return done.stdout, "\n".join(console)


@contextmanager
def browser(prometheus: Prometheus) -> Iterator[Browser]:
    """Yield a browser while its proxy runs."""
    found = Browser(prometheus)

    class Proxy(BaseHTTPRequestHandler):
        def do_CONNECT(self) -> None:  # the library's name
            self._refuse(self.path.partition(":")[0])

        def do_GET(self) -> None:  # the library's name
            url = urlsplit(self.path)
            if url.hostname != HOST:
                self._refuse(str(url.hostname))
                return
            answer = prometheus.ask(f"{url.path}?{url.query}" if url.query else url.path)
            self.send_response(answer.status_code)
            for name in ("Content-Type", "Content-Security-Policy", "Location"):
                if name in answer.headers:
                    self.send_header(name, answer.headers[name])
            self.send_header("Content-Length", str(len(answer.content)))
            self.end_headers()
            self.wfile.write(answer.content)

        def _refuse(self, host: str) -> None:
            found.elsewhere |= set() if host.endswith(OWN) else {host}
            self.send_error(403)

        def log_message(self, *_: object) -> None:
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Proxy)
    found.port = server.server_port
    threading.Thread(target=server.serve_forever, daemon=True).start()
    try:
        yield found
    finally:
        server.shutdown()
        server.server_close()
