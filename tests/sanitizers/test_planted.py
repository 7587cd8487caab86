"""Check that the sanitizers report the faults of planted.c, so that their silence counts."""

import pytest

from tests.sanitizers._generator import JOIN_TRANSACTIONS, query
from tests.sanitizers._server import Session

REPORTED = {
    "read_beyond_chunk": "AddressSanitizer: use-after-poison",
    "read_freed_chunk": "AddressSanitizer: heap-use-after-free",
    "read_beyond_message": "AddressSanitizer: heap-buffer-overflow",
    "overflow_integer": "runtime error: signed integer overflow",
}


@pytest.mark.parametrize("function", REPORTED)
def test_a_planted_fault_is_reported(server, function):
    server.run_sql(f"CREATE FUNCTION {function}() RETURNS int LANGUAGE c AS 'announce'")
    server.play(Session([query(JOIN_TRANSACTIONS), query(f"SELECT {function}()".encode())]))
    report = server.take_reports()
    assert REPORTED[function] in report
    assert f"in {function} /tmp/sanitizers/planted.c" in report
