"""Command lines of the programs of docker/, in an image of this release or of an earlier one."""

from __future__ import annotations

FOLDER = "/usr/local/lib/citadelle"
# Up to 942d7a4, most programs lay in FOLDER itself.
RUN = 'file=$0/$1; [ -e "$file" ] || file=$0/${1#*/}; shift; exec /usr/bin/python3 "$file" "$@"'


def command(path: str) -> tuple[str, ...]:
    """Return what runs the file that has this path below docker/."""
    return "sh", "-c", RUN, FOLDER, path
