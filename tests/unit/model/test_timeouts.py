"""Test that the time-outs outlast a paused machine, whatever SILENT_MACHINE_SECONDS is."""

from dataclasses import replace
from itertools import accumulate

import pytest

from citadelle.model.network import timeouts
from tests.unit import factory

every_pause = pytest.mark.parametrize("pause", [0, 2, 8, 9, 12, 13, 20, 30, 60, 120, 240])


def settings(pause):
    return replace(factory.CLUSTER.settings, silent_machine_seconds=pause)


def retransmissions(first_wait):
    """Return when Linux sends a packet again; it waits two minutes at most."""
    return [*accumulate(min(first_wait * 2**rank, 120) for rank in range(20))]


@every_pause
@pytest.mark.parametrize("first_wait", [0.204, 0.212])
def test_sender_retransmits_after_the_pause_and_before_it_gives_up(pause, first_wait):
    limit = timeouts.of_clients(settings(pause)).libpq["tcp_user_timeout"] / 1000

    assert [moment for moment in retransmissions(first_wait) if pause < moment < limit]


@every_pause
def test_no_pause_covers_all_the_probes(pause):
    client = timeouts.of_clients(settings(pause))
    node = timeouts.node_probes(settings(pause))

    assert (client.probes - 1) * client.interval_seconds > pause
    assert (node - 1) * timeouts.NODE_PROBE_SECONDS >= pause - 1
    assert max(client.probes, node) <= 127


def test_default_leaves_time_to_reconnect_within_twenty_seconds():
    client = timeouts.of_clients(settings(8))

    assert client.seconds + client.connect_seconds < 20
    assert client.idle_seconds + client.probes * client.interval_seconds == client.seconds
    assert retransmissions(0.2)[client.retransmissions] < client.seconds


def test_bulk_load_has_no_limit_on_unread_data():
    assert "tcp_user_timeout" not in timeouts.of_clients(settings(8), bulk=True).libpq
