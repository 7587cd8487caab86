"""Export the backup repository and the cluster's images to a removable disk, and load them back."""

from __future__ import annotations

import hashlib
import hmac
import json
import os
import re
import shutil
import subprocess
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import IO, NamedTuple, cast

from citadelle.backup import backups, fetch, repository
from citadelle.backup.restore_source import Source
from citadelle.base import call_log
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, warn
from citadelle.clients import engine, pgbackrest
from citadelle.clients.oneoff import jobs
from citadelle.clients.oneoff.confined import labels
from citadelle.clients.patroni import Patroni
from citadelle.deploy import containers, images, render
from citadelle.deploy.images import image_build
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.variables import Secret
from citadelle.model.topology import disk_layout
from citadelle.shared.repository_layout import ARCHIVES_FOLDER, REPOSITORY_PATH, STANZA

# This file records the export that a repository was loaded from.
ORIGIN = f"{REPOSITORY_PATH}/backup/export"
# This prints that record, followed by a file name if WAL has arrived since.
UNCHANGED = f"""
[ -e {ORIGIN} ] || exit 0
cat {ORIGIN} && find {REPOSITORY_PATH}/archive -type f -newer {ORIGIN} -print -quit
"""
RESUME = "la même commande reprend où elle en était"

MANIFEST, SIGNATURE = "manifeste.jsonl", "manifeste.hmac"
REPOSITORY, IMAGES, PARTIAL = "depot/", "images.tar", ".partiel"
# File names are validated because they come from the repository's host, which may be compromised.
NAME = re.compile(
    rf"{re.escape(IMAGES)}|{REPOSITORY}((archive|backup)/{STANZA}[-0-9]*|{ARCHIVES_FOLDER})"
    r"(/(?!\.\.?(/|$))[^/\0]+)+"
)
CHUNK_BYTES = 2**20


def write(cluster: Cluster, path: Path, steps: Steps) -> Path:
    """Write a new export in a folder, or finish an interrupted one, and return its path.

    Raises:
        CitadelleError: when the latest data could not be restored from it, or the disk is full.
    """
    if not path.parent.is_dir():
        raise CitadelleError(f"{path.parent} n'existe pas : le disque est-il monté ?")
    source = Source(cluster)
    source.prepare(steps)
    if Patroni(cluster).leader():
        with steps.step("Dernier WAL au dépôt"):
            backups.flush_and_check(cluster)
    if containers.health(cluster)[f"{source.node}-jobs"] in containers.RUNNING:
        with steps.step("Lecture de tout le dépôt (pgbackrest verify)") as report:
            backups.verify(cluster, report)
    else:
        warn("Le dépôt est arrêté : exporté sans « invoke backup.verify ».")
    survey = source.survey(fallback=False)
    if refusal := survey.get("refusal"):
        raise CitadelleError(f"Rien n'est exporté : {refusal}. Voir « invoke backup.check ».")
    known = repository.read(survey)
    for problem in (
        *backups.damage_warnings(known),
        *backups.gap_warnings(known, cluster.settings),
    ):
        warn(problem)
    path.mkdir(exist_ok=True)
    # Only the same repository may resume an export, because another one has different keys.
    work = ExportSet.resumed(path / f"{cluster.name}-{survey['since'] or 0:.0f}{PARTIAL}")
    with steps.step("Sauvegardes et WAL") as report:
        _write_repository(source, work, (survey["plan"]["last"], survey["archived"] or 0), report)
    names = [*images.available(cluster.topology).values()]
    with steps.step("Images du cluster"), _piped(*engine.images.save_command(*names)) as (_, saved):
        work.add(IMAGES, time.time(), saved, lambda _: None)
    notice = render.template("backup/export.txt.j2", s=cluster.settings, images=names)
    (work.folder / "LISEZMOI.txt").write_text(notice, encoding="utf-8")
    with steps.step("Chaque fichier relu sur le disque") as report:
        total = sum(file.size for file in work.files.values())
        work.seal(cluster.settings.backup_keys.values(), _counter(total, report))
    done = work.folder.rename(path / f"{cluster.name}-{datetime.now(UTC):%Y%m%d-%H%M%S}")
    os.sync()
    images.record_export(cluster, done)
    return done


def _write_repository(
    source: Source, work: ExportSet, until: tuple[int, float], report: Callable[[str], None]
) -> None:
    present = {name.removeprefix(REPOSITORY): file.size for name, file in work.files.items()}
    argv = source.reader().stream_command(*pgbackrest.program("repository/file_list"))
    with _piped(*argv) as (asked, answer):
        asked.write(json.dumps([present, *until]).encode())
        asked.close()
        with tarfile.open(fileobj=answer, mode="r|", bufsize=2**20) as stream:
            total, free = int(stream.pax_headers["total"]), shutil.disk_usage(work.folder).free
            _refuse_full(work.folder.parent, free, total)
            count = _counter(total, report)
            for member in stream:
                if member.isfile() and (content := stream.extractfile(member)):
                    work.add(REPOSITORY + member.name, member.mtime, content, count)
        answer.read()


def _refuse_full(path: object, free: int, needed: int) -> None:
    if needed > free:
        raise CitadelleError(
            f"{path} : {free >> 20} Mio libres, {needed >> 20} nécessaires au moins. Faites de la "
            f"place ; {RESUME}."
        )


def load(source: Source, path: Path, steps: Steps) -> None:
    """Fill an empty repository from an export, and load its images if the engine lacks them.

    Raises:
        CitadelleError: for an export that is damaged or another cluster's, or a repository that
            has other backups.
    """
    cluster = source.cluster
    backups.require(cluster.topology)
    export = _opened(cluster, path)
    load_images(cluster, path, steps)
    source.prepare(steps)
    if source.temporary:
        for part, volume in source.volumes.items():
            engine.volumes.create(volume, labels(cluster), owner=disk_layout.owner(part))
    identity = (export.folder / SIGNATURE).read_text().strip()
    writer = source.writer()
    again = writer.run("sh", "-c", UNCHANGED).strip() == identity
    if again and not source.is_empty():
        console.print("Le dépôt a déjà cet export.")
        return
    fetch.refuse_filled(source)
    with steps.step("Sauvegardes et WAL de l'export") as report:
        _load_repository(source, export, report)
    writer.run("sh", "-c", f"cat > {ORIGIN}", stdin=identity.encode())
    fetch.show_restorable(source)


def _opened(cluster: Cluster, path: Path) -> ExportSet:
    """Open an export, with a warning if only a former key vouches for it."""
    with ignoring(CitadelleError):
        return ExportSet.opened(path, cluster.settings.backup_key)
    found = ExportSet.opened(path, *cluster.settings.backup_keys.values())
    warn(
        "Cet export n'est signé que par une ancienne clé : quiconque l'a connue a pu "
        "le modifier, images comprises."
    )
    return found


def load_images(cluster: Cluster, path: Path, steps: Steps) -> None:
    """Load the images of an export, unless the engine already has the cluster's."""
    if images.ready(cluster.topology):
        return
    found = _opened(cluster, path)
    cluster.home.build.mkdir(exist_ok=True)
    # Load from a copy, so that the engine gets the verified bytes even if the disk is faulty.
    with (
        steps.step("Images de l'export"),
        tempfile.NamedTemporaryFile(dir=cluster.home.build) as copy,
    ):
        copy.writelines(found.read(IMAGES))
        copy.flush()
        engine.images.load(Path(copy.name))
    image_build.follow_edition(cluster.topology)
    if not images.ready(cluster.topology):
        warn(
            f"{found.folder} vient d'une autre version de Citadelle : les "
            "images de celle-ci vont être construites, ce qui demande un miroir Debian."
        )


def _load_repository(source: Source, found: ExportSet, report: Callable[[str], None]) -> None:
    """Send the files as one tar stream, with backup.info last, after all others are verified."""
    files = [file for file in found.files.values() if file.name.startswith(REPOSITORY)]
    listing = ("find", REPOSITORY_PATH, "-type", "f", "-printf", f"{REPOSITORY}%P %s %Ts\\n")
    present = {*source.writer().run(*listing).splitlines()}
    files = [one for one in files if f"{one.name} {one.size} {int(one.date)}" not in present]
    total = sum(file.size for file in files)
    free = int(
        source.writer().run("df", "--output=avail", "-B1", f"{REPOSITORY_PATH}/backup").split()[-1]
    )
    _refuse_full(source.node, free, total)
    count = _counter(total, report)
    script = f"umask 027; exec tar --extract --directory={REPOSITORY_PATH}"
    with _piped(*source.writer().command("sh", "-c", script, stdin=True)) as (stream, _):
        # The newest stanza comes first: without it, the repository would seem to end earlier.
        files.sort(key=lambda one: one.name.split("/")[2], reverse=True)
        for file in sorted(files, key=lambda one: one.name.endswith("/backup.info")):
            member = tarfile.TarInfo(file.name.removeprefix(REPOSITORY))
            member.size, member.mtime, member.mode = file.size, file.date, 0o640
            chunks = found.read(file.name)
            checked = [*chunks] if file.name.endswith(".info") else chunks
            stream.write(member.tobuf())
            for chunk in checked:
                count(stream.write(chunk))
            stream.write(bytes(-file.size % tarfile.BLOCKSIZE))
        stream.write(bytes(2 * tarfile.BLOCKSIZE))


@contextmanager
def _piped(*argv: str) -> Iterator[tuple[IO[bytes], IO[bytes]]]:
    """Yield the stdin and the stdout of a command. Raise CitadelleError if it fails."""
    pipe, whole = subprocess.PIPE, False
    with tempfile.TemporaryFile("w+", errors="replace") as errors:
        with (
            suppress(BrokenPipeError, tarfile.TarError),
            call_log.Process[bytes](argv, stdin=pipe, stdout=pipe, stderr=errors) as work,
        ):
            yield cast("IO[bytes]", work.stdin), cast("IO[bytes]", work.stdout)
            whole = True
        if work.returncode or not whole:
            errors.seek(0)
            raise CitadelleError(f"Copie interrompue : {backups.reason(errors.read())} ; {RESUME}.")


def _counter(total: int, report: Callable[[str], None]) -> Callable[[int], None]:
    start, done = time.monotonic(), 0

    def count(size: int) -> None:
        nonlocal done
        done += size
        report(jobs.format_progress(done, total, done, time.monotonic() - start))

    return count


class File(NamedTuple):
    """One line of the manifest. It records the mtime, which a removable disk may not keep."""

    name: str
    size: int
    date: float
    sha256: str


@dataclass
class ExportSet:
    """A complete or partial export: a folder of files, and a manifest signed with each key."""

    folder: Path
    files: dict[str, File] = field(default_factory=dict)

    @classmethod
    def resumed(cls, folder: Path) -> ExportSet:
        """Open an export for writing, keeping the files that were already written in full."""
        folder.mkdir(mode=0o700, exist_ok=True)
        (folder / MANIFEST).touch()
        found = cls(folder)
        for line in (folder / MANIFEST).read_bytes().splitlines():
            with suppress(ValueError, TypeError, OSError):  # a line cut short
                file = File(*json.loads(line))
                if found.path(file.name).stat().st_size == file.size:
                    found.files[file.name] = file
        return found

    @classmethod
    def opened(cls, parent: Path, *keys: Secret) -> ExportSet:
        """Open the export at a path, or the only one under it, and verify its signature."""
        found = [*parent.glob(SIGNATURE)] or sorted(parent.glob(f"*/{SIGNATURE}"))
        if len(found) != 1:
            listed = ", ".join(str(path.parent) for path in found)
            raise CitadelleError(
                f"Plusieurs exports, nommez-en un : {listed}."
                if found
                else f"{parent} : aucun export terminé (« invoke backup.export --to DOSSIER »)."
            )
        text = (found[0].parent / MANIFEST).read_bytes()
        ours, signed = [_signature(text, key) for key in keys], found[0].read_bytes().split()
        if not any(hmac.compare_digest(one, other) for one in ours for other in signed):
            raise CitadelleError(
                f"{found[0].parent} : manifeste modifié, ou export d'un cluster qui a une autre "
                "BACKUP_KEY. Si elle a été remplacée, prenez le coffre de l'époque de cet export "
                "(« invoke vault.import »). Rien n'a été touché."
            )
        rows = (File(*json.loads(line)) for line in text.splitlines())
        return cls(found[0].parent, {file.name: file for file in rows})

    def path(self, name: str) -> Path:
        """Return the path of a file. Raise CitadelleError if the name leads outside the export."""
        path = self.folder.resolve() / name
        if not NAME.fullmatch(name) or path.resolve() != path:
            raise CitadelleError(f"Nom de fichier refusé dans un export : {name}")
        return path

    def add(self, name: str, date: float, content: IO[bytes], count: Callable[[int], None]) -> None:
        """Write a file, then append its line to the manifest."""
        path = self.path(name)
        digest = hashlib.sha256()
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("wb") as file:
            while chunk := content.read(CHUNK_BYTES):
                digest.update(chunk)
                count(file.write(chunk))
        self.files[name] = File(name, path.stat().st_size, date, digest.hexdigest())
        with (self.folder / MANIFEST).open("a") as manifest:
            manifest.write(json.dumps(self.files[name]) + "\n")

    def read(self, name: str) -> Iterator[bytes]:
        """Yield a file's chunks, bypassing the cache. If it is corrupt, raise before the last."""
        digest = hashlib.sha256()
        left = self.files[name].size
        last = b""
        with self.path(name).open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            while chunk := file.read(min(CHUNK_BYTES, left)):
                if last:
                    yield last
                last = chunk
                digest.update(chunk)
                left -= len(chunk)
        if digest.hexdigest() != self.files[name].sha256:
            raise CitadelleError(f"{self.path(name)} est abîmé : disque défaillant ?")
        yield last

    def seal(self, keys: Iterable[Secret], count: Callable[[int], None]) -> None:
        """Verify every file, then sign the manifest. A corrupt file is deleted, to be rewritten."""
        os.sync()
        for name in self.files:
            try:
                for chunk in self.read(name):
                    count(len(chunk))
            except CitadelleError:
                self.path(name).unlink()
                raise
        text = "".join(json.dumps(file) + "\n" for file in self.files.values()).encode()
        (self.folder / MANIFEST).write_bytes(text)
        (self.folder / SIGNATURE).write_bytes(b"".join(_signature(text, k) + b"\n" for k in keys))


def _signature(text: bytes, key: Secret) -> bytes:
    return hmac.new(key.reveal().encode(), text, "sha256").hexdigest().encode()
