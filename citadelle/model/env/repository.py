"""Keep an encrypted home in git: which files are shared, and which states of a clone to refuse."""

from __future__ import annotations

import os
import re
import subprocess
from contextlib import suppress

from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT, Home

# Besides the keys, operators share the record of what was last applied and of the operations under
# way. compose.yaml is left out: it has digests of files that may hold a short external password.
SHARED_BUILD = (
    *("applique", "version-appliquee", "compose.env", "coffre.json"),
    *("remplacement", "rotation.env", "secours.json", "version.json"),
)
BEGIN, END = "# Début des lignes de Citadelle\n", "# Fin des lignes de Citadelle\n"
SHARED = "\n".join(
    (
        "# Les secrets sont chiffrés : git garde .env, les clés, et l'état du dernier changement.",
        *("/.env?*", "!/.env", "!/trousseau.txt", "!/*.crt", "/dist/", "/reports/", "/wheels/"),
        *("!/build/", "/build/*", "!/build/pki/", "!/build/pki/**", "!/build/copie/"),
        *("!/build/copie/*", "!/build/airgap/", "/build/airgap/*", "!/build/airgap/citadelle.*"),
        *(f"!/build/{name}" for name in SHARED_BUILD),
        *("/build/pki/server/pg_service.conf", "*.partial", ""),
    )
)
PRIVATE = "# Les secrets sont en clair : git ne doit pas les garder.\n/.env*\n/build/\n/dist/\n"
ATTRIBUTES = "# Citadelle compare ces fichiers octet par octet, fins de ligne comprises.\n* -text\n"
CONFLICT = re.compile(rb"^(?:<{7}|>{7})(?: |\r?$)", re.MULTILINE)


def share(home: Home) -> None:
    """Let git keep the files that a second operator needs."""
    _set_lines(home, ".gitattributes", ATTRIBUTES)
    _set_lines(home, ".gitignore", SHARED)


def unshare(home: Home) -> None:
    """Have git ignore the secrets, before they are written in clear."""
    _set_lines(home, ".gitignore", PRIVATE)


def _set_lines(home: Home, name: str, lines: str) -> None:
    """Replace Citadelle's lines in one of git's files, and keep the operator's own."""
    if home.path == ROOT:  # these files belong to the project, which ignores every secret
        return
    path = home.path / name
    text = path.read_text(encoding="utf-8", errors="surrogateescape") if path.exists() else ""
    own = re.sub(f"{BEGIN}.*?{END}", "", text, flags=re.DOTALL)
    text = own + "\n" * (own[-1:] not in "\n") + BEGIN + lines + END
    files.replace(path, text.encode(errors="surrogateescape"))


def refuse_conflict(name: str, content: bytes) -> None:
    """Raise CitadelleError if a merge left its markers in a file."""
    if found := CONFLICT.search(content):
        line = content.count(b"\n", 0, found.start()) + 1
        raise CitadelleError(
            f"{name} : ligne {line} : conflit de fusion git. Gardez la version qui a été appliquée "
            "au cluster, ou annulez par « git merge --abort » (docs/secrets.md)."
        )


def refuse_conflicts(home: Home) -> None:
    """Check every shared file: with both sides of a conflict, a certificate would still load."""
    paths = (
        *(home.keyring, home.env_file, home.machines, home.databases),
        *(home.build / name for name in SHARED_BUILD),
        *sorted((*home.pki.glob("*/*"), *home.mirror.glob("*"), *home.path.glob("*.crt"))),
    )
    for path in paths:
        with suppress(OSError):  # whoever needs the file reports it
            if CONFLICT.search(content := path.read_bytes()):
                refuse_conflict(os.path.relpath(path, home.path), content)


def is_tracked(home: Home) -> bool:
    """Tell whether git tracks the home's secrets; if git cannot say, a repository there counts."""
    listed = _git(home, "ls-files", "--", ".env", "build")
    if listed is None:
        return home.path != ROOT and (home.path / ".git").exists()
    return bool(listed)


def is_modified(home: Home) -> bool:
    """Tell whether git tracks the home, and has changes to commit there."""
    return bool(_git(home, "ls-files", ".env") and _git(home, "status", "--porcelain", "--", "."))


def _git(home: Home, *arguments: str) -> bytes | None:
    argv = ["git", "--no-optional-locks", "-C", str(home.path), *arguments]
    try:
        return subprocess.run(argv, capture_output=True, check=True).stdout  # fixed
    except (OSError, subprocess.CalledProcessError):
        return None
