"""Benchmark a mask of eight columns beside 1.3.0, whose code comes from git, in one container.

It prints figures and asserts no timing: python -m tests.databases.bench_mask MASK_IMAGE ROWS…
"""

import json
import subprocess
import sys
import tempfile

from citadelle.base.workspace import ROOT
from citadelle.clients import engine
from citadelle.databases.dump.source import Source
from citadelle.databases.masking import job
from tests import standalone

RELEASE = "33db8ad3"
# Names, first names and dates repeat, as in a real table; 1.3.0 caches their pseudonyms.
ROWS = """
DROP TABLE IF EXISTS public.t;
CREATE TABLE public.t AS SELECT n AS id,
  initcap(translate(left(md5((n % 30011)::text), 8), '0123456789', 'éilmnorstu')) AS nom,
  initcap(translate(left(md5((n % 1009)::text), 7), '0123456789', 'éilmnorstu')) AS prenom,
  date '1930-01-01' + n % 32003 AS naissance, (184037512345678 + n * 1009::bigint)::text AS nir,
  '06' || 10000000 + n * 7 AS tel, left(md5(n::text), 12) || '@exemple.fr' AS mail,
  n % 200 || ' rue ' || right(md5(n::text), 12) AS adresse, 'Consultation' AS motif
FROM generate_series(1, {}) AS n;
ALTER TABLE public.t ADD PRIMARY KEY (id), ADD UNIQUE (nir);
VACUUM ANALYZE public.t;
"""
RULES = {
    "id": "key",
    "nom": "last_name",
    "prenom": "first_name",
    "naissance": {"shift": "id"},
    "nir": "nir",
    "tel": "phone",
    "mail": "email",
    "adresse": "address",
}
# This applies a mask with the code of the current folder.
APPLY = """
import json, pathlib, sys
from citadelle.databases.dump.source import Source
from citadelle.databases.masking import job, mask_file, plan, tables
from citadelle.machines.data_volumes import PGDATA
container, job.PROGRAM, text, options = json.loads(sys.argv[1])
copy, mask = Source(container, "postgres"), mask_file.parse(pathlib.Path("m.yml"), text)
job.run(copy, plan.Plan(mask, "postgres", tables.read(copy)), "key", PGDATA, len, **options)
"""
# This runs the program in the container. Its CPU time includes that of the server's sessions,
# which the postmaster counts once they have ended.
MEASURE = """
import json, pathlib, psutil, resource, subprocess, sys, time
before, start = psutil.Process(1).cpu_times(), time.monotonic()
subprocess.run(sys.argv[1:], check=True)
wall = time.monotonic() - start
time.sleep(1)
after, own = psutil.Process(1).cpu_times(), resource.getrusage(resource.RUSAGE_CHILDREN)
server = after.children_user + after.children_system - before.children_user - before.children_system
figures = [wall, own.ru_utime + own.ru_stime + server, own.ru_maxrss // 1024]
pathlib.Path("/tmp/figures").write_text(json.dumps(figures))
"""
OLD_PROGRAM = ("env", "PYTHONPATH=/tmp/docker", "python3", "-Psm", "backup.mask_rows")


def measured(container, rows, folder):
    """Mask a new table with a folder's code; print its figures, and return its times."""
    Source(container, "postgres").ask(ROWS.format(rows))
    if folder == ROOT:
        title, program, rules, options = "ce code", job.PROGRAM, RULES, {"zone": "Europe/Paris"}
    else:
        title, program, rules, options = (
            "1.3.0",
            OLD_PROGRAM,
            dict.fromkeys(RULES, "substitute"),
            {},
        )
    mask = json.dumps({"t": rules | {"motif": "keep"}})
    arguments = [container, ["python3", "-c", MEASURE, *program], mask, options]
    subprocess.run([sys.executable, "-c", APPLY, json.dumps(arguments)], cwd=folder, check=True)
    wall, cpu, memory = json.loads(engine.execute(container, "cat", "/tmp/figures"))
    print(
        f"{rows} lignes, {title} : {wall:.1f} s ({rows / wall:.0f} lignes/s), "
        f"{cpu:.1f} s de processeur, {memory} Mio"
    )
    return wall, cpu


def archive(*paths):
    return subprocess.check_output(["git", "archive", RELEASE, *paths], cwd=ROOT)


def main(image, *sizes):
    with standalone.postgresql(image) as container, tempfile.TemporaryDirectory() as old:
        subprocess.run(["tar", "-xC", old], input=archive(), check=True)
        engine.execute(container, "tar", "-xC", "/tmp", stdin=archive("docker/backup"))
        for rows in map(int, sizes):
            old_wall, old_cpu = measured(container, rows, old)
            wall, cpu = measured(container, rows, ROOT)
            print(f"rapport : {old_wall / wall:.1f} en durée, {old_cpu / cpu:.1f} en processeur")


if __name__ == "__main__":
    if len(sys.argv) < 3 or not all(map(str.isdecimal, sys.argv[2:])):
        sys.exit(__doc__)
    main(*sys.argv[1:])
