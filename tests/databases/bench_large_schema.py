"""Time each command that walks a schema, beside the stock tools, at 2,000 and 20,000 tables.

It also measures an idle cluster and `trace`. It prints figures and asserts no timing:
pytest -s -m "" tests/databases/bench_large_schema.py
"""

import os
import re
import shutil
import statistics
import subprocess
import time
from pathlib import Path

import pyrage
import pytest
from psycopg.conninfo import make_conninfo

from citadelle.deploy import images
from citadelle.lab.bench import cpu
from tests import operator
from tests.confined import Confined
from tests.databases.bench_trail import test_trace_against_grep  # noqa: F401
from tests.databases.bench_transfers import measured

SCHEMA = Path(__file__).with_name("_large_schema.sql")
IDLE_SECONDS = 60
DECLARED = "databases:\n  erp: {%s}\n  stock: {}\n"
TRACED = "trace_reads: [public.patients], trace_writes: [public.patients]"
PROFILES = (
    "roles:\n  rapports: {databases: {erp: read-only}}\n  saisie: {databases: {erp: read-write}}\n"
)


class Bench:
    """Runs the stock tools through port 5000, and our commands as an operator does."""

    def __init__(self, site, folder, tables):
        self.site, self.folder, self.tables = site, folder, tables

    def stock(self, database, *argv):
        place = self.site.parameters(database, database)
        variables = operator.environment(self.site.home, PGPASSWORD=place.pop("password"))
        # As in the string that `db.show --entry bulk` gives, a long statement does not time out.
        place.pop("tcp_user_timeout", None)
        shared = [f"--volume={one}:{one}" for one in (self.folder, place["sslrootcert"])]
        image = images.name(self.site.cluster.topology, "tools")
        client = Confined(image, "host", os.getuid(), options=["--env=PGPASSWORD", *shared])
        return measured(client.command(*argv, f"--dbname={make_conninfo(**place)}"), variables)[0]

    def own(self, *task, against=None):
        """Print a command's time, and its ratio to a stock tool's name and time."""
        title = " ".join(word for word in task if "/" not in word)
        try:
            seconds, memory = measured(operator.argv(*task), operator.environment(self.site.home))
        except subprocess.CalledProcessError as error:
            print(f"\n{self.tables} tables | {title} | FAILED\n{error.output.decode()[-3000:]}")
            return
        ratio = f" | {seconds / against[1]:.2f} x {against[0]}" if against else ""
        print(f"\n{self.tables} tables | {title} | {seconds:.1f} s | {memory} MiB{ratio}")


def test_idle_cluster(site):
    topology = site.cluster.topology
    meter = cpu.Meter(topology, {"all": tuple(one.name for one in topology.containers)})
    before = meter.read()["all"]
    time.sleep(IDLE_SECONDS)
    used = (meter.read()["all"] - before) / 1e6
    print(f"\nidle cluster | {used / IDLE_SECONDS:.0%} of a core")
    for task in ("status", "plan"):
        argv = operator.argv(task)
        variables = operator.environment(site.home)
        seconds = statistics.median(measured(argv, variables)[0] for _ in range(5))
        print(f"idle cluster | {task} | {seconds:.2f} s")


@pytest.mark.parametrize("tables", [2000, 20_000])
def test_bench(site, tmp_path, tables):
    site.apply(DECLARED % "")
    bench, psql = (
        Bench(site, tmp_path, tables),
        ("psql", "-Xq", "--set=ON_ERROR_STOP=1", "-o/dev/null"),
    )
    try:
        schema = shutil.copy(SCHEMA, tmp_path)
        bench.stock("erp", *psql, f"--set=tables={tables}", f"--file={schema}")
        site.sql("ANALYZE;", "erp")
        plain = f"{tmp_path}/plain.sql"
        dump = ("pg_dump", bench.stock("erp", "pg_dump", "--no-owner", "-x", f"--file={plain}"))
        load = ("psql", bench.stock("stock", *psql, "--single-transaction", f"--file={plain}"))
        print(f"\n{tables} tables | pg_dump {dump[1]:.1f} s | psql {load[1]:.1f} s")
        site.task("db.drop", "stock", "--yes")
        bench.own("db.dump", "erp", f"--to={tmp_path}/erp.sql", against=dump)
        bench.own("db.load", plain, "--base", "charge", against=load)
        site.task("db.drop", "charge", "--yes")
        bench.own("db.clone", "erp", "copie", against=("pg_dump + psql", dump[1] + load[1]))
        site.task("db.drop", "copie", "--yes")
        site.write(f"databases:\n  erp: {{{TRACED}}}\n{PROFILES}")
        bench.own("up", "--yes", against=dump)
        for task in ("status", "plan", "db.rights", "doctor", "audit"):
            bench.own(task, against=dump)
        bench.own("switchover", "--yes")
        bench.own("backup")
        _masked_dump(bench, dump)
        bench.own("restore", "--aside", "--to", "dernier", "--yes")
        site.task("restore.drop", "--yes")
        bench.own("restore", "--aside", "--to", "dernier", "--base=erp", "--table=t8", "--yes")
    finally:
        operator.invoke(site.home, "restore.drop", "--yes")
        site.clear()


def _masked_dump(bench, dump):
    mask, recipient = bench.folder / "erp.masque.yml", bench.folder / "recette.pub"
    bench.own("db.mask", "erp", f"--to={mask}", against=dump)
    if mask.exists():
        text = re.sub(r"(?m)^(  nom:) todo.*", r"\1 last_name", mask.read_text())
        mask.write_text(re.sub(r"(?m): todo.*", ": keep", text))
        bench.own("db.mask", "erp", f"--to={mask}", "--check", against=dump)
        recipient.write_text(str(pyrage.x25519.Identity.generate().to_public()))
        sealed = (f"--to={bench.folder}", f"--recipient={recipient}", f"--mask={mask}")
        bench.own("db.dump", "erp", *sealed, against=dump)
