"""Drive a site as its operator does, and read it as its applications do."""

import hashlib
import json
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import psycopg
import pyrage
import yaml

from citadelle.base.workspace import ROOT, Home
from citadelle.clients import connect, postgres
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from citadelle.observe import absence
from tests import authority, operator
from tests.site import _loops

SECONDS = 1500
DISK_MEGABYTES = 40_000
ADVICE = re.compile(r"« invoke ([^»]+) »")
# Debian's PostgreSQL 18 may lack the fixes that `upgrade` asks for, which is not tested here.
ANY_18 = """
import runpy
from citadelle.observe.operations import upgrade_state
upgrade_state.FIXED["18"] = 0
runpy.run_module("citadelle.commands", run_name="__main__")
"""


@dataclass(frozen=True)
class Interruption:
    """A signal that a command gets when it prints some words for the nth time."""

    signal: signal.Signals
    nth: int
    # By default, these are the words with which each part of a command begins.
    words: str = "  … "


class Site:
    """A cluster, the folder from which it is run today, and the operator's own files."""

    def __init__(self, cluster, scratch):
        self.home, self.name, self.scratch = cluster.home, cluster.name, scratch
        self.previous_home = None
        self.interruption = None
        self.vault = scratch / "coffre.age"
        self.key_file = scratch / "identite"
        key = pyrage.x25519.Identity.generate()
        self.key_file.write_text(f"{key}\n")
        self.key_file.chmod(0o600)
        self.public_key = str(key.to_public())
        self.authority = authority.Site(scratch / "autorite")
        # This holds what must be undone once the cluster is gone.
        self.cleanup, self._disks = ExitStack(), {}

    def disk(self, node):
        """Return the disk that is set aside for a node."""
        if node not in self._disks:
            made = _loops.disk(self.scratch, node, DISK_MEGABYTES)
            self._disks[node] = self.cleanup.enter_context(made)
        return self._disks[node]

    @property
    def cluster(self):
        return Cluster.load(self.home)

    @property
    def leader(self):
        return Patroni(self.cluster).require_leader()

    def move(self):
        """Go on from an empty folder."""
        self.previous_home, self.home = self.home, Home(Path(tempfile.mkdtemp(dir=self.scratch)))

    def call(self, *task, stdin="", home=None, interruption=None):
        """Run a command, and return its exit code and all that it printed."""
        argv = [sys.executable, "-c", ANY_18, *task] if "upgrade" in task else operator.argv(*task)
        variables = operator.environment(home or self.home, PYTHONUNBUFFERED="1", COLUMNS="500")
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        # A shell has its background jobs ignore SIGINT, which the command would inherit.
        signal.signal(signal.SIGINT, signal.default_int_handler)
        said, start = "", time.monotonic()
        with subprocess.Popen(
            argv, cwd=ROOT, env=variables, text=True, start_new_session=True, **pipes
        ) as process:
            limit = threading.Timer(SECONDS, process.kill)
            limit.daemon = True
            limit.start()
            process.stdin.write(stdin)
            process.stdin.close()
            for line in process.stdout:
                said += line
                if interruption and said.count(interruption.words) == interruption.nth:
                    os.killpg(process.pid, interruption.signal)
                    interruption = None
            limit.cancel()
        ending = f"code {process.returncode}, {time.monotonic() - start:.0f} s"
        print(f"    invoke {shlex.join(task)}  # {ending}", flush=True)
        return process.returncode, said

    def run(self, *task, stdin=""):
        """Run a command that must succeed."""
        code, said = self.call(*task, stdin=stdin)
        assert code == 0, f"invoke {shlex.join(task)}: code {code}\n{said}"
        return said

    def run_interruptibly(self, *task, stdin=""):
        """Run a command. If the step interrupts it, finish its work as the product advises."""
        interruption, self.interruption = self.interruption, None
        code, said = self.call(*task, stdin=stdin, interruption=interruption)
        if code == 0:
            return said
        assert interruption, said
        assert code in (130, -signal.SIGKILL), said
        if finish := re.search(r"Interrompue désormais.*", said):
            return said + self.follow(finish[0])
        if "« invoke up »" in said.rpartition("Interrompu ;")[2][:20]:
            said += self.run("up", "--yes")
        code, again = self.call(*task, stdin=stdin)
        if code == 2 and ADVICE.search(again):
            print(again)
            said += self.follow(again.rpartition("erreur :")[2])
            return said + self.run(*task, stdin=stdin)
        assert code == 0, said + again
        return said + again

    def follow(self, text, *more):
        """Run the first command that a text advises, apart from those that only look."""
        commands = [one for one in ADVICE.findall(text) if one not in ("plan", "status")]
        assert commands, f"no advice in: {text}"
        return self.run(*shlex.split(commands[0]), *more)

    def leaves_unchanged(self, expected_code, *task, home=None):
        """Run a command that must change no file and restart no container."""
        before = self._fingerprint()
        code, said = self.call(*task, home=home)
        assert code == expected_code, said
        assert "Traceback" not in said
        assert self._fingerprint() == before, said
        return said

    def _fingerprint(self):
        paths = (self.home.env_file, self.home.databases, self.home.machines)
        files = [hashlib.sha256(path.read_bytes()).digest() for path in paths if path.exists()]
        return files, self.docker(
            "inspect --format={{.State.StartedAt}}", *self.cluster.topology.nodes
        )

    def docker(self, order, *names):
        """Run docker on containers of the cluster."""
        containers = [f"{self.name}-{name}" for name in names]
        return subprocess.check_output(["docker", *order.split(), *containers])

    def json(self, task):
        done = operator.invoke(self.home, task, "--json")
        assert done.stdout.startswith("{"), f"invoke {task}: {done.stdout}{done.stderr}"
        return done.returncode, json.loads(done.stdout)

    @contextmanager
    def editing(self, name):
        """Yield the contents of a YAML file of the site, and write them back."""
        path = self.home.path / name
        contents = yaml.safe_load(path.read_text()) if path.exists() else {}
        yield contents
        # The copy has no shared objects, which YAML would write as aliases.
        contents = json.loads(json.dumps(contents))
        path.write_text(yaml.safe_dump({k: v for k, v in contents.items() if v}, sort_keys=False))

    def reader(self):
        return Reader(absence.find(self.cluster))


class Reader:
    """Reads the cluster while no command runs."""

    def __init__(self, cluster):
        self.cluster, self.leader = cluster, Patroni(cluster).require_leader()

    def sql(self, text, database="postgres"):
        return postgres.run_sql(self.cluster.topology, self.leader, text, database=database)

    def databases(self):
        """Return the locale of each database of the applications."""
        query = "SELECT datname, coalesce(datlocale, datcollate) FROM pg_database WHERE oid > 5;"
        return dict(row.split("|") for row in self.sql(query).split())

    def rows(self, database):
        query = r"SELECT 'TABLE public.steps' WHERE to_regclass('public.steps') > 0 \gexec"
        return {*map(int, self.sql(query, database).split())}

    def connect(self, service, database, account, password, **place):
        """Return an application's connection, or None if the server refuses it."""
        user = self.cluster.settings.app_user if account == "app" else account
        login = {"dbname": database, "user": user, "password": password, **place}
        try:
            return psycopg.connect(**connect.parameters(self.cluster, service) | login)
        except psycopg.OperationalError as error:
            if "FATAL:" not in str(error):
                raise
            return None
