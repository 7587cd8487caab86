"""Fill an empty repository from an off-site copy, as it is now or as it was at some time."""

from __future__ import annotations

import shutil
import tempfile
import time
from pathlib import Path

from backup.copies import rclone, rules
from backup.copies.rclone import stamp
from backup.copies.target import DELETED
from backup.repository import file_list, stanzas
from backup.repository.file_list import DUMPS, REPOSITORY

from citadelle.shared.repository_layout import STANZA


def places(kind: str, folder: str, at: float | None) -> list[str]:
    """Return a copy's folder, then those of the files that left it since ``at``, newest first."""
    if kind != "sftp" or not at:
        return [folder]
    later = [name for name in rclone.dated_folders(folder + DELETED) if name >= stamp(at)]
    return [folder, *(f"{folder}{DELETED}/{name}" for name in reversed(later))]


def fetch(kind: str, name: str, at: float | None) -> None:
    """Download a repository: the named one, or the only one."""
    sources = places(kind, _chosen_folder(name, at), at)
    with tempfile.TemporaryDirectory() as info:
        for place in sources:
            rclone.run("copy", "--ignore-times", rclone.IGNORE_ETAG, rclone.INFO_FILES, place, info)
        folders = file_list.folders(_fetched_stanzas(Path(info), at))
        for place in sources:
            options = rclone.only_below([*folders, DUMPS])
            # The bucket shows its objects as they were then; on SFTP, later files are left out.
            if kind == "s3":
                options.append("--checksum")
            elif at:
                options.append(f"--min-age={max(time.time() - at - 1, 0):.0f}s")
            rclone.download(place, REPOSITORY, *options)
        # The info files come last, so an interrupted download is not mistaken for a repository.
        rclone.run("copy", "--ignore-times", info, str(REPOSITORY))


def _chosen_folder(name: str, at: float | None) -> str:
    known = [one for one in rclone.dated_folders(rclone.REMOTE) if not at or one <= stamp(at)]
    if not known:
        raise OSError("aucun dépôt à cette adresse ; --at MOMENT le cherche tel qu'il était alors")
    if not name and len(known) == 1:
        name = known[0]
    if name not in known:
        raise OSError(f"dépôts à cette adresse : {', '.join(known)}. Nommez-en un (--name)")
    return rclone.REMOTE + name


def _fetched_stanzas(info: Path, at: float | None) -> set[str]:
    """Return the stanzas of the downloaded info files, after removing those newer than ``at``."""
    for folder in list(info.glob("*/*")):
        too_recent = at and folder.name > f"main-{stamp(at)}"
        if too_recent or not stanzas.NAME.fullmatch(folder.name):
            shutil.rmtree(folder)
    found = {folder.name for folder in info.glob("*/*")}
    for stanza in found or [STANZA]:
        for path in (info / name for name in rules.info_files(stanza)):
            if not (path.exists() and path.read_bytes().startswith(rules.ENCRYPTED)):
                raise OSError(
                    "elle a été effacée ou altérée ; --at MOMENT la rend comme elle était"
                )
    return found
