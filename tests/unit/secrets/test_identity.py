"""Test each kind of identity, and that its passphrase or its command is asked for once."""

import os
import pty
import shlex
import subprocess
import sys
from pathlib import Path

import pyrage
import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT
from citadelle.model.env import encryption, identity, keyring
from tests import operator, team
from tests.unit.secrets._homes import read_secrets

PHRASE = "une phrase de passe"


@pytest.mark.parametrize(
    "options",
    [("-N", PHRASE, "-a", "1"), ("-t", "rsa", "-b", "2048", "-m", "PEM", "-N", PHRASE)],
    ids=["ed25519", "rsa"],
)
def test_ssh_key_with_a_passphrase(home, plain_template, tmp_path, monkeypatch, options):
    """Its fingerprint is the one that ssh-keygen shows."""
    denis, asked = team.with_ssh_key(tmp_path, "denis", *options), []
    encryption.add(home, [identity.recipient(denis.recipient.line)])
    denis.acts(monkeypatch)
    monkeypatch.setattr(identity, "_ask", lambda source: asked.append(source) or PHRASE)
    shown = subprocess.check_output(["ssh-keygen", "-lf", f"{denis.file}.pub"], text=True)

    assert (read_secrets(home), asked) == (read_secrets(plain_template), [str(denis.file)])
    assert keyring.operator(home).fingerprint == shown.split()[1]


def test_child_process_opens_the_secrets_with_a_lent_identity(home, tmp_path, monkeypatch):
    """It has no terminal on which to ask for the passphrase, and the loan ends with the block."""
    denis = team.with_ssh_key(tmp_path, "denis", "-N", PHRASE, "-a", "1")
    encryption.add(home, [identity.recipient(denis.recipient.line)])
    denis.acts(monkeypatch)
    monkeypatch.setattr(identity, "_ask", lambda _: PHRASE)

    with identity.lent() as variables:
        assert operator.invoke(home, "secrets.list", **variables).returncode == 0
    assert not Path(variables[identity.FILE_VARIABLE]).exists()


def test_wrong_passphrase_is_not_asked_again(home, tmp_path, monkeypatch):
    """Some callers ignore a first failure to load the cluster."""
    asked = []
    team.with_ssh_key(tmp_path, "denis", "-N", PHRASE, "-a", "1").acts(monkeypatch)
    monkeypatch.setattr(identity, "_ask", lambda source: asked.append(source) or "fausse")
    for _ in range(2):
        with pytest.raises(CitadelleError, match="phrase de passe fausse"):
            read_secrets(home)

    assert len(asked) == 1


@pytest.mark.lengthy
def test_age_key_with_a_passphrase_on_a_terminal(home, alice, tmp_path):
    """Two tasks ask once, without using standard input. With no terminal, they say so."""
    locked = tmp_path / "alice.age"
    locked.write_bytes(pyrage.passphrase.encrypt(alice.file.read_bytes(), PHRASE, armored=True))
    argv = operator.argv("secrets.set", "APP_PASSWORD", "secrets.show", "APP_PASSWORD")
    variables = operator.environment(home, CITADELLE_IDENTITY=str(locked))
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    common = {"cwd": ROOT, "env": variables, "start_new_session": True, **pipes}
    with subprocess.Popen(argv, **common) as process:
        assert b"aucun terminal" in process.communicate(b"")[1]
    ours, theirs = pty.openpty()
    # The first terminal that a session leader opens becomes its controlling terminal.
    attach = "import os, sys; os.open(sys.argv[1], os.O_RDWR); os.execv(sys.argv[2], sys.argv[2:])"
    with subprocess.Popen(
        [sys.executable, "-c", attach, os.ttyname(theirs), *argv], **common
    ) as process:
        assert b"Phrase de passe de" in os.read(ours, 1000)
        os.write(ours, f"{PHRASE}\n".encode())
        said, errors = process.communicate(b"un-nouveau-secret-0123456789\r\n", timeout=600)
    os.close(ours)
    os.close(theirs)

    assert said.endswith(b"\nun-nouveau-secret-0123456789\n"), errors


def test_identity_command_runs_once(home, plain_template, alice, tmp_path, monkeypatch):
    """The command prints the key, as `pass show` would."""
    monkeypatch.delenv(identity.FILE_VARIABLE)
    command = shlex.join(
        ["sh", "-c", 'echo >> "$0/appels"; cat "$1"', str(tmp_path), str(alice.file)]
    )
    monkeypatch.setenv(identity.COMMAND_VARIABLE, command)

    assert read_secrets(home) == read_secrets(plain_template)
    assert (tmp_path / "appels").read_text() == "\n"


@pytest.mark.parametrize(
    ("file", "command", "message"),
    [
        ("", "", "export CITADELLE_IDENTITY="),
        ("{alice}", "true", "n'en définissez qu'une"),
        ("AGE-SECRET-KEY-1SECRET", "", "fichier illisible"),
        ("{bob}.pub", "", "est-ce la clé publique"),
        ("{carole}", "", r"aucun exploitant de trousseau.txt : alice \(age1.*3, bob \(SHA256:.*4"),
        ("", "false", "code 1"),
        ("", "true", "ne donne pas une clé privée"),
        ("", "echo AGE-SECRET-KEY-1SECRET", "ne donne pas une clé privée"),
        ("", "head -3 {bob}", "ne donne pas une clé privée"),
        ("", "/absent", "ne se lance pas"),
        ("", "cat 'x", "guillemet"),
    ],
)
def test_wrong_identity_is_refused_without_showing_a_key(
    home, people, monkeypatch, file, command, message
):
    """The message never repeats what may be a key."""
    files = {one.recipient.name: one.file for one in people}
    monkeypatch.setenv(identity.FILE_VARIABLE, file.format(**files))
    quoted = {name: shlex.quote(str(path)) for name, path in files.items()}
    monkeypatch.setenv(identity.COMMAND_VARIABLE, command.format(**quoted))
    with pytest.raises(CitadelleError, match=message) as error:
        read_secrets(home)

    assert "1SECRET" not in str(error.value)


def test_wrong_recipient_is_refused(alice, bob):
    """A key with a typo would lock its owner out."""
    key = alice.recipient.key
    for wrong in ("", key[:-1], f"{key} a\n{key} b", f"{key} \x1b[2J", "ssh-ed25519 AAAA", "~x/y"):
        with pytest.raises(CitadelleError, match="attendu une clé publique"):
            identity.recipient(wrong)
    for private in (str(alice.file), bob.file.read_text()):
        with pytest.raises(CitadelleError, match="c'est une clé privée"):
            identity.recipient(private)


def test_session_name_keeps_the_key(home, plain_template, alice):
    """PostgreSQL cuts an application_name at 63 bytes."""
    long = keyring.application_name(home, "exploitant:rené@" + "poste" * 20)

    assert (len(long.encode()), long.rpartition("/")[2]) == (63, alice.recipient.key[:16])
    assert keyring.application_name(plain_template, "exploitant:a@b") == "exploitant:a@b"
