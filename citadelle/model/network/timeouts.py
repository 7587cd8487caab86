"""Derive the time-outs of clients and nodes from SILENT_MACHINE_SECONDS and SUCCESSION_SECONDS.

A machine that loses its power resets no connection, so only these free its peers. They must also
outlast a machine that is merely paused, by a snapshot or a live migration (tcp(7)).
"""

from __future__ import annotations

import math
from dataclasses import dataclass

from citadelle.model.settings import Settings

# A site that deposes a silent primary sooner still keeps its sessions through a pause this long.
SHORTEST_PAUSE_SECONDS = 8
# A client tries the next host after this long. A login takes about six round trips.
CONNECT_SECONDS = 3
# Linux ends a connection attempt after CONNECT_SECONDS if it may repeat its SYN this many times.
SYN_RETRIES = 1
# Npgsql leaves out a host that failed for this long. Its own 10 s would add to a failover, during
# which every host fails.
NPGSQL_RECHECK_SECONDS = 5
# A client sends its first keepalive probe after this much silence.
CLIENT_IDLE_SECONDS = 3
# The nodes send a probe at this interval.
NODE_PROBE_SECONDS = 2
# Linux accepts no more keepalive probes than this (MAX_TCP_KEEPCNT).
MOST_PROBES = 127
# Linux first retransmits after 0.2 s and a round trip, then doubles the wait each time. On a local
# network, these are the bounds of that first wait.
EARLIEST_RETRANSMISSION_SECONDS, LATEST_RETRANSMISSION_SECONDS = 0.2, 0.22


def pause_seconds(settings: Settings) -> int:
    """Return the longest pause of a machine through which connections are kept."""
    return max(settings.silent_machine_seconds, SHORTEST_PAUSE_SECONDS)


def node_probes(settings: Settings) -> int:
    """Return how many keepalive probes a node sends, so that a pause cannot cover them all."""
    return min(pause_seconds(settings) // NODE_PROBE_SECONDS + 1, MOST_PROBES)


def node_retransmissions(settings: Settings) -> int:
    """Return the lowest net.ipv4.tcp_retries2 whose last retransmission follows a pause."""
    count = 1
    while _retransmitted_after(count, EARLIEST_RETRANSMISSION_SECONDS) < pause_seconds(settings):
        count += 1
    return count


def tracking_seconds(settings: Settings) -> int:
    """Return for how long a pod's filter counts a silent connection that has unacknowledged data.

    A live connection retransmits sooner than this, even at the end of a pause.
    """
    return pause_seconds(settings) + NODE_PROBE_SECONDS


def overload_seconds(settings: Settings) -> int:
    """Return for how long a node that may only be overloaded keeps its role and its sessions."""
    return max(5 * settings.succession_seconds, settings.silent_machine_seconds, 10)


@dataclass(frozen=True)
class ClientTimeouts:
    """When a client gives up on a silent server."""

    # An established connection ends after this much silence.
    seconds: int
    # A bulk load has no limit on unacknowledged data. Linux also applies that limit while a live
    # server reads nothing, as when a COPY waits for a lock.
    bulk: bool = False

    connect_seconds = CONNECT_SECONDS
    syn_retries = SYN_RETRIES
    idle_seconds = CLIENT_IDLE_SECONDS

    @property
    def interval_seconds(self) -> int:
        """The interval between two keepalive probes."""
        return math.ceil(self.seconds / MOST_PROBES)

    @property
    def probes(self) -> int:
        """The number of unanswered keepalive probes that end a connection."""
        return math.ceil((self.seconds - self.idle_seconds) / self.interval_seconds)

    @property
    def unacknowledged_ms(self) -> int:
        """The value of TCP_USER_TIMEOUT; 0 leaves it to the kernel."""
        return 0 if self.bulk else 1000 * self.seconds

    @property
    def retransmissions(self) -> int:
        """The value of net.ipv4.tcp_retries2 that ends a connection within ``seconds``."""
        count = 1
        while _retransmitted_after(count + 2, EARLIEST_RETRANSMISSION_SECONDS) <= self.seconds:
            count += 1
        return count

    @property
    def libpq(self) -> dict[str, int]:
        """The connection parameters of libpq."""
        parameters = {
            "connect_timeout": self.connect_seconds,
            "keepalives_idle": self.idle_seconds,
            "keepalives_interval": self.interval_seconds,
            "keepalives_count": self.probes,
        }
        if self.unacknowledged_ms:
            parameters["tcp_user_timeout"] = self.unacknowledged_ms
        return parameters


def of_clients(settings: Settings, *, bulk: bool = False) -> ClientTimeouts:
    """Return the shortest time-outs with which a client outlasts a pause of its server."""
    # What a client sends at the start of a pause only arrives with the next retransmission.
    count = node_retransmissions(settings)
    sending = math.ceil(_retransmitted_after(count, LATEST_RETRANSMISSION_SECONDS))
    # A pause may start just before the first probe, and one more probe must follow its end.
    waiting = CLIENT_IDLE_SECONDS + pause_seconds(settings) + 2
    return ClientTimeouts(max(sending, waiting), bulk)


def _retransmitted_after(count: int, first_wait: float) -> float:
    """Return the seconds between a packet and its retransmission of this rank."""
    return first_wait * ((1 << count) - 1)
