"""Read a home as commands do, and edit it as a person does."""

from __future__ import annotations

import re

from citadelle.model.env import env_file, private_files


def read_secrets(home):
    """Return all that commands read from a home's secrets."""
    settings, paths = env_file.load(home.env_file), private_files.every(home)
    return settings, {path.relative_to(home.path): private_files.read(home, path) for path in paths}


def file_contents(home):
    """Return the bytes of every file but the lock."""
    paths = (path for path in home.path.rglob("*") if path.is_file() and path.suffix != ".lock")
    return {str(path.relative_to(home.path)): path.read_bytes() for path in paths}


def edit(home, name, change):
    """Replace the text after ``NAME=`` by what a function makes of it; return its line number."""
    text = home.env_file.read_text()
    found = re.search(rf"^{name}=(.*)$", text, re.MULTILINE)
    home.env_file.write_text(text[: found.start(1)] + change(found[1]) + text[found.end(1) :])
    return text.count("\n", 0, found.start()) + 1


def flipped(text, place):
    """Return a text with one letter changed."""
    return text[:place] + ("B" if text[place] == "A" else "A") + text[place + 1 :]
