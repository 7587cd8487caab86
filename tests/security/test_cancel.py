"""Test that CANCEL_REQUESTS=strict serves cancel requests only over TLS."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from citadelle.clients import connect
from citadelle.model.cluster import Cluster
from tests.operator import change_env, invoke
from tests.probes import cancel

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]


@pytest.fixture(scope="module")
def strict(copy: Cluster) -> Iterator[Cluster]:
    """The copy with CANCEL_REQUESTS=strict, which the teardown sets back."""
    for choice in ("strict", "souple"):
        change_env(copy.home, CANCEL_REQUESTS=choice)
        done = invoke(copy.home, "up")
        assert done.returncode == 0, done.stdout + done.stderr
        if choice == "strict":
            yield copy


@pytest.mark.parametrize(
    ("service", "way", "expected"),
    [
        *((service, "clear", cancel.FINISHED) for service in ("rw", "ro", "pooled", "pooled_ro")),
        *((service, "tls", cancel.CANCELLED) for service in ("rw", "pooled", "pooled_ro")),
    ],
)
def test_only_a_request_under_tls_is_served(
    strict: Cluster, service: str, way: str, expected: tuple[str, str]
) -> None:
    """A clear-text request is ignored and the statement finishes. libpq 17 can use TLS."""
    with connect.connection(strict, service) as session:
        assert cancel.outcome(session, cancel.WAYS[way]) == expected
