"""Test the copy of a volume between machines, with real tar on two local folders."""

import os
import random
import subprocess
import sys
from types import SimpleNamespace

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients.engine import processes
from citadelle.clients.oneoff import volume_transfer
from citadelle.clients.oneoff.disk_volumes import MOUNT_POINT
from citadelle.clients.oneoff.volume_transfer import Transfer

NAMES = ("a", "-tiret", "deux mots", "ligne\nsuivante", "é", "\\n", "\udcff")


class Folder:
    """A store whose containers are processes on a folder."""

    def __init__(self, path):
        path.mkdir()
        self.path, self.machine = path, SimpleNamespace(name=path.name)

    def mounting(self, _volume, *, read_only):  # noqa: ARG002  # the store's signature
        return self

    def command(self, program, *arguments, stdin):  # noqa: ARG002  # the container's signature
        places = {MOUNT_POINT: str(self.path), f"--directory={MOUNT_POINT}": f"-C{self.path}"}
        program = sys.executable if program == "python3" else program
        return [program, *(places.get(word, word) for word in arguments)]

    def stream_command(self, *argv):
        return [*processes.RELAY, *processes.WRAPPER, *self.command(*argv, stdin=True)]

    def run(self, *argv, stdin, seconds):
        command = self.command(*argv, stdin=True)
        return subprocess.check_output(command, input=stdin, timeout=seconds).decode()

    def content(self):
        found = {}
        for path in self.path.rglob("*"):
            held = path.readlink() if path.is_symlink() else path.is_file() and path.read_bytes()
            date = int(path.stat().st_mtime) if isinstance(held, bytes) else 0
            found[path.relative_to(self.path)] = (held, path.lstat().st_mode, date)
        return found


@pytest.fixture
def ends(tmp_path):
    return Folder(tmp_path / "srv3"), Folder(tmp_path / "srv4")


def _transfer(ends):
    return Transfer(ends[0], "archive-backup1", ends[1], "copie-archive-backup1")


def _change(top, draw):
    """Add, remove or rewrite entries; a rewritten file keeps its size and its date."""
    for _ in range(12):
        folder = top / f"dossier{draw.randrange(3)}"
        folder.mkdir(0o750, exist_ok=True)
        path = folder / draw.choice(NAMES)
        if path.is_symlink() or (path.exists() and draw.random() < 0.3):
            path.unlink()
        elif not path.exists() and draw.random() < 0.2:
            path.symlink_to("/var/lib/pgbackrest/absent")
        else:
            path.write_bytes(draw.randbytes(100))
            os.utime(path, (1000, 1000))


@pytest.mark.parametrize("seed", range(3))
def test_copy_is_exact_after_changes_between_the_passes(ends, seed, monkeypatch):
    """The copy also starts with files of an interrupted command, some of them wrong."""
    monkeypatch.setattr(volume_transfer, "BATCH_FILES", 8)
    draw = random.Random(seed)  # noqa: S311  # a repeatable draw
    transfer = _transfer(ends)
    for end in ends:
        _change(end.path, draw)

    transfer.catch_up(print)
    _change(ends[0].path, draw)
    transfer.finish(print)

    assert ends[1].content() == ends[0].content()


def test_file_that_has_arrived_is_not_sent_again(ends):
    (ends[0].path / "segment").write_text("wal")
    _transfer(ends).catch_up(print)
    arrived = (ends[1].path / "segment").stat().st_ctime_ns

    _transfer(ends).finish(print)

    assert (ends[1].path / "segment").stat().st_ctime_ns == arrived


def test_disk_that_alters_a_file_is_refused(ends, monkeypatch):
    (ends[0].path / "segment").write_text("wal")
    send = Transfer._send

    def send_badly(transfer, names):
        send(transfer, names)
        if "segment" in names:
            before = (ends[1].path / "segment").stat()
            (ends[1].path / "segment").write_text("mal")
            os.utime(ends[1].path / "segment", (before.st_atime, before.st_mtime))

    monkeypatch.setattr(Transfer, "_send", send_badly)

    with pytest.raises(CitadelleError, match=r"diffère de l'original \(segment\)"):
        _transfer(ends).finish(print)
