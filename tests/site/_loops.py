"""Create test disks: loop devices backed by files, each with a file system."""

import subprocess
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Disk:
    """One file, and where it is mounted."""

    file: Path
    path: Path

    def format(self):
        """Make it an empty file system."""
        subprocess.run(["mkfs.ext4", "-qF", "-m0", "-Elazy_journal_init=1", self.file], check=True)

    def mount(self):
        """Mount it; the loop device goes when its last user does."""
        subprocess.run(["mount", "-o", "loop", self.file, self.path], check=True)

    def unmount(self):
        """Leave an empty directory of the machine's own disk."""
        subprocess.run(["umount", self.path], check=True)


@contextmanager
def disk(folder: Path, name: str, megabytes: int):
    """Yield one that is mounted; its file takes no more room than what is written."""
    made = Disk(folder / f"{name}.img", folder / name)
    made.path.mkdir()
    with made.file.open("wb") as file:
        file.truncate(megabytes << 20)
    made.format()
    made.mount()
    try:
        yield made
    finally:
        if made.path.is_mount():
            made.unmount()
        made.file.unlink()
