"""Play mutated sessions on a sanitized server, which must neither crash nor be stuck in one.

The run is the same each time, unless these variables are set:

- CITADELLE_FUZZ_SEED chooses other sessions;
- CITADELLE_FUZZ_MINUTES goes on for that long, instead of playing a fixed number of sessions;
- CITADELLE_FUZZ_FIRST starts at the session of that number, to replay a failure.
"""

import itertools
import os
import time
from collections import Counter

import psycopg
import pytest

from tests.sanitizers import _generator, _server

SEED = os.environ.get("CITADELLE_FUZZ_SEED", "1")
MINUTES = float(os.environ.get("CITADELLE_FUZZ_MINUTES", "0"))
FIRST = int(os.environ.get("CITADELLE_FUZZ_FIRST", "0"))
SHORT_RUN_SESSIONS = 300

# Only the library sends these texts, so they show that the sessions reach its parsers.
EVIDENCE = {
    "a description was stored": b"citadelle.d1\x000",
    "a description was refused": b"belongs to the pooler",
    "a changed statement was noticed": b"of a prepared statement have changed",
    "an unnamed statement was refused": b"it ends with the transaction that parsed it",
    "a start-up option was remembered": b"a setting given at connection",
}


def session_numbers():
    if not MINUTES:
        return range(FIRST, FIRST + SHORT_RUN_SESSIONS)
    deadline = time.monotonic() + 60 * MINUTES
    return itertools.takewhile(lambda _: time.monotonic() < deadline, itertools.count(FIRST))


def test_mutated_sessions_harm_no_other_session(server):
    seen = Counter()
    # When any process crashes, PostgreSQL ends all the sessions, and so this one.
    with server.connect() as witness:
        for number in session_numbers():
            try:
                replies = server.play(_generator.draw(SEED, number))
                witness.execute("SELECT 1")
            except (_server.StuckError, psycopg.OperationalError, OSError) as error:
                pytest.fail(
                    f"Session {number} of seed {SEED}, or the one before it, failed: {error}\n"
                    f"{server.take_reports()}"
                )
            seen["sessions"] += 1
            seen["replies"] += len(replies)
            bodies = b"".join(body for _, body in replies)
            seen.update(fact for fact, text in EVIDENCE.items() if text in bodies)
    print(f"Seed {SEED}: {dict(seen)}")
    assert [fact for fact in EVIDENCE if not seen[fact]] == []
