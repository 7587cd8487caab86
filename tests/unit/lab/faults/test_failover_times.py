"""Test the durations that are read in the nodes' logs."""

from datetime import UTC, datetime

import pytest

from citadelle.lab.faults import failover_times

TAKEN = "succession : pg1 : ni Patroni ni PostgreSQL n'y écoutent plus, 1,0 s ; verrou pris"
PROMOTED = "promoted self to leader because I had the session lock"
ASSIGNING = "Assigning synchronous standby status to ['pg1']"
ASSIGNED = "Synchronous standby status assigned to ['pg1']"
DROPPED = "Updating synchronous privilege temporarily from ['pg1'] to []"
REFUSED = f"{DROPPED}\nINFO: Synchronous replication key updated by someone else."
ONE_LEFT = "Updating synchronous privilege temporarily from ['pg1', 'pg3'] to ['pg3']"


@pytest.mark.parametrize(
    ("nodes", "expected"),
    [
        ([{1: TAKEN, 2: PROMOTED, 7: ASSIGNING, 9: ASSIGNED}, {12: REFUSED}], (1.5, 7)),
        ([{20: PROMOTED, 25: ASSIGNED}, {0: DROPPED, 9: ASSIGNED}], (None, 9)),
        ([{4: PROMOTED, 12: ASSIGNED}, {0: DROPPED}], (None, 12)),
        ([{0: ONE_LEFT, 9: ASSIGNED}], (None, None)),
        ([{0: DROPPED, 3: ASSIGNED, 5: DROPPED}], (None, None)),
    ],
    ids=["failover", "longest", "across-two-nodes", "another-standby-stays", "never-back"],
)
def test_failover_times_are_read_from_the_logs(nodes, expected):
    logs = (
        "\nserver signaled\n".join(
            f"2026-01-01 00:00:{second:02},500 INFO: {text}" for second, text in node.items()
        )
        for node in nodes
    )

    assert failover_times.parse(logs, datetime(2026, 1, 1, tzinfo=UTC)) == expected
