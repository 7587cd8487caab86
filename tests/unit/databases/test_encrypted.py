"""Test the reading of dumps that age has encrypted."""

import gzip
import hashlib
import json
import threading
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import pyrage
import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519

from citadelle.base.errors import CitadelleError
from citadelle.commands.db import load_file
from citadelle.databases.dump import encrypted, left_out, obstacles, reader
from citadelle.databases.dump.dump_text import Rows
from citadelle.databases.dump.obstacles import Failure
from citadelle.databases.dump.rewrite import Step
from citadelle.databases.dump.statement import Statement
from citadelle.model.env import identity

SQL = b"SELECT 12345678;\n" * 300_000
SSH_KEY = ed25519.Ed25519PrivateKey.generate().private_bytes(
    serialization.Encoding.PEM, serialization.PrivateFormat.OpenSSH, serialization.NoEncryption()
)


def quiet(_):
    pass


def new_key(folder, content=b""):
    (folder / "key").write_bytes(content or str(pyrage.x25519.Identity.generate()).encode())
    return identity.from_file(str(folder / "key"), "--identity")


def sealed(folder, key, clear=SQL, *, manifest=False, armored=False):
    data = pyrage.encrypt(clear, [one.for_age() for one in key.keys], armored=armored)
    (folder / "dump").write_bytes(data)
    if manifest:
        found = {"format": 1, "database": "dpi", "instant": "2026-01-31T03:00:00Z", "masked": False}
        found |= {"size": len(data), "sha256": hashlib.sha256(data).hexdigest()}
        (folder / "dump.json").write_text(json.dumps(found))
    return folder / "dump"


def flipped(data, at):
    return data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]


@pytest.mark.parametrize("variant", ["age", "ssh", "armored", "gzip"])
def test_a_dump_is_read_in_part_or_whole(tmp_path, variant):
    key, threads = new_key(tmp_path, SSH_KEY * (variant == "ssh")), threading.active_count()
    clear = gzip.compress(SQL) if variant == "gzip" else SQL
    path = sealed(tmp_path, key, clear, manifest=True, armored=variant == "armored")
    dump = reader.DumpFile(None, "", path, identity=key)

    assert encrypted.is_encrypted(path)
    assert reader.verify(path, key, quiet).database == "dpi"
    assert dump.kind is reader.Kind.SQL
    assert b"".join(dump.chunks(quiet)) == SQL
    assert threading.active_count() <= threads


@pytest.mark.parametrize("manifest", [False, True])
@pytest.mark.parametrize(
    ("damage", "cause"),
    [
        (lambda data: data[:0], "est tronqué"),
        (lambda data: data[:50], "est tronqué"),
        (lambda data: data[:-1], "est tronqué"),
        (lambda data: data[: -(len(SQL) % 2**16 + 16)], "est tronqué"),
        (lambda data: flipped(data, 3), "est altéré"),
        (lambda data: flipped(data, 3_000_000), "est altéré"),
        (lambda data: data + b"x", "altéré"),
    ],
)
def test_damage_is_named_and_never_reads_as_the_end(tmp_path, damage, cause, manifest):
    path = sealed(tmp_path, key := new_key(tmp_path), manifest=manifest)
    path.write_bytes(damage(path.read_bytes()))

    with pytest.raises(CitadelleError, match=cause + ".*manifeste" * manifest):
        reader.verify(path, key, quiet)
    with pytest.raises(CitadelleError, match=cause):
        list(reader.DumpFile(None, "", path, identity=key).chunks(quiet))


def test_a_wrong_key_is_named_by_its_public_key(tmp_path):
    path = sealed(tmp_path, new_key(tmp_path), manifest=True)

    with pytest.raises(CitadelleError, match=r"pas chiffré pour la clé de .*\(age1"):
        reader.verify(path, new_key(tmp_path), quiet)


@pytest.mark.parametrize(
    ("text", "cause"),
    [("", "illisible"), ("[]", "illisible"), ("{}", "illisible"), ('{"format": 2}', "récente")],
)
def test_a_manifest_that_cannot_be_read_is_refused(tmp_path, text, cause):
    (tmp_path / "dump.json").write_text(text)

    with pytest.raises(CitadelleError, match=cause):
        encrypted.Manifest.beside(tmp_path / "dump")


def test_skipped_rows_are_not_written_in_clear(tmp_path):
    index = "CREATE UNIQUE INDEX ON u (nom);"
    copy = Step(1, Statement("COPY t FROM stdin;"))
    steps = [copy, Rows(b"Dupont\n", last=True), Step(2, Statement(index))]
    failures = [
        Failure(1, 1, "COPY t", "22P02", message="Dupont", kind=obstacles.ROWS),
        Failure(2, 4, "CREATE INDEX", "23505", message="Dupont", detail="(nom)=(Dupont)"),
    ]

    left_out.write(tmp_path / "x", steps, left_out.without_values(failures), "dpi")

    assert index in (written := (tmp_path / "x").read_text())
    assert "Dupont" not in written


def test_a_preproduction_opens_only_a_dump_that_its_own_manifest_calls_masked(
    certified_cluster, tmp_path, monkeypatch
):
    monkeypatch.setattr(load_file, "Patroni", Mock())
    settings = replace(certified_cluster.settings, load_masked_only="oui")
    site, key = SimpleNamespace(settings=settings, topology=None), new_key(tmp_path)
    path, manifest = tmp_path / "dump", tmp_path / "dump.json"

    def opened():
        return load_file.open_dump(site, path, str(tmp_path / "key"), script=False)

    path.write_bytes(b"SELECT 1;")
    with pytest.raises(CitadelleError, match="pas un dump chiffré"):
        opened()
    sealed(tmp_path, key, b"SELECT 1;")
    with pytest.raises(CitadelleError, match="pas son manifeste"):
        opened()
    sealed(tmp_path, key, b"SELECT 1;", manifest=True)
    with pytest.raises(CitadelleError, match="écrit sans --mask"):
        opened()
    manifest.write_text(manifest.read_text().replace("false", "true"))
    assert opened().path == path
    sealed(tmp_path, key, b"SELECT 2;")
    with pytest.raises(CitadelleError, match="d'après son manifeste"):
        opened()
