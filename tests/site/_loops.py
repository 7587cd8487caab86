"""Create test disks: loop devices backed by files, each with a file system."""

import subprocess
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Disk:
    """A disk's backing file and mount point."""

    file: Path
    path: Path

    def format(self):
        """Create an empty file system on the disk."""
        subprocess.run(["mkfs.ext4", "-qF", "-m0", "-Elazy_journal_init=1", self.file], check=True)

    def mount(self):
        """Mount the disk on a loop device, which is released with its last user."""
        subprocess.run(["mount", "-o", "loop", self.file, self.path], check=True)

    def unmount(self):
        """Unmount the disk, leaving an empty directory on the host's own disk."""
        subprocess.run(["umount", self.path], check=True)


@contextmanager
def disk(folder: Path, name: str, megabytes: int):
    """Yield a mounted disk, backed by a sparse file."""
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
