"""Build command lines for the programs of docker/, in current and older images."""

from __future__ import annotations

PROGRAMS_FOLDER = "/usr/local/lib/citadelle"
# In images up to release 942d7a4, most programs are directly in this folder.
RUN_PROGRAM = (
    'file=$0/$1; [ -e "$file" ] || file=$0/${1#*/}; shift; exec /usr/bin/python3 "$file" "$@"'
)


def program_command(path: str) -> tuple[str, ...]:
    """Return the command that runs docker/``path`` in an image of this or an earlier release."""
    return "sh", "-c", RUN_PROGRAM, PROGRAMS_FOLDER, path
