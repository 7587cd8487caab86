"""Test which line of a component's log is chosen to explain why it does not start."""

import json

import pytest

from citadelle.observe import diagnosis
from citadelle.shared.data_paths import PGDATA


def logged(kind, message):
    """Return a fatal error of PostgreSQL's log."""
    return json.dumps({"backend_type": kind, "error_severity": "FATAL", "message": message})


@pytest.mark.parametrize(
    ("line", "error", "remedy"),
    [
        (
            '{"level":"panic","msg":"failed","error":"invalid database"}',
            "failed: invalid database",
            "node.rebuild",
        ),
        (logged("startup", "pg_wal/x: No space left"), "pg_wal/x: No space left", "de la place"),
        ("[ALERT]    (1) : config : parsing failed", "config : parsing failed", ".env"),
        ("10:00 UTC [1] FATAL unheard of", "unheard of", "invoke logs"),
    ],
)
def test_cause_is_not_hidden_by_what_follows(line, error, remedy):
    """Later errors from clients or from the WAL receiver are not the cause."""
    after = [
        logged("client backend", 'database "corrupt" does not exist'),
        logged("walreceiver", "could not connect to the primary server: Connection refused"),
        "psycopg.OperationalError: FATAL:  the database system is starting up",
    ]

    assert diagnosis.last_error("\n".join([line, *after])) == error
    assert remedy in diagnosis.remedy_for(error, "pg1", has_data=True)


def crash(package):
    """Return the log of a Go program that crashed in this package."""
    return f"""unexpected fault address 0x7f3c5a1f4040
fatal error: fault
[signal SIGBUS: bus error code=0x2 addr=0x7f3c5a1f4040 pc=0x9a1c2e]

goroutine 87 [running]:
runtime.throw({{0x10c5b2a?, 0x0?}})
\truntime/panic.go:1067 +0x48
{package}.(*DB).page(...)

goroutine 1 [select]:
go.etcd.io/bbolt.(*DB).Begin(...)

"""


def advice(log):
    """Return the remedy for what a node that has data has logged."""
    error = diagnosis.last_error(log)
    assert error
    return diagnosis.remedy_for(error, "n1", has_data=True, container="citadelle-n1")


def test_fault_inside_bbolt_is_a_damaged_file():
    """Only the stack of the goroutine that crashed counts."""
    assert "snap/db" in diagnosis.last_error(crash("go.etcd.io/bbolt"))
    assert "invoke node.rebuild n1" in advice(crash("go.etcd.io/bbolt"))
    assert advice(crash("net/http")) == "« invoke logs --node n1 »"


@pytest.mark.parametrize(
    "error",
    [
        "could not locate a valid checkpoint record at 0/3000060",
        "invalid page in block 7 of relation base/5/1259",
        "incorrect checksum in control file",
        'could not open file "global/pg_filenode.map": No such file or directory',
    ],
)
def test_damaged_data_are_copied_again(error):
    """A rebuild is not advised for a node that has no data."""
    assert "invoke node.rebuild n1" in advice(logged("startup", error))
    assert "node.rebuild" not in diagnosis.remedy_for(error, "n1", has_data=False)


@pytest.mark.parametrize(
    ("error", "remedy"),
    [
        (
            f'data directory "{PGDATA}" has invalid permissions',
            f"docker exec citadelle-n1 chmod 750 {PGDATA}",
        ),
        (f'data directory "{PGDATA}" has wrong ownership', "chown"),
        ('lock file "postmaster.pid" is empty', "invoke restart n1"),
        ('could not open file "global/pg_control": Permission denied', "corrigez les droits"),
        ('invalid value for parameter "wal_level": "x"', ".env"),
        ('invalid connection option "sslmod"', "invoke logs"),
        ("database files are incompatible with server", "invoke logs"),
        ("database locale is incompatible with operating system", "invoke logs"),
        ('could not open file "global/pg_filenode.map": Too many open files in system', ""),
    ],
)
def test_intact_data_are_never_rebuilt(error, remedy):
    """These errors resemble those of damaged data, but are no evidence of damage."""
    found = advice(f"10:00 UTC [1] FATAL:  {error}")

    assert remedy in found
    assert "node.rebuild" not in found
