"""Keep the records of `call_log` in one bounded file for each command, or show them live."""

from __future__ import annotations

import logging
import os
import re
import stat
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime

from citadelle.base.call_log import logger
from citadelle.base.progress import printable
from citadelle.base.workspace import Home

STDERR = 2
KEPT_FILES = 100
LARGEST_BYTES = 2**20
# A log that is full keeps this much of its beginning, and this much of its end.
HEAD_BYTES = LARGEST_BYTES // 4
TAIL_BYTES = LARGEST_BYTES // 2
OMISSION = "… des lignes ont été retirées ici, car le journal était plein …\n".encode()
# A name begins with the time, so names sort by age.
NAME = re.compile(r"\d{8}T\d{6}\.\d{6}Z-[a-z.]+\.log")


class _Formatter(logging.Formatter):
    """Write a record on one line, after its time in UTC."""

    def format(self, record: logging.LogRecord) -> str:
        moment = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(record.created))
        return f"{moment}.{record.msecs:03.0f}Z {printable(record.getMessage())}"


class CommandLog(logging.Handler):
    """The log of one command. It stays in memory until `keep` gives it a file."""

    def __init__(self, task: str) -> None:
        super().__init__(logging.INFO)
        self.setFormatter(_Formatter())
        self.file_name = f"{datetime.now(UTC):%Y%m%dT%H%M%S.%fZ}-{task}.log"
        self._content = bytearray()
        self._file: int | None = None
        self._written = 0

    def emit(self, record: logging.LogRecord) -> None:
        """Add a line, and remove the middle of the log if it has become too long."""
        offset = len(self._content)
        self._content += f"{self.format(record)}\n".encode()
        if len(self._content) > LARGEST_BYTES:
            offset = self._content.find(OMISSION)
            if offset < 0:
                offset = self._content.rfind(b"\n", 0, HEAD_BYTES) + 1
            tail = self._content.find(b"\n", -TAIL_BYTES) + 1
            self._content[offset:tail] = OMISSION
        self._write_from(offset)

    def keep(self, home: Home) -> None:
        """Write the log in the home from now on, and delete the oldest logs."""
        if self._file is not None:
            return
        # A full or read-only disk must not stop a command, which may be ending an outage.
        with suppress(OSError), _folder(home, create=True) as folder:
            flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
            self._file = os.open(self.file_name, flags, 0o600, dir_fd=folder)
            _give_to_owner(self._file, home)
            # If the clock has been set back, this log's name is not the last one.
            others = [name for name in _names(folder) if name != self.file_name]
            for name in others[: 1 - KEPT_FILES]:
                os.unlink(name, dir_fd=folder)
        self.acquire()
        try:
            self._write_from(0)
        finally:
            self.release()

    def close(self) -> None:
        """Close the file; a thread that logs later writes nowhere."""
        self.acquire()
        try:
            if self._file is not None:
                os.close(self._file)
                self._file = None
        finally:
            self.release()
        super().close()

    def _write_from(self, offset: int) -> None:
        """Write what has changed from an offset, and what a full disk had refused before it."""
        self._written = min(self._written, offset)
        if self._file is not None:
            with suppress(OSError):
                unwritten = self._content[self._written :]
                self._written += os.pwrite(self._file, unwritten, self._written)
                os.ftruncate(self._file, self._written)


class _LiveView(logging.Handler):
    """Print on standard error."""

    def emit(self, record: logging.LogRecord) -> None:
        # While Rich shows a step, `sys.stderr` leads to standard output, above the spinner. That is
        # right only if both are the terminal.
        stream = sys.stderr if os.isatty(STDERR) else sys.__stderr__
        with suppress(OSError):  # the terminal may have been closed
            print(self.format(record), file=stream, flush=True)


_live_view = _LiveView()
_live_view.setFormatter(_Formatter())


def show_live() -> None:
    """Print every record on standard error, and also the beginning of each call."""
    logger.setLevel(logging.DEBUG)
    logger.addHandler(_live_view)


@contextmanager
def recording(task: str) -> Iterator[None]:
    """Record the calls that the block makes."""
    log = CommandLog(task)
    level = logger.level
    logger.setLevel(level or logging.INFO)
    logger.addHandler(log)
    try:
        yield
    finally:
        logger.removeHandler(log)
        logger.setLevel(level)
        log.close()


def keep(home: Home) -> None:
    """Keep the log of the running command, because that command may change something."""
    for handler in logger.handlers:
        if isinstance(handler, CommandLog):
            handler.keep(home)


def latest(home: Home, count: int) -> dict[str, str]:
    """Return the text of the latest logs by name, or raise OSError."""
    texts = {}
    with suppress(FileNotFoundError), _folder(home) as folder:
        for name in _names(folder)[-count:]:
            flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
            with os.fdopen(os.open(name, flags, dir_fd=folder), "rb") as file:
                texts[name] = file.read(LARGEST_BYTES).decode(errors="replace")
    return texts


@contextmanager
def _folder(home: Home, *, create: bool = False) -> Iterator[int]:
    """Open the folder of the logs. In a home of another account, as under sudo, follow no link."""
    if create:
        home.path.mkdir(parents=True, exist_ok=True)
    flags = os.O_RDONLY | os.O_DIRECTORY
    with ExitStack() as opened:
        folder = os.open(home.path, flags)
        opened.callback(os.close, folder)
        if os.fstat(folder).st_uid != os.geteuid():
            flags |= os.O_NOFOLLOW
        for path, mode in ((home.build, 0o777), (home.command_logs, 0o700)):
            is_new = create and not os.path.lexists(path)
            if is_new:
                with suppress(FileExistsError):  # another command has just created it
                    os.mkdir(path.name, mode, dir_fd=folder)
            folder = os.open(path.name, flags, dir_fd=folder)
            opened.callback(os.close, folder)
            if is_new:
                _give_to_owner(folder, home)
        yield folder


def _names(folder: int) -> list[str]:
    """Return the names of the logs, from the oldest. A link of any kind is not a log."""
    names = []
    for name in filter(NAME.fullmatch, os.listdir(folder)):
        with suppress(FileNotFoundError):  # another command has just deleted it
            details = os.stat(name, dir_fd=folder, follow_symlinks=False)
            if stat.S_ISREG(details.st_mode) and details.st_nlink == 1:
                names.append(name)
    return sorted(names)


def _give_to_owner(file: int, home: Home) -> None:
    """After a command under sudo, the home's owner must still be able to use the logs."""
    if os.geteuid() == 0:
        owner = home.path.stat()
        os.fchown(file, owner.st_uid, owner.st_gid)
