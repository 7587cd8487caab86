"""Check the tables and indexes of every database of a restored copy, which is thrown away after.

`pg_amcheck --all` would skip a closed database in silence, and stop at one that it cannot enter.

    amcheck.py PROGRAMS OPTION...   print the problems as JSON; the options are psql's, to log in
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence

from backup.archives.sealed_dump import OPTIONS

PSQL = ("--no-psqlrc", "--quiet", "--tuples-only", "--no-align", "--set=ON_ERROR_STOP=1")
# An interrupted DROP DATABASE leaves the limit -2, and nothing to restore. A prepared transaction
# would hold its locks for ever.
DATABASES = """
SELECT jsonb_agg(jsonb_build_array(datname, datconnlimit = -2, ARRAY(
  SELECT format('ROLLBACK PREPARED %L', gid) FROM pg_prepared_xacts WHERE database = datname)))
FROM pg_database WHERE datname <> 'template0'
"""
OPEN = "UPDATE pg_database SET datallowconn = true WHERE datname <> 'template0'"
REASON_LENGTH = 400


class UnusableError(Exception):
    """The backup cannot be restored; the message is in French."""


def problems(
    run: Callable[..., str], programs: str, login: Sequence[str], jobs: int = 1
) -> Iterator[str]:
    """Yield a message for each database that fails; ``run`` raises UnusableError if it does."""
    psql = (f"{programs}/psql", *login, *PSQL)
    listed = run(*psql, f"--command={OPEN}", f"--command={DATABASES}", "postgres")
    # Warnings may come before the answer.
    for name, invalid, rollbacks in json.loads(listed.strip().rpartition("\n")[2]):
        if invalid:
            print(f"amcheck: {name!r} is skipped, since it was being dropped", file=sys.stderr)
            continue
        escaped = name.replace("\\", "\\\\").replace("'", "\\'")
        target = f"dbname='{escaped}'"
        try:
            for rollback in rollbacks:
                run(*psql, f"--command={rollback}", target)
            run(f"{programs}/pg_amcheck", *login, "--install-missing", f"--jobs={jobs}", target)
        except UnusableError as error:
            yield f"base {name} : {error}"


def _run(*argv: str) -> str:
    environment = os.environ | {"PGOPTIONS": OPTIONS}
    done = subprocess.run(argv, capture_output=True, errors="replace", env=environment, check=False)
    if done.returncode:
        raise UnusableError(" ".join((done.stdout + done.stderr).split())[:REASON_LENGTH])
    return done.stdout


if __name__ == "__main__":
    try:
        print(json.dumps([*problems(_run, sys.argv[1], sys.argv[2:], jobs=2)]))
    except UnusableError as failure:
        sys.exit(str(failure))
