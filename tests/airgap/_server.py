"""A local HTTP server that can simulate the faults of real mirrors."""

from __future__ import annotations

import base64
import threading
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import TracebackType
from urllib.parse import unquote


@dataclass
class Mirror:
    """An HTTP server for one folder, on 127.0.0.1.

    ``statuses`` maps file names to the error status to return. If ``login`` (``user:password``) is
    set, every request must carry it.
    """

    folder: Path
    statuses: dict[str, int] = field(default_factory=dict)
    login: str = ""
    requests: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        mirror = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                mirror.answer(self)

            def log_message(self, *_: object) -> None:
                """Log nothing, since ``requests`` records each path."""

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.05,))

    def __enter__(self) -> Mirror:
        self._thread.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        tb: TracebackType | None,
    ) -> None:
        self._server.shutdown()
        self._thread.join()
        self._server.server_close()

    @property
    def url(self) -> str:
        """Return the server's address."""
        return f"http://127.0.0.1:{self._server.server_port}"

    def answer(self, handler: BaseHTTPRequestHandler) -> None:
        """Answer one request."""
        path = unquote(handler.path)
        self.requests.append(path)
        file = self.folder / path.lstrip("/")
        expected = f"Basic {base64.b64encode(self.login.encode()).decode()}"
        if self.login and handler.headers.get("authorization") != expected:
            handler.send_error(401)
        elif file.name in self.statuses or not file.is_file():
            handler.send_error(self.statuses.get(file.name, 404))
        else:
            content = file.read_bytes()
            handler.send_response(200)
            handler.send_header("content-length", str(len(content)))
            handler.end_headers()
            handler.wfile.write(content)
