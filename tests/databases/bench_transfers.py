"""Benchmark db.load, its --check, db.dump and db.list against the plain tools.

It prints ratios and asserts no timing: pytest -s tests/databases/bench_transfers.py
"""

import os
import subprocess
import sys
import time

from psycopg.conninfo import make_conninfo

from citadelle.deploy import images
from tests import operator
from tests.confined import Confined

# Each row has about 200 bytes.
ROWS = """DROP TABLE IF EXISTS t; CREATE TABLE t AS SELECT n, repeat(md5(n::text), 6) AS note
FROM generate_series(1, {} * 5000) AS n; ALTER TABLE t ADD PRIMARY KEY (n)"""
# A small process starts the command, because a child's peak includes its parent's memory.
PEAK = """import resource, subprocess, sys
subprocess.check_call(sys.argv[1:])
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)"""


def measured(argv, environment):
    """Return a command's seconds, and the MiB of its largest process."""
    start = time.monotonic()
    said = subprocess.check_output([sys.executable, "-c", PEAK, *argv], env=environment)
    print(said.decode(errors="replace"))
    return time.monotonic() - start, int(said.split()[-1]) // 1024


def test_bench(site, tmp_path):
    """The database holds 100 MB, then 1 GB, in a cluster of fifty databases."""
    site.apply("databases:\n" + "".join(f"  Base-{n:02}: {{owner: tous}}\n" for n in range(49)))
    place = site.parameters("Base-00", "tous")
    variables = operator.environment(site.home, PGPASSWORD=place.pop("password"))
    shared = [f"--volume={one}:{one}" for one in (tmp_path, place["sslrootcert"])]
    image = images.name(site.cluster.topology, "tools")
    client = Confined(image, "host", os.getuid(), options=["--env=PGPASSWORD", *shared])

    def plain(*argv):
        line = client.command(*argv, f"--dbname={make_conninfo(**place)}")
        return measured(line, variables)[0]

    def own(*task):
        return measured(operator.argv(*task), variables)

    def compare(what, reference, *task):
        seconds, memory = own(*task)
        print(
            f"{what} : {seconds:.1f} s, {memory} Mio ; référence : {reference:.1f} s ; "
            f"rapport : {reference / seconds:.2f}"
        )

    compare("db.list / status", own("status")[0], "db.list")
    for megabytes, target in ((100, "Base-01"), (1000, "Base-02")):
        site.run("Base-00", "tous", ROWS.format(megabytes))
        plain("pg_dump", "-Fc", "-Z1", f"--file={tmp_path}/x")
        sql, size = f"{tmp_path}/plain.sql", f"{megabytes} Mo"
        reference = plain("pg_dump", "--clean", f"--file={sql}")
        compare(
            f"db.dump / pg_dump, {size}",
            reference,
            "db.dump",
            "Base-00",
            f"--to={tmp_path}/{target}.sql",
        )

        # The reference of --check is one reading of the file, plus the trial of its schema alone.
        plain("pg_dump", "--clean", "--schema-only", f"--file={tmp_path}/schema.sql")
        check = ("--check", "--base", target)
        reference = measured(["wc", "--lines", sql], variables)[0]
        reference += own("db.load", f"{tmp_path}/schema.sql", *check)[0]
        compare(f"db.load --check / lecture et schéma, {size}", reference, "db.load", sql, *check)

        reference = plain("pg_restore", "--clean", f"{tmp_path}/x")
        compare(
            f"db.load / pg_restore, {size}", reference, "db.load", f"{tmp_path}/x", "--base", target
        )
        assert site.run(target, "tous", "SELECT count(*) FROM t") == [(5000 * megabytes,)]

        if megabytes == 100:  # a third copy of 1 GB on each node may not fit
            reference = plain("psql", "-Xq", "--set=ON_ERROR_STOP=1", f"--file={sql}")
            compare(f"db.load / psql, {size}", reference, "db.load", sql, "--base", "Base-03")
