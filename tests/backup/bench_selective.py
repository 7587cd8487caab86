"""Benchmark the restore of a 50 MB database beside others, against a whole restore.

It prints figures and asserts no timing: python -m tests.backup.bench_selective PG_IMAGE MB…
Each MB is a total size of the other databases, which are always ten.
"""

import statistics
import sys
import time

from citadelle.shared.data_paths import PGDATA
from tests.backup import _local_repository

WANTED_MB, OTHERS, RUNS = 50, 10, 3
EMPTY_DATABASE_MB = 8
# Each row fills a page. Such data compress very well, which favours the whole restore.
ROWS_PER_MB = 122
FILL = """CREATE TABLE public.t WITH (fillfactor = 10) AS
SELECT n, repeat(md5(n::text), 20) FROM generate_series(1, {}) AS n;"""


def create(repository, name, megabytes):
    """Create a database of this size, and return its number of rows."""
    rows = (megabytes - EMPTY_DATABASE_MB) * ROWS_PER_MB
    repository.primary().ask(f"DROP DATABASE IF EXISTS {name}; CREATE DATABASE {name};")
    repository.primary(name).ask(FILL.format(rows))
    return rows


def back_up_beside(repository, megabytes):
    """Back up the cluster with other databases of this total size; return a moment after that."""
    primary = repository.primary()
    create(repository, "other0", megabytes // OTHERS)
    for number in range(1, OTHERS):
        primary.ask(f"DROP DATABASE IF EXISTS other{number};")
        primary.ask(f"CREATE DATABASE other{number} TEMPLATE other0 STRATEGY file_copy;")
    repository.pgbackrest("backup --type=full --process-max=2")
    moment = primary.ask("SELECT extract(epoch FROM clock_timestamp()) FROM pg_sleep(2);")
    primary.ask("CREATE TEMPORARY TABLE commit_after_the_moment ();")
    repository.pgbackrest("check")
    return float(moment)


def measure(repository, moment, rows, *databases):
    """Return the seconds from planning to the first connection, and the MB on disk."""
    repository.erase_copy()
    start = time.monotonic()
    with repository.restored(repository.plan(*databases, target=moment)):
        seconds = time.monotonic() - start
        assert int(repository.copy("wanted").ask("SELECT count(*) FROM public.t;")) == rows
    return seconds, int(repository.shell(f"du -s --block-size=1000000 {PGDATA}").split()[0])


def bench(repository, sizes):
    """Print the median of selective restores that alternate the sizes, and one whole restore."""
    rows = create(repository, "wanted", WANTED_MB)
    moments = {size: back_up_beside(repository, size) for size in sizes}
    # Otherwise the first restores would wait for the disk to write the primary's data.
    repository.primary().ask("".join(f"DROP DATABASE other{n};" for n in range(OTHERS)))
    runs = {size: [] for size in sizes}
    for size in sizes * RUNS:
        runs[size].append(measure(repository, moments[size], rows, "wanted"))
    medians = []
    for size in sizes:
        seconds, written = zip(*runs[size], strict=True)
        medians.append(statistics.median(seconds))
        whole_seconds, whole_written = measure(repository, moments[size], rows)
        print(
            f"à côté de {size} Mo : {medians[-1]:.1f} s (de {min(seconds):.1f} à "
            f"{max(seconds):.1f}), {max(written)} Mo écrits ; tout le cluster : "
            f"{whole_seconds:.1f} s, {whole_written} Mo"
        )
    print(f"rapport de la dernière taille à la première : {medians[-1] / medians[0]:.2f}")


if __name__ == "__main__":
    if len(sys.argv) < 3 or not all(map(str.isdecimal, sys.argv[2:])):
        sys.exit(__doc__)
    with _local_repository.started(sys.argv[1]) as started:
        bench(started, [int(size) for size in sys.argv[2:]])
