"""Log the calls that a command makes, with their durations, and the errors that it ignores.

Only text that the code has chosen is logged: a component's name, a verb, a path of an API and a
place in the code. Arguments, SQL text, input and output never are. `log_file` keeps these records.
"""

from __future__ import annotations

import logging
import re
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from types import FrameType, TracebackType
from typing import Any, AnyStr

from citadelle.base import redaction
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import PACKAGE

logger = logging.getLogger("citadelle")
logger.addHandler(logging.NullHandler())
logger.propagate = False

# A call is attributed to the nearest code outside these folders, which only pass it on.
_PLUMBING = ("base/", "clients/")
_SQL_VERB = re.compile(
    r"\b(SELECT|INSERT|UPDATE|DELETE|TRUNCATE|COPY|CREATE|ALTER|DROP|GRANT|REVOKE|REASSIGN|DO"
    r"|CHECKPOINT|ANALYZE|VACUUM|REINDEX|SHOW|RELOAD|RECONNECT|KILL|SHUTDOWN)\b"
)
_PREFIX = f"{PACKAGE}/"
_threads = threading.local()
EXPECTED_ERRORS = (CitadelleError, OSError, KeyboardInterrupt)


@dataclass
class Call:
    """A call in progress. The caller replaces ``outcome`` when the answer has a status."""

    outcome: str = "ok"


@contextmanager
def call(kind: str, what: str) -> Iterator[Call]:
    """Log one call when it ends. The calls that it makes in turn are left out."""
    current = Call()
    if getattr(_threads, "in_call", False) or not logger.isEnabledFor(logging.INFO):
        yield current
        return
    caller = _caller()
    start = _begin(kind, what)
    _threads.in_call = True
    try:
        yield current
    except BaseException as error:
        status = "échec" if current.outcome == Call.outcome else current.outcome
        current.outcome = f"{status}, {redaction.error(error)}"
        raise
    finally:
        _threads.in_call = False
        _end(kind, what, start, current.outcome, caller)


class Process(subprocess.Popen[AnyStr]):
    """A process that streams data, and is logged as one call when it has been waited for."""

    def __init__(self, argv: Sequence[str], **options: Any) -> None:  # noqa: ANN401  # Popen's
        super().__init__(argv, **options)
        self._what = program_name(argv)
        self._caller = _caller()
        self._start = _begin("processus", self._what)
        self._is_logged = False

    def wait(self, timeout: float | None = None) -> int:
        """Wait for the process, and log its exit code."""
        code = super().wait(timeout)
        self._log(f"code {code}")
        return code

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        super().__exit__(kind, error, trace)
        # After Ctrl-C, Popen does not call `wait`.
        self._log("interrompu")

    def _log(self, outcome: str) -> None:
        if not self._is_logged:
            self._is_logged = True
            _end("processus", self._what, self._start, outcome, self._caller)


class ignoring(suppress):  # noqa: N801  # it is used as `suppress` is
    """Ignore these errors as ``contextlib.suppress`` does, and log them."""

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        is_ignored = bool(super().__exit__(kind, error, trace))
        if error and is_ignored:
            logger.warning("erreur ignorée : %s [%s]", redaction.error(error), _caller(("base/",)))
        return is_ignored


@contextmanager
def errors_logged() -> Iterator[None]:
    """Log the error that ends the block, with the line that raised it."""
    try:
        yield
    except EXPECTED_ERRORS as error:
        text = redaction.error(error)
        if isinstance(error, CitadelleError):
            text = f"{type(error).__name__} : {redaction.own_words(str(error))}"
        frames = reversed(list(traceback.walk_tb(error.__traceback__)))
        logger.error("erreur : %s [%s]", text, _place(frames, ("base/",)))
        raise


def sql_verb(sql: str) -> str:
    """Return the first verb of a script or of a console's command, and no other word of it."""
    verb = _SQL_VERB.search(sql)
    if verb:
        return verb[1]
    # SET comes last, because most scripts begin with it.
    return "SET" if sql.startswith("SET ") else "…"


def program_name(argv: Sequence[str]) -> str:
    """Return the name of a program, or Docker's subcommand, even behind a relay."""
    for rank, word in enumerate(argv):
        if Path(word).name == "docker":
            rest = argv[rank + 1 :]
            return "docker " + next((one for one in rest if not one.startswith("-")), "")
    return Path(argv[0]).name


def _begin(kind: str, what: str) -> float:
    # Only the live view shows this line, which tells what a command is waiting for.
    logger.debug("%s %s…", kind, what)
    return time.monotonic()


def _end(kind: str, what: str, start: float, outcome: str, caller: str) -> None:
    milliseconds = 1000 * (time.monotonic() - start)
    logger.info("%s %s : %s, %.0f ms [%s]", kind, what, outcome, milliseconds, caller)


def _caller(skipped: tuple[str, ...] = _PLUMBING) -> str:
    return _place(traceback.walk_stack(sys._getframe()), skipped)


def _place(frames: Iterable[tuple[FrameType, int]], skipped: tuple[str, ...]) -> str:
    """Return the first line of the package outside these folders, or else its last line."""
    place = "?"
    for frame, line in frames:
        code = frame.f_code
        if code.co_filename.startswith(_PREFIX):
            path = code.co_filename.removeprefix(_PREFIX)
            place = f"{path}:{line} {code.co_name}"
            if not path.startswith(skipped):
                break
    return place
