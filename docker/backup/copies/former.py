"""Find the archives that earlier repositories of this cluster left in their folders of a copy.

A repository that is made anew gets a new folder, and starts without any archive.
"""

from __future__ import annotations

from backup.archives import storage
from backup.copies import rclone
from backup.copies.rclone import File
from backup.repository.file_list import DUMPS


def folder_of(name: str) -> str:
    """Return the archive's folder, or that of the rules, in which a file is."""
    return name.removeprefix(f"{DUMPS}/").partition("/")[0]


def archives(own_folder: str) -> dict[str, dict[str, File]]:
    """Return, by earlier folder, the rules and the files of the archives that have not expired."""
    own_name = own_folder.removeprefix(rclone.REMOTE)
    expired = storage.expired()
    by_folder = {}
    for name in rclone.dated_folders(rclone.REMOTE):
        place = rclone.REMOTE + name
        if name < own_name and not _written_since(place, own_name):
            files = rclone.listing(place, *rclone.only_below([DUMPS]))
            by_folder[place] = {
                path: file for path, file in files.items() if folder_of(path) not in expired
            }
    return by_folder


def _written_since(place: str, stamp: str) -> bool:
    """Tell whether a folder still receives backups, and so belongs to another cluster."""
    info_files = rclone.listing(place, "--max-depth=3", rclone.INFO_FILES)
    return any(rclone.stamp(file.modified) > stamp for file in info_files.values())
