"""Run docker/backup/mirror.py without a cluster, on a folder laid out like a repository."""

import contextlib
import hashlib
import json
import os
import secrets
import shutil
import socket
import threading
import time

import jinja2

from citadelle.base.waiting import wait_until
from citadelle.base.workspace import ROOT
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import UNLISTED, Bind, Confined, Tmpfs
from citadelle.clients.oneoff.jobs import PROGRAMS_FOLDER
from tests.backup._repository import PLACE
from tests.backup._sftp import OWN_ACCOUNT
from tests.standalone import SHARED

MADE, FOLDER = "946684800", "20000101-000000"
COPY = f"copie:{FOLDER}"
KEY = f"dpi-{hashlib.sha256(b'dpi').hexdigest()[:12]}"
SECONDS = 300
MIRROR = """
from backup import mirror
from backup.copies import object_lock
mirror.COPY_SECONDS = mirror.RETRY_SECONDS = {}
object_lock.COPIED_PART = "5M"
mirror.main([])
"""
READ_BACK = """
from backup.mirror import COPIES, READ_BACK, Reader, Status, Target, own_folder
status = Status(COPIES / "{0}.json", {1})
Reader(status, {2}).read(Target("{0}", own_folder(), READ_BACK))
"""


class Link:
    """A relay to a server. It counts the bytes sent, and its connections share one ``rate``."""

    def __init__(self, address, port):
        self.rate, self.sent = float("inf"), 0
        self._server, self._free_at, self._mutex = (address, port), 0, threading.Lock()
        self._listener = socket.create_server((address, 0))
        self.port = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self):
        """Refuse new connections."""
        with self._listener, contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                threading.Thread(target=self._relay, args=[client], daemon=True).start()

    def _relay(self, client):
        with client, socket.create_connection(self._server) as server:
            answers = threading.Thread(target=self._pass, args=[server, client], daemon=True)
            answers.start()
            self._pass(client, server, limited=True)
            answers.join()

    def _pass(self, source, sink, *, limited=False):
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while block := source.recv(4096):
                if limited:
                    self._wait_turn(len(block))
                sink.sendall(block)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def _wait_turn(self, size):
        with self._mutex:
            now = time.monotonic()
            self.sent += size
            self._free_at = max(self._free_at, now) + size / self.rate
            delay = self._free_at - now
        if delay:
            time.sleep(delay)


def encrypted(size=64):
    """Return bytes with the shape of a file that pgBackRest has encrypted."""
    return b"Salted__" + os.urandom(size - 8)


class Site:
    """A repository and its copy. A file's name is its path in the repository."""

    def __init__(self, image, folder, kind, server, made=MADE):
        self.image, self.kind, self.server = image, kind, server
        self.copy_name = time.strftime("%Y%m%d-%H%M%S", time.gmtime(int(made)))
        self.code = ROOT / "docker/backup"
        self.root, self.conf, self.state = (folder / n for n in ("repository", "conf", "copies"))
        for path in (self.root, self.conf / "tls", self.state):
            path.mkdir(parents=True)
        self.keep_deleted_files(days=28)
        self.link, self.bucket = Link(server.address, server.port), secrets.token_hex(4)
        if kind == "sftp":
            server.describe(self.conf, self.link.port)
        else:
            header = "x-amz-bucket-object-lock-enabled: true"
            assert server.ask("PUT", self.bucket, "", header)[0] == 200
            server.lock(self.bucket, "COMPLIANCE", days=1)
            shutil.copy(server.authority, self.conf / "tls/ca-s3.crt")
            self.use_account("basic")
        self.write("backup/main/made", made.encode())

    def keep_deleted_files(self, days):
        """Set how long the SFTP server keeps a file that has left the copy."""
        text = f"[mirror]\nkind = {self.kind}\nkeep_days = {days}\ncheck_mb = 1024\n"
        (self.conf / "mirror.ini").write_text(text)

    def use_account(self, name):
        """Render the product's rclone.conf for an account of the S3 server."""
        settings = {
            "certificate_name": lambda _: self.server.address,
            "backup_s3_port": self.link.port,
            "backup_s3_region": "us-east-1",
            "backup_s3_key": name,
            "backup_s3_secret": {"reveal": lambda: self.server.secret},
            "backup_s3_bucket": self.bucket,
        }
        template = jinja2.Template((ROOT / "config/backup/s3.conf.j2").read_text())
        (self.conf / "rclone.conf").write_text(template.render(s=settings))

    def write(self, name, content):
        """Write a file, and return its name."""
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_bytes(content)
        return name

    def flip(self, name):
        """Change a bit of a file and not its time, as a failing disk does."""
        path = self.root / name
        before, content = path.stat(), path.read_bytes()
        path.write_bytes(content[:-1] + bytes([content[-1] ^ 1]))
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))

    def add_info(self, part, stanza="main"):
        """Write a new version of an info file."""
        content = encrypted()
        self.write(f"{part}/{stanza}/{part}.info.copy", content)
        return self.write(f"{part}/{stanza}/{part}.info", content)

    def add_segment(self, number, stanza="main"):
        """Archive a segment."""
        name = f"00000001{number:016X}-{'a' * 40}.zst"
        return self.write(f"archive/{stanza}/17-1/{name[:16]}/{name}", encrypted())

    def add_backup(self, label, size=64):
        """Add a finished backup, and return its bundle."""
        bundle = self.write(f"backup/main/{label}/bundle/1", encrypted(size))
        self.write(f"backup/main/{label}/backup.manifest", encrypted())
        self.add_info("backup")
        return bundle

    def record_expiry(self, label, first_segment):
        """Stand for the retention, which test_losses.py runs."""
        record = {"label": label, "first_segments": {"1": f"00000001{first_segment:016X}"}}
        self.write("backup/main/retention.json", json.dumps(record).encode())

    def add_archive(self, month, size=64):
        """Add an archive of the database dpi, and return its dump."""
        dump, roles = os.urandom(size), os.urandom(32)
        manifest = dict.fromkeys(("postgresql", "pg_dump", "citadelle"), "1")
        manifest |= {"database": "dpi", "instant": f"{month}-01T00:00:00+00:00"}
        manifest |= {"size": size, "sha256": hashlib.sha256(dump).hexdigest()}
        manifest["roles"] = {"size": len(roles), "sha256": hashlib.sha256(roles).hexdigest()}
        name = f"backup/archives/{KEY}.{month}.{manifest['sha256'][:8]}/base.dump.age"
        self.write(name, dump)
        self.write(f"{name}.roles.age", roles)
        self.write(f"{name}.json", json.dumps(manifest).encode())
        return name

    def container(self, *, read_only=False):
        """Return a container with the memory and process limits of docker/compose.yaml.j2."""
        mounts = [
            Bind(str(self.code), f"{PROGRAMS_FOLDER}/backup", read_only=True),
            SHARED,
            Bind(str(self.conf), "/etc/citadelle", read_only=True),
            Bind(str(self.root), PLACE, read_only),
            Bind(str(self.state), "/var/lib/copies"),
            Tmpfs(owner=os.getuid()),
        ]
        environment = {"AWS_EC2_METADATA_DISABLED": "true", "HOME": "/tmp"}
        if self.kind == "s3":
            environment["RCLONE_CA_CERT"] = "/etc/citadelle/tls/ca-s3.crt"
        limits = {"memory_mb": 1024, "processes": 128}
        fields = {"mounts": mounts, "environment": environment, "labels": UNLISTED}
        return Confined(self.image, "host", OWN_ACCOUNT, **fields, **limits)

    def python(self, script):
        """Run a script beside the repository, and return its output."""
        return self.container().run("python3", "-c", script, seconds=SECONDS)

    def rclone(self, *words, stdin=None):
        """Run rclone with the access to the copy."""
        argv = ("rclone", "--config=/etc/citadelle/rclone.conf", *words)
        return self.container().run(*argv, stdin=stdin, seconds=SECONDS)

    def command(self, *words):
        """Run `fetch` or `repair`, and return its last report."""
        argv = ("python3", f"{PROGRAMS_FOLDER}/backup/mirror.py", *words)
        return json.loads(self.container().run(*argv, seconds=SECONDS).splitlines()[-1])

    @contextlib.contextmanager
    def copying(self, pause=2):
        """Keep the copy with this pause between two passes, then kill the container."""
        name = f"citadelle-offsite-{secrets.token_hex(4)}"
        self.container(read_only=True).detach(name, "python3", "-c", MIRROR.format(pause))
        try:
            yield name
        finally:
            print(engine.cli.docker("logs", name, show_stderr=True))
            engine.cli.docker("rm", "--force", name)

    def wait_for(self, field, since):
        """Wait until a date of the status is after ``since``; fail at the first error."""
        path = self.state / f"{self.kind}.json"

        def pending():
            found = json.loads(path.read_text()) if path.exists() else {}
            assert not found.get("error"), found
            return None if found.get(field, 0) > since else str(found)

        wait_until(pending, "Copie", SECONDS)

    def copy(self):
        """Run one pass of each worker."""
        started = time.time()
        with self.copying(pause=SECONDS):
            self.wait_for("complete", started)

    def read_back(self, *, days_later, daily_bytes=2**30):
        """Run the pass that reads the copy back, as it would once these days have passed."""
        path = self.state / f"{self.kind}.json"
        stored = json.loads(path.read_text())
        worker = stored["workers"]["read_back"]
        for field in worker.keys() & {"created", "began", "read_at"}:
            worker[field] -= days_later * 86400
        path.write_text(json.dumps(stored))
        self.python(READ_BACK.format(self.kind, list(stored["workers"]), daily_bytes))

    def status(self):
        """Return the status as the repository reports it to the operator's commands."""
        call = f"copy_status(stored(COPIES / '{self.kind}.json'))"
        script = "import json; from backup.repository.contents import COPIES, copy_status, stored"
        return json.loads(self.python(f"{script}; print(json.dumps({call}))"))

    def arrived_backups(self):
        """Return the labels of the backups from which the copy says that it can be restored."""
        call = f"_reported(stored(COPIES / '{self.kind}.json'), 'arrived')"
        script = "from backup.repository.contents import COPIES, stored\n"
        script += "from backup.repository.copy_reports import _reported"
        return self.python(f"{script}; print(*{call})").split()

    def copied(self):
        """Download the copy, and return the checksum of each file."""
        place = f"copie:{self.copy_name}"
        rows = self.rclone("hashsum", "sha256", "--download", "--exclude=/verrou/**", place)
        pairs = (row.split(maxsplit=1) for row in rows.splitlines())
        return {name: digest for digest, name in pairs}

    def local(self):
        """Return the checksum of each file of the repository, except its state files."""
        paths = (*self.root.glob("*/*/*.info*"), *self.root.glob("*/*/*/**/*"))
        return {
            str(path.relative_to(self.root)): hashlib.sha256(path.read_bytes()).hexdigest()
            for path in paths
            if path.is_file()
        }
