"""Send statements and rows to PostgreSQL, and report each failure as a line of JSON.

This program runs in a confined container, with the Python and the psycopg of the primary's image
(loader.py). Unlike psql, it can go on after an error without reading the rows of a failed COPY as
SQL, and it has no meta-commands.

Its input is a line with the connection string, then frames. A frame is a header line, which gives
its kind, two integers, a size and a word, followed by that many bytes.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from typing import IO

from psycopg import pq
from psycopg.pq import DiagnosticField, ExecStatus, TransactionStatus
from psycopg.pq.abc import PGresult

# The integers of a statement are its number and its line, and the word comes back with its failure.
# The kind says what that failure does: the run goes on, stops unless the fault is in the statement
# or its rows, stops inside a transaction (the statement cannot run under a savepoint), or stops.
GO_ON, GO_ON_IF_INVALID, NO_SAVEPOINT, STOP = b"g", b"i", b"n", b"s"
# A block of COPY data; then its end, whose first integer is the number of rows expected, or -1.
ROWS, END_OF_ROWS = b"r", b"e"
# A statement to try if the previous one failed because existing rows violate a constraint.
FALLBACK = b"f"
END = b"z"

VIOLATIONS = ("23503", "23514")
# These classes of SQLSTATE describe the server's condition (PostgreSQL manual, appendix A).
TRANSIENT = ("08", "40", "53", "57", "58", "XX")
# PostgreSQL only warns of a GRANT or a REVOKE that does nothing.
UNGRANTED = (b"01006", b"01007")
LOST, MISCOUNTED = "08006", "rows"
WIDTH = 400

Frame = tuple[bytes, int, int, bytes, bytes]
Error = dict[str, str]


def frame(kind: bytes, data: bytes = b"", number: int = 0, line: int = 0, word: str = "") -> bytes:
    """Encode one frame."""
    return b"%b %d %d %d %b\n%b" % (kind, number, line, len(data), word.encode(), data)


def _frames(pipe: IO[bytes]) -> Iterator[Frame]:
    while header := pipe.readline():
        kind, number, line, size, word = header[:-1].split(b" ")
        if len(data := pipe.read(int(size))) < int(size):
            break
        yield kind, int(number), int(line), data, word
    sys.exit("entrée interrompue")


def _text(data: bytes | None) -> str:
    """Return bytes as Latin-1 text; the reader knows their encoding."""
    return (data or b"")[:WIDTH].decode("latin1")


def _error(result: PGresult) -> Error:
    return {
        "code": _text(result.error_field(DiagnosticField.SQLSTATE)) or LOST,
        "message": _text(
            result.error_field(DiagnosticField.MESSAGE_PRIMARY) or result.error_message
        ),
        "detail": _text(result.error_field(DiagnosticField.MESSAGE_DETAIL)),
        "context": _text(result.error_field(DiagnosticField.CONTEXT)),
    }


def _say(**values: object) -> None:
    sys.stdout.write(json.dumps(values) + "\n")
    sys.stdout.flush()


class _Session:
    def __init__(self, pipe: IO[bytes]) -> None:
        self.link = pq.PGconn.connect(pipe.readline().strip())
        if self.link.status != pq.ConnStatus.OK:
            sys.exit(self.link.error_message.decode(errors="replace"))
        self.link.notice_handler = self._notice
        self.frames, self.rows = _frames(pipe), 0
        self.warning: Error = {}

    def _notice(self, result: PGresult) -> None:
        if result.error_field(DiagnosticField.SQLSTATE) in UNGRANTED:
            self.warning = _error(result)

    def run(self) -> None:
        error: Error = {}
        for kind, number, line, sql, word in self.frames:
            if kind == END:
                _say(rows=self.rows, open=self.link.transaction_status != TransactionStatus.IDLE)
                return
            if kind == FALLBACK:
                if error.get("code") in VIOLATIONS and not self._guarded(sql):
                    _say(unvalidated=number)
            elif kind not in (ROWS, END_OF_ROWS):  # the rows of a COPY that failed are skipped
                error = self._execute(sql) if kind in (STOP, NO_SAVEPOINT) else self._guarded(sql)
                if error:
                    stop = self._must_stop(kind, error["code"])
                    said = {"head": _text(sql), "kind": word.decode(), **error}
                    _say(number=number, line=line, stopped=stop, **said)
                    if stop:
                        return

    def _must_stop(self, kind: bytes, code: str) -> bool:
        lost = self.link.status != pq.ConnStatus.OK or code == MISCOUNTED
        lost |= self.link.transaction_status == TransactionStatus.INERROR
        return lost or kind == STOP or (kind == GO_ON_IF_INVALID and code.startswith(TRANSIENT))

    def _guarded(self, sql: bytes) -> Error:
        """Execute a statement, whose failure does not abort the script's open transaction."""
        if self.link.transaction_status != TransactionStatus.INTRANS:
            return self._execute(sql)
        self.link.exec_(b"SAVEPOINT citadelle")
        error = self._execute(sql)
        if self.link.status == pq.ConnStatus.OK:
            if self.link.transaction_status == TransactionStatus.INERROR:
                self.link.exec_(b"ROLLBACK TO citadelle; RELEASE citadelle")
            else:
                self.link.exec_(b"RELEASE citadelle")
        return error

    def _execute(self, sql: bytes) -> Error:
        error: Error = {}
        self.warning = {}
        expected = -1
        self.link.send_query(sql)
        while result := self.link.get_result():
            if result.status == ExecStatus.FATAL_ERROR:
                error = error or _error(result)
            elif result.status == ExecStatus.COPY_IN:
                expected = self._copy()
            elif result.status == ExecStatus.COPY_OUT:
                while self.link.get_copy_data(0)[0] > 0:
                    continue
            elif (result.command_status or b"").startswith(b"COPY "):
                copied = result.command_tuples or 0
                self.rows += copied
                if expected not in (-1, copied):
                    error = {"code": MISCOUNTED, "message": f"{copied} sur {expected}"}
        return error or self.warning

    def _copy(self) -> int:
        """Send the rows of a COPY, and return how many are expected."""
        kind, expected, _, data, _ = next(self.frames)
        while kind == ROWS:
            self.link.put_copy_data(data)
            kind, expected, _, data, _ = next(self.frames)
        if kind != END_OF_ROWS:
            sys.exit("un COPY n'est pas suivi de ses lignes")
        self.link.put_copy_end()
        return expected


if __name__ == "__main__":
    _Session(sys.stdin.buffer).run()
