"""Parse operators' public keys, and load the identity (private key) of whoever runs the command.

The identity is an age or OpenSSH key. It is read, and its passphrase asked for, once per process.
"""

from __future__ import annotations

import base64
import getpass
import hashlib
import os
import re
import shlex
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import pyrage
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PrivateFormat, PublicFormat

from citadelle.base import environment, memory_file
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.model.parsing import public_keys
from citadelle.shared.dumps import AGE_HEADER

FILE_VARIABLE, COMMAND_VARIABLE = "CITADELLE_IDENTITY", "CITADELLE_IDENTITY_COMMAND"
# An armored age file starts with this (age-encryption.org/v1).
AGE_ARMOR = b"-----BEGIN AGE ENCRYPTED FILE-----"
AGE_SECRET = re.compile(r"^AGE-SECRET-KEY-1\w+", re.MULTILINE)
# This much of a fingerprint tells the keys of a team apart, and fits in an application_name.
SHORT = 16
KINDS = public_keys.KINDS


@dataclass(frozen=True)
class Recipient:
    """An operator's public key, with the name or comment that follows it."""

    key: str
    name: str = field(default="", compare=False)

    @property
    def fingerprint(self) -> str:
        """An age key itself, or the fingerprint that ``ssh-keygen -l`` shows."""
        if self.key.startswith("age1"):
            return self.key
        digest = hashlib.sha256(base64.b64decode(self.key.split()[1])).digest()
        return f"SHA256:{base64.b64encode(digest).decode().rstrip('=')}"

    @property
    def short(self) -> str:
        """The start of the fingerprint."""
        return self.fingerprint[:SHORT]

    @property
    def line(self) -> str:
        """The key and its name, as in ``authorized_keys``."""
        return f"{self.key} {self.name}".strip()

    def for_age(self) -> Any:  # noqa: ANN401  # pyrage has no types
        """Return the key as pyrage takes it."""
        return public_keys.for_age(self.key)

    def __str__(self) -> str:
        return f"{self.name} ({self.short})" if self.name else self.short


@dataclass(frozen=True)
class Identity:
    """The private keys that one source gave, by public key."""

    source: str
    keys: dict[Recipient, Any] = field(repr=False)
    # The same keys as a file without a passphrase would hold them.
    unlocked: bytes = field(repr=False)


def parse_recipient(text: str) -> Recipient | None:
    """Return the recipient on a line, or None if age cannot encrypt to it."""
    return Recipient(*found) if (found := public_keys.parse(text)) else None


def recipient(given: str) -> Recipient:
    """Return the recipient that an option names: a public key, or a file that holds one.

    Raises:
        CitadelleError: without quoting the text, which may be a private key given by mistake.
    """
    text, path = given, os.path.expanduser(given)  # noqa: PTH111  # never raises
    if os.path.isfile(path):  # noqa: PTH113  # an RSA key is too long a name for Path.is_file
        text = Path(path).read_text(encoding="utf-8", errors="replace")
    if "PRIVATE KEY" in text or "AGE-SECRET-KEY" in text:
        raise CitadelleError(
            "--recipient : c'est une clé privée. Donnez sa clé publique (le fichier .pub, ou "
            "« age-keygen -y FICHIER »)."
        )
    lines = [line for line in text.splitlines() if line.strip() and not line.startswith("#")]
    if len(lines) != 1 or (found := parse_recipient(lines[0])) is None:
        raise CitadelleError(
            f"--recipient : attendu {KINDS}, entre guillemets et suivie d'un nom, ou un fichier "
            "qui en contient une seule."
        )
    return found


_loaded: dict[tuple[str, str], Identity | str] = {}
_loading = threading.Lock()


def is_set() -> bool:
    """Tell whether the environment names an identity."""
    return bool(os.environ.get(FILE_VARIABLE) or os.environ.get(COMMAND_VARIABLE))


def current() -> Identity:
    """Return the identity that the environment names.

    Raises:
        CitadelleError: when it cannot be read. The failure is kept too, so as not to ask twice.
    """
    source = os.environ.get(FILE_VARIABLE, ""), os.environ.get(COMMAND_VARIABLE, "")
    with _loading:
        if source not in _loaded:
            try:
                _loaded[source] = _load(*source)
            except CitadelleError as error:
                _loaded[source] = str(error)
    if isinstance(found := _loaded[source], str):
        raise CitadelleError(found)
    return found


@contextmanager
def lent() -> Iterator[dict[str, str]]:
    """Yield the variables with which a child process reads the identity from this one's memory."""
    with os.fdopen(memory_file.create("identite"), "wb") as memory:
        memory.write(current().unlocked)
        memory.flush()
        yield {FILE_VARIABLE: f"/proc/{os.getpid()}/fd/{memory.fileno()}", COMMAND_VARIABLE: ""}


def unattended(path: Path) -> Identity:
    """Return the identity in a file; raise CitadelleError if it needs a passphrase."""

    def refuse(source: str) -> str:
        raise CitadelleError(f"{source} a une phrase de passe, que le timer ne peut pas taper.")

    return _parse(str(path), path.read_bytes(), refuse)


def _load(file: str, command: str) -> Identity:
    if file and command:
        raise CitadelleError(f"{FILE_VARIABLE} et {COMMAND_VARIABLE} : n'en définissez qu'une.")
    if command:
        return _parse(COMMAND_VARIABLE, _printed(command), _ask)
    if not file:
        raise CitadelleError(
            f"Il faut votre clé privée pour les secrets chiffrés : « export {FILE_VARIABLE}="
            f"FICHIER », ou {COMMAND_VARIABLE} (docs/secrets.md)."
        )
    return from_file(file, FILE_VARIABLE)


def from_file(file: str, given_by: str) -> Identity:
    """Return the identity in the file that an option or a variable names."""
    try:
        content = Path(os.path.expanduser(file)).read_bytes()  # noqa: PTH111  # never raises
    except OSError as error:
        # The value is not quoted: it may be the key itself.
        raise CitadelleError(
            f"{given_by} : fichier illisible ({error.strerror}). Donnez le chemin de votre "
            "clé privée."
        ) from None
    return _parse(file, content, _ask)


def _printed(command: str) -> bytes:
    """Run the operator's command without a shell; standard input stays for the task."""
    try:
        done = subprocess.run(  # the operator's own command
            shlex.split(command) or [""],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            env=environment.of_operator(),
            check=False,
        )
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else "guillemet non fermé"
        raise CitadelleError(f"{COMMAND_VARIABLE} ne se lance pas ({reason}).") from None
    if done.returncode:
        raise CitadelleError(
            f"{COMMAND_VARIABLE} a échoué (code {done.returncode}) : essayez cette commande seule."
        )
    return done.stdout


def _ask(source: str) -> str:
    """Ask on the terminal itself: standard input may carry a vault's passphrase or a dump."""
    try:
        os.close(os.open("/dev/tty", os.O_RDWR | os.O_NOCTTY))
        return getpass.getpass(f"Phrase de passe de {source} : ")
    except (OSError, EOFError):
        raise CitadelleError(
            f"{source} a une phrase de passe, et aucun terminal ne l'a donnée. Dans un script, "
            f"employez {COMMAND_VARIABLE} (docs/secrets.md)."
        ) from None


def _parse(source: str, content: bytes, ask: Callable[[str], str]) -> Identity:
    if content.lstrip().startswith((AGE_HEADER, AGE_ARMOR)):
        try:
            content = pyrage.passphrase.decrypt(content.lstrip(), ask(source))
        except pyrage.DecryptError:
            raise _wrong_passphrase(source) from None
    try:
        if b"PRIVATE KEY-----" in content:
            return _ssh_key(source, content.replace(b"\r\n", b"\n"), ask)
        keys = map(pyrage.x25519.Identity.from_str, AGE_SECRET.findall(content.decode()))
        if found := {Recipient(str(key.to_public())): key for key in keys}:
            return Identity(source, found, content)
    except (ValueError, UnsupportedAlgorithm, pyrage.IdentityError):
        pass
    raise CitadelleError(
        f"{source} ne donne pas une clé privée age, ni une clé SSH ed25519 ou RSA : est-ce la "
        "clé publique ?"
    )


def _ssh_key(source: str, content: bytes, ask: Callable[[str], str]) -> Identity:
    """Open the key with cryptography, since pyrage takes no passphrase for an SSH key."""
    openssh = b"OPENSSH PRIVATE KEY" in content
    load = serialization.load_ssh_private_key if openssh else serialization.load_pem_private_key
    try:
        key = load(content, None)
    except (TypeError, ValueError) as error:
        # Before version 45, cryptography reports a missing passphrase by ValueError.
        if isinstance(error, ValueError) and "password" not in str(error):
            raise
        try:
            key = load(content, ask(source).encode())
        except (TypeError, ValueError):
            raise _wrong_passphrase(source) from None
    if not isinstance(key, ed25519.Ed25519PrivateKey | rsa.RSAPrivateKey):
        raise UnsupportedAlgorithm("age has no use for this kind of key")
    public = key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)
    bare = key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, serialization.NoEncryption())
    one = Recipient(public.decode())
    named = replace(one, name=_comment(source, content, one))
    return Identity(source, {named: pyrage.ssh.Identity.from_buffer(bare)}, bare)


def _comment(source: str, content: bytes, public: Recipient) -> str:
    """Return an SSH key's comment: that of its .pub file, or else its own if it is in clear."""
    with ignoring(OSError, ValueError, CitadelleError):
        if (beside := recipient(f"{source}.pub")) == public:
            return beside.name
    with suppress(ValueError, IndexError):
        # The comment is the last string, before a padding of the bytes 1, 2, 3… (PROTOCOL.key).
        data = base64.b64decode(b"".join(content.strip().splitlines()[1:-1]))
        data = data.removesuffix(bytes(range(1, data[-1] + 1)))
        sizes = (n for n in range(1, 200) if data[-n - 4 : -n] == n.to_bytes(4, "big"))
        found = data[len(data) - next(sizes, 0) :].decode()
        return found if found.isprintable() else ""
    return ""


def _wrong_passphrase(source: str) -> CitadelleError:
    return CitadelleError(f"{source} ne s'ouvre pas : phrase de passe fausse, ou fichier abîmé.")
