"""Test what the player sends to a scripted server, and how its failures are explained."""

import json
import re
import socket
import struct
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor

import pytest

from citadelle.base import unix_sockets
from citadelle.databases.dump import dump_text, left_out, loader, obstacles, player
from citadelle.databases.dump.obstacles import Failure
from citadelle.databases.dump.rewrite import Rewriter, Roles
from citadelle.databases.dump.statement import Statement
from tests.unit import factory

ROLES = Roles("dpi")
KEY = "ALTER TABLE t ADD CONSTRAINT k FOREIGN KEY (a) REFERENCES fails_23503;"


def serve(listener):
    """Answer one session, and return its queries and the rows of the COPYs that it completed.

    A query fails with the SQLSTATE that follows "fails_". A COPY does not count the row "lost".
    """
    link, received, rows = listener.accept()[0], [], b""

    def send(kind, data):
        link.sendall(kind + struct.pack("!I", len(data) + 4) + data)

    def done(kind, data):
        send(kind, data)
        send(b"Z", b"I")

    with link, link.makefile("rb") as pipe:
        pipe.read(int.from_bytes(pipe.read(4)) - 4)
        done(b"R", bytes(4))
        while (kind := pipe.read(1)) not in (b"", b"X"):
            data = pipe.read(int.from_bytes(pipe.read(4)) - 4)
            if kind == b"d":
                rows += data
                continue
            received.append((data[:-1] or rows).decode())
            if kind == b"c":
                done(b"C", b"COPY %d\0" % (rows.count(b"\n") - rows.count(b"lost")))
            elif code := re.search(rb"fails_(\w{5})\b(?! NOT VALID)", data):
                done(b"E", b"SERROR\0C%b\0Mrefused\0\0" % code[1])
            elif data.startswith(b"COPY"):
                rows = b""
                send(b"G", bytes(3))
            else:
                done(b"C", b"OK\0")
    return received


def steps(text, roles=ROLES):
    """Return what is to be sent for a text."""
    return Rewriter(roles, set(), {}).steps(dump_text.read([text.encode()]))


def play(text, cut=None, **options):
    """Return the run, whether it reached its end, and what the server received."""
    run = loader.Run(ROLES, **options)
    frames = b"".join(run._frames(steps(text)))
    with (
        tempfile.TemporaryDirectory(dir=unix_sockets.temporary_folder()) as folder,
        socket.socket(socket.AF_UNIX) as listener,
        ThreadPoolExecutor(1) as pool,
    ):
        listener.bind(f"{folder}/.s.PGSQL.1")
        listener.listen()
        listener.settimeout(60)
        received = pool.submit(serve, listener)
        given = f"host={folder} port=1 user=u\n".encode() + frames.partition(cut or b"\0")[0]
        # The tests judge the player by what it prints; a cut input makes it fail on purpose.
        done = subprocess.run(
            [sys.executable, player.__file__], input=given, capture_output=True, check=False
        )
    ends = [run._hear(json.loads(line)) for line in done.stdout.splitlines()]
    return run, any(ends), received.result()


def test_a_load_ends_with_a_commit_that_waits():
    """The earlier commits are asynchronous."""
    run, ended, received = play("COPY t FROM stdin;\na\nb\n\\.\n")

    assert (run.rows, run.failures, ended) == (2, [], True)
    assert received[:2] == ["COPY t FROM stdin;", "a\nb\n"]
    assert received[-1].startswith("SET ROLE NONE; SET synchronous_commit = on;")


def test_the_rows_of_a_refused_copy_go_to_the_file_and_never_run(tmp_path):
    """With psql, they would be read as SQL."""
    copy = "COPY fails_42P01 FROM stdin;\nDROP TABLE t;\n\\.\n"
    text = f"SET search_path = s;\nSELECT 1;\n{copy}SELECT 2;"
    run, _, received = play(text, skip=True)
    left_out.write(path := tmp_path / "x.sql", steps(text), run.failures, "dpi")

    assert received[2:4] == ["COPY fails_42P01 FROM stdin;", "SELECT 2;"]
    assert path.read_text().endswith(f"= s;\n\n-- COPY fails_42P01 FROM stdin : refused\n{copy}")


@pytest.mark.parametrize(
    ("text", "skip"),
    [
        ("INSERT INTO fails_23505 VALUES (1);", False),
        ("INSERT INTO fails_53100 VALUES (1);", True),
        ("COPY t FROM stdin;\na\nlost\n\\.\n", True),
        ("COMMIT /* fails_23503 */;", True),
    ],
)
def test_lost_rows_stop_the_load(text, skip):
    """Only rows that are themselves at fault can be skipped."""
    run, _, received = play(f"{text}SELECT 2;", skip=skip)

    assert [one.stopped for one in run.failures] == [True]
    assert "SELECT 2;" not in received


def test_an_input_that_is_cut_completes_nothing():
    """The command that feeds the player may be killed."""
    _, ended, received = play("COPY t FROM stdin;\na\n\\.\n", cut=b"e 1 0 0 \n")

    assert (ended, received) == (False, ["COPY t FROM stdin;"])


@pytest.mark.parametrize("skip", [False, True])
def test_a_violated_key_arrives_not_valid_only_on_request(skip):
    """The load goes on in both cases."""
    run, _, received = play(KEY, skip=skip)

    assert [(one.unvalidated, one.stopped) for one in run.failures] == [(skip, False)]
    assert any("NOT VALID" in one for one in received) == skip


@pytest.mark.parametrize(
    ("text", "new", "refused"),
    [
        ("ALTER ROLE dpi WITH LOGIN PASSWORD 'x';", True, True),
        ("alter user current_user\npassword 'x';", False, True),
        ("ALTER ROLE dpi SET work_mem = '1GB';", False, True),
        ("ALTER ROLE dpi SET work_mem = '1GB';", True, False),
        ("ALTER USER MAPPING FOR dpi SERVER s OPTIONS (password 'x');", False, False),
    ],
)
def test_a_file_does_not_change_the_role_that_runs_it(text, new, refused):
    """That change would outlive --check, and reach the role's other databases."""
    [step] = steps(text, Roles("dpi", new=frozenset({"dpi"} if new else ())))

    assert bool(step.refusal) == refused


def test_obstacles_are_listed_by_cause_without_their_secrets():
    """Failures that follow from another are only counted, and harmless ones are omitted."""
    failures = [
        Failure(number, number * 10, obstacles.label(sql), code, message, kind=Statement(sql).kind)
        for number, (sql, code, message) in enumerate(
            [
                ("CREATE EXTENSION postgis;", "0A000", 'extension "postgis" is not available'),
                ("CREATE TABLE s.t (g geometry);", "42704", 'type "geometry" does not exist'),
                ("CREATE INDEX i ON s.t (g);", "42P01", 'relation "s.t" does not exist'),
                ("COMMENT ON TABLE s.t IS 'a';", "42P01", 'relation "s.t" does not exist'),
                ("ALTER ROLE dpi PASSWORD 'hunter2';", "role", ""),
            ],
            1,
        )
    ]
    said = "\n".join(obstacles.listed(factory.topology().settings, failures, lines=True))

    assert re.findall(r"ligne (\d+)", said) == ["10", "20", "50"]
    assert all(text in said for text in ("postgis-3 dans .env", "1 autre ordre", "databases.yml"))
    assert "hunter2" not in said


@pytest.mark.parametrize(("code", "offered"), [("22P02", True), ("53100", False), ("rows", False)])
def test_skipping_is_offered_only_where_it_works(code, offered):
    """Skipping does not help with a full disk or with lost rows."""
    failure = Failure(1, 1, "COPY t", code, stopped=True, kind=obstacles.ROWS)
    said = "".join(obstacles.way_on([failure], lines=True, offered=True))

    assert (obstacles.SKIP in said) == offered
