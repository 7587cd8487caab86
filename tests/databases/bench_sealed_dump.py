"""Benchmark the encrypted dump against plain `pg_dump | age`, in one container.

It prints figures and asserts no timing: python -m tests.databases.bench_sealed_dump PG_IMAGE MB…
"""

import resource
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

import pyrage

from citadelle.clients import engine
from citadelle.databases.dump.source import Source
from citadelle.databases.sealed_writer import SealedWriter
from tests import standalone

# Rows of 200 bytes.
ROWS_PER_MB, RUNS = 5000, 3
ROWS = """DROP TABLE IF EXISTS public.t; CREATE TABLE public.t AS
SELECT n, left(md5(n::text), 12) AS nom, repeat(md5(n::text), 6) AS note
FROM generate_series(1, {}) AS n; ALTER TABLE public.t ADD PRIMARY KEY (n); VACUUM public.t;"""
PLAIN = 'pg_dump --format=custom postgres | age --recipient "$0"'
# This prints the peak memory, in KiB, of each process that is not the server's.
PEAKS = "grep -sh VmHWM /dev/null $(grep -sL '^Name:.postgres' /proc/[0-9]*/status) || true"


def measured(copy, work, *arguments):
    """Return the seconds that some work takes, and the MiB of the container's largest client."""
    peaks, ended, start = [0], threading.Event(), time.monotonic()

    def sample():
        while not ended.wait(1):
            peaks.extend(map(int, engine.execute(copy.container, "sh", "-c", PEAKS).split()[1::3]))

    (sampler := threading.Thread(target=sample)).start()
    try:
        work(*arguments)
    finally:
        seconds = time.monotonic() - start
        ended.set()
        sampler.join()
    return seconds, max(peaks) // 1024


def bench(copy, megabytes, path):
    """Print the medians of alternating runs."""
    key, rows = str(pyrage.x25519.Identity.generate().to_public()), megabytes * ROWS_PER_MB
    copy.ask(ROWS.format(rows))

    def plain():
        with path.open("wb") as file:
            argv = engine.exec_command(copy.container, "bash", "-o", "pipefail", "-c", PLAIN, key)
            subprocess.run(argv, stdout=file, check=True)

    write = SealedWriter(copy, [key], 0).write
    runs = [(measured(copy, plain)[0], *measured(copy, write, path, len)) for _ in range(RUNS)]
    reference, seconds, memory = map(statistics.median, zip(*runs, strict=True))
    here = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1024
    print(
        f"dump de {megabytes} Mo : {seconds:.1f} s, {memory} Mio dans le conteneur, {here} Mio "
        f"ici ; pg_dump | age : {reference:.1f} s ; rapport : {reference / seconds:.2f}"
    )


if __name__ == "__main__":
    if len(sys.argv) < 3 or not all(map(str.isdecimal, sys.argv[2:])):
        sys.exit(__doc__)
    with standalone.postgresql(sys.argv[1]) as name, tempfile.TemporaryDirectory() as folder:
        for size in sys.argv[2:]:
            bench(Source(name, "postgres"), int(size), Path(folder, "t.dump.age"))
