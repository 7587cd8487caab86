"""Log the calls that a command makes, with their durations, and the errors that it ignores.

Only text that the code has chosen is logged: a component's name, a verb, a path of an API and a
place in the code. Arguments, SQL text, input and output never are. `log_file` keeps these records.
"""

from __future__ import annotations

import logging
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from types import FrameType, TracebackType
from typing import Any, AnyStr

from citadelle.base import redaction
from citadelle.base.workspace import PACKAGE

logger = logging.getLogger("citadelle")
logger.addHandler(logging.NullHandler())
logger.propagate = False

# A call is attributed to the nearest code outside these folders, which only pass it on.
_PLUMBING = ("base/", "clients/")
_threads = threading.local()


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
        current.outcome = f"échec, {redaction.error(error)}"
        raise
    finally:
        _threads.in_call = False
        _end(kind, what, start, current.outcome, caller)


class Process(subprocess.Popen[AnyStr]):
    """A process that streams data, and is logged as one call when it has been waited for."""

    def __init__(self, what: str, argv: Sequence[str], **options: Any) -> None:  # noqa: ANN401  # Popen's
        super().__init__(argv, **options)
        self._what = what
        self._caller = _caller()
        self._start = _begin("processus", what)
        self._is_logged = False

    def wait(self, timeout: float | None = None) -> int:
        """Wait for the process, and log its exit code."""
        code = super().wait(timeout)
        if not self._is_logged:
            self._is_logged = True
            _end("processus", self._what, self._start, f"code {code}", self._caller)
        return code


class ignoring(suppress):  # noqa: N801  # it is used as `suppress` is
    """Ignore these errors as ``contextlib.suppress`` does, and log them."""

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> bool:
        is_ignored = bool(super().__exit__(kind, error, traceback))
        if error and is_ignored:
            logger.warning("erreur ignorée : %s [%s]", redaction.error(error), _caller(("base/",)))
        return is_ignored


def _begin(kind: str, what: str) -> float:
    # Only the live view shows this line, which tells what a command is waiting for.
    logger.debug("%s %s…", kind, what)
    return time.monotonic()


def _end(kind: str, what: str, start: float, outcome: str, caller: str) -> None:
    milliseconds = 1000 * (time.monotonic() - start)
    logger.info("%s %s : %s, %.0f ms [%s]", kind, what, outcome, milliseconds, caller)


def _caller(skipped: tuple[str, ...] = _PLUMBING) -> str:
    """Return the nearest line of the package outside these folders, or else its outermost one."""
    place = "?"
    frame: FrameType | None = sys._getframe()
    while frame:
        if frame.f_code.co_filename.startswith(f"{PACKAGE}/"):
            path = Path(frame.f_code.co_filename).relative_to(PACKAGE).as_posix()
            place = f"{path}:{frame.f_lineno} {frame.f_code.co_name}"
            if not path.startswith(skipped):
                break
        frame = frame.f_back
    return place
