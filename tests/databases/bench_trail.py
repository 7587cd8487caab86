"""Benchmark `invoke trace` against grep, over 255,000 traced reads that PostgreSQL has logged.

It prints figures and asserts none: pytest -s tests/databases/bench_trail.py

Both are timed as an operator runs them, and write to a file: grep in a container that mounts the
log's volume, and `invoke trace` from its first import. Each figure is the best of a few runs.
"""

import subprocess
import time

from citadelle.base.workspace import ROOT
from citadelle.clients.oneoff.confined import UNLISTED, Confined, Volume
from tests import operator, standalone
from tests.databases import _trail

READS, SESSIONS, RUNS = 255_000, 4, 3
TABLES = """
CREATE TABLE patients AS SELECT generate_series(1, 50000) AS id; CREATE INDEX ON patients (id);
CREATE TABLE rares ();
"""
SCRIPT = "\\set id random(1, 50000)\nSELECT id FROM patients WHERE id = :id"
# Each earlier day is a link to the largest file, so the year takes no room.
ADD_YEAR = """
cd "$1"; largest=$(ls -S | head -n 1)
for day in $(seq 2 365); do ln "$largest" "$(date -d "$day days ago" +%FT000000).json"; done
"""
TABLE = ("--kind", "lecture", "--table")
# Each question has the word that grep searches for, then the options of `invoke trace`.
QUESTIONS = {
    "one record": ("47110", "--about", "47110"),
    "one account": ('"user":"owner"', "--user", "owner"),
    "a table that few read": (",public.rares,", *TABLE, "public.rares"),
    "all reads, summary": (",public.patients,", *TABLE, "public.patients", "--summary"),
    "all reads, listed": (",public.patients,", *TABLE, "public.patients"),
    "all reads, CSV": (",public.patients,", *TABLE, "public.patients", "--csv"),
}


def _seconds(commands, output, environment):
    """Return the best time of each command. They take turns, so that all meet the same load."""
    times = [[] for _ in commands]
    for _ in range(RUNS):
        for argv, own in zip(commands, times, strict=True):
            with output.open("wb") as file:
                start = time.monotonic()
                quiet = {"stdin": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
                subprocess.run(argv, cwd=ROOT, env=environment, stdout=file, check=False, **quiet)
                own.append(time.monotonic() - start)
    return [min(own) for own in times]


def test_trace_against_grep(request, tmp_path):
    image, output = standalone.pg_image(request), tmp_path / "output"
    with _trail.scene(image, tmp_path) as scene:
        scene.primary.run(TABLES)
        scene.audit("public.patients", "public.rares")
        since = scene.check()
        options = f"-n -M prepared -c {SESSIONS} -t {READS // SESSIONS} -U {_trail.READER}"
        scene.primary.sh(f'printf "%s\\n" "$1" | pgbench {options} -f - {_trail.BASE}', SCRIPT)
        scene.primary.run("TABLE rares")
        scene.check()
        volume = Volume(f"{scene.cluster.name}_log-pg1", "/logs", read_only=True)
        reader = Confined(image, user="postgres", mounts=[volume], labels=UNLISTED, logged=False)
        environment = operator.environment(scene.cluster.home)

        trace = operator.argv("trace", "--since", since)

        print(f"\n{'':24}{'grep':>8}{'trace':>8}{'ratio':>8}{'lines':>8}")
        for name, (word, *options) in QUESTIONS.items():
            commands = [reader.command("grep", "-rhF", word, "/logs"), [*trace, *options]]
            grep, ours = _seconds(commands, output, environment)
            lines = output.read_bytes().count(b"\n")
            print(f"{name:24}{grep:8.2f}{ours:8.2f}{ours / grep:8.1f}{lines:8}")
        one_record = [[*trace, "--about", "47110"]]
        (alone,) = _seconds(one_record, output, environment)
        scene.primary.sh(ADD_YEAR, scene.primary.log)
        (after_a_year,) = _seconds(one_record, output, environment)
        print(f"one record, after a year of such logs: {after_a_year / alone:.1f} times as long")
