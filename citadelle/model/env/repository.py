"""Keep an encrypted home in git: which files are shared, and which states of a clone to refuse."""

from __future__ import annotations

import hashlib
import os
import re
import subprocess
from contextlib import suppress
from pathlib import Path

from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import PGDG_KEYS, ROOT, Home
from citadelle.model.catalog import catalog_file

# Besides the keys, operators share the record of what was last applied and of the operations under
# way. compose.yaml is left out: it has digests of files that may hold a short external password.
SHARED_BUILD = (
    "applique",
    "version-appliquee",
    "compose.env",
    "coffre.json",
    "remplacement",
    "rotation.env",
    "depart.json",
    "secours.json",
    "version.json",
)
BEGIN, END = "# Début des lignes de Citadelle\n", "# Fin des lignes de Citadelle\n"
ENCRYPTED = "# Les secrets sont chiffrés : git ne prend que les fichiers nommés ici."
# Any other file may hold a secret in clear: a copy of a key, an identity, an extracted vault.
SHARED = "\n".join(
    (
        ENCRYPTED,
        # Everything is ignored, except what follows.
        "*",
        # The operator's own files.
        "!/.gitignore",
        "!/.gitattributes",
        "!/.env",
        "!/trousseau.txt",
        "!/machines.yml",
        "!/databases.yml",
        "!/*.crt",
        "!/*.md",
        # The certificates and the keys.
        "!/build/",
        "!/build/pki/",
        "!/build/pki/*/",
        "!/build/pki/identite",
        "!/build/pki/*/*.crt",
        "!/build/pki/*/*.key",
        "!/build/copie/",
        "!/build/copie/*",
        "/build/copie/*.partial",
        "!/build/airgap/",
        "!/build/reglages/",
        "!/build/reglages/*",
        "/build/reglages/*.partial",
        "!/build/airgap/citadelle.key",
        "!/build/airgap/citadelle.pub",
        f"!/{PGDG_KEYS}",
        # The deviations that the audit accepts.
        "!/config/",
        "!/config/audit/",
        "!/config/audit/ecarts.yml",
        *(f"!/build/{name}" for name in SHARED_BUILD),
        "",
    )
)
LOCAL = re.compile(
    r"build/(?!pki/|copie/|reglages/|airgap/citadelle\."
    rf"|(?:{'|'.join(map(re.escape, SHARED_BUILD))})$)"
)
LINK_MODE = "120000"
PRIVATE = "# Les secrets sont en clair : git ne doit pas les garder.\n/.env*\n/build/\n/dist/\n"
ATTRIBUTES = "# Citadelle compare ces fichiers octet par octet, fins de ligne comprises.\n* -text\n"
CONFLICT = re.compile(rb"^(?:<{7}|>{7})(?: |\r?$)", re.MULTILINE)
# No shared file may be larger than databases.yml.
SEARCHED_BYTES = catalog_file.LARGEST_BYTES


def share(home: Home) -> None:
    """Let git keep the files that a second operator needs."""
    _set_lines(home, ".gitattributes", ATTRIBUTES)
    _set_lines(home, ".gitignore", SHARED)


def unshare(home: Home) -> None:
    """Have git ignore the secrets, before they are written in clear."""
    _set_lines(home, ".gitignore", PRIVATE)


def is_shared(home: Home) -> bool:
    """Tell whether ``.gitignore`` lets git take the secrets."""
    try:
        return ENCRYPTED.encode() in (home.path / ".gitignore").read_bytes()
    except OSError:
        return False


def key_note(home: Home) -> Path | None:
    """Return the file where a clone notes its data key; None outside a site's repository.

    It is in git's own directory, since a pull can replace any other file, even an ignored one.
    """
    for folder in (home.path, *home.path.parents):
        if folder == ROOT:
            break
        git = folder / ".git"
        with suppress(OSError):
            if git.is_file():  # a worktree or a submodule
                git = folder / os.fsdecode(git.read_bytes()).removeprefix("gitdir:").strip()
            if git.is_dir():
                place = hashlib.sha256(bytes(home.path.relative_to(folder))).hexdigest()[:8]
                return git / f"citadelle-{place}"
    return None


def refuse_foreign(home: Home) -> None:
    """Raise CitadelleError if git brought a link, or a file that each workstation makes itself.

    Through a link, a command would overwrite any file of the operator's, or copy it into git.
    """
    listed = _git(home, "ls-files", "--stage", "-z") if key_note(home) else None
    for entry in os.fsdecode(listed or b"").split("\0"):
        details, _, name = entry.partition("\t")
        is_link = details.startswith(LINK_MODE)
        if is_link or LOCAL.match(name):
            raise CitadelleError(
                f"git suit {name}, qui est {'un lien' if is_link else 'propre à chaque poste'}. "
                "Voyez qui l'a ajouté (« git log -- FICHIER »), puis retirez-le par « git rm »."
            )


def has_content(home: Home, name: str, content: bytes) -> bool:
    """Tell whether git has this very content for a file: it was pulled, committed or staged."""
    return _git(home, "cat-file", "blob", f":./{name}") == content


def is_pushed(home: Home, text: str) -> bool:
    """Tell whether ``.env`` has this text on a remote's branch, as git last saw that branch."""
    refs = _git(home, "for-each-ref", "--format=%(objectname)", "refs/remotes") or b""
    contents = (_git(home, "cat-file", "blob", f"{ref}:./.env") for ref in refs.decode().split())
    return any(text.encode() in (content or b"") for content in contents)


def has_history(home: Home) -> bool:
    """Tell whether a commit ever had ``.env`` or a key."""
    return bool(_git(home, "log", "--all", "-1", "--format=%h", "--", ".env", "build"))


def _set_lines(home: Home, name: str, lines: str) -> None:
    """Replace Citadelle's lines in one of git's files, and keep the operator's own."""
    if home.path == ROOT:  # these files belong to the project, which ignores every secret
        return
    path = home.path / name
    text = path.read_text(encoding="utf-8", errors="surrogateescape") if path.exists() else ""
    own = re.sub(f"{BEGIN}.*?{END}", "", text, flags=re.DOTALL)
    if own and not own.endswith("\n"):
        own += "\n"
    text = own + BEGIN + lines + END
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
    refuse_foreign(home)  # before reading through a link
    paths = (
        home.keyring,
        home.env_file,
        home.machines,
        home.databases,
        *(home.build / name for name in SHARED_BUILD),
        *sorted((*home.pki.glob("*/*"), *home.mirror.glob("*"), *home.path.glob("*.crt"))),
        *sorted(home.secret_settings.glob("*")),
    )
    for path in paths:
        # Whoever needs the file reports that it is unreadable or too large.
        with suppress(OSError), path.open("rb") as file:
            content = file.read(SEARCHED_BYTES)
            if CONFLICT.search(content):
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
