"""Check on a model that no acknowledged write is lost, in whatever order events happen.

The tests explore every interleaving of a primary P, two synchronous standbys and etcd. P never
steps down here, and may fall silent or come back at any moment: nothing depends on it, nor on its
lease, which a stalled primary goes on renewing. Patroni is modelled on version 4.1.5
(``Ha._process_multisync_replication``, ``KVCache``).

The last tests add the remote replica R, `dr.promote` and Patroni's failsafe_mode
(``Ha._handle_dcs_error``, ``Ha._failsafe_config``).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

import pytest
from failover.keys import Keys, decoded

from tests.unit.docker.failover_lab import PREFIX, Etcd

Names = frozenset[str]
STANDBYS = frozenset({"S", "T"})


class Takeover(NamedTuple):
    """An etcd transaction: the keys that it compares, and those that it writes, in order."""

    compared: tuple[str, ...]
    written: tuple[str, ...]


def real_takeover() -> Takeover:
    """Return the transaction that docker/failover sends."""
    sent = Keys(PREFIX, [*Etcd().rows.values()]).takeover("pg2")
    names = [decoded(row["key"]).removeprefix(PREFIX) for row in sent["compare"]]
    puts = (row["request_put"]["key"] for row in sent["success"])
    return Takeover(tuple(names), tuple(decoded(key).removeprefix(PREFIX) for key in puts))


class State(NamedTuple):
    """The state of the whole model at one moment."""

    # etcd stores the holder of the lock, and the standbys that /sync lists.
    lock: str = "P"
    listed: Names = STANDBYS
    # P's Patroni may believe that it holds the lock, and may know the revision of /sync, which it
    # needs to write that key. ``unseen`` lists the changes that it has yet to learn.
    believes: bool = True
    current: bool = True
    unseen: tuple[str, ...] = ()
    # P's commits wait for ``awaited``, and will wait for ``ordered`` once Patroni applies it.
    awaited: Names = STANDBYS
    ordered: Names | None = None
    # These standbys stream from P (fed), have every acknowledged write (complete), or have an agent
    # that read keys which are still unchanged (ready).
    fed: Names = STANDBYS
    complete: Names = STANDBYS
    ready: Names = frozenset()
    promoted: str = ""
    # The preferred site reaches R (linked), and has etcd's quorum. /failsafe may list R.
    linked: bool = True
    quorum: bool = True
    lists_remote: bool = True
    # P takes writes (serves), and has run its HA loop since the last failure (checked).
    serves: bool = True
    checked: bool = False
    # `dr.promote` has promoted R, and P has acknowledged a write since then.
    taken_over: bool = False
    diverged: bool = False


def primary(s: State, takeover: Takeover) -> Iterator[tuple[str, State]]:
    """Yield each possible step of P, with the resulting state."""
    if s.unseen:
        first, *rest = s.unseen
        lost, learnt = first == "leader", first == "sync"
        now = s._replace(believes=s.believes and not lost, current=s.current or learnt)
        yield f"P learns of {first}", now._replace(unseen=tuple(rest))
    ready = frozenset[str]() if "sync" in takeover.compared else s.ready
    if s.serves and s.awaited <= s.fed:
        now = s._replace(complete=s.complete & s.awaited, diverged=s.taken_over)
        yield "P acknowledges a write", now
    if s.ordered is not None:
        yield "P waits for fewer", s._replace(awaited=s.ordered, ordered=None)
    elif s.believes and s.current and s.quorum:
        for name in s.listed:
            left = s.listed - {name}
            yield f"P strikes {name}", s._replace(listed=left, ordered=left, ready=ready)
        for name in (s.fed & s.complete & s.awaited) - s.listed:
            yield f"P lists {name}", s._replace(listed=s.listed | {name}, ready=ready)
    for name in (s.fed & s.complete) - s.awaited:
        yield f"P waits for {name} too", s._replace(awaited=s.awaited | {name})


def standby(name: str, s: State, takeover: Takeover) -> Iterator[tuple[str, State]]:
    """Yield what a standby may do next."""
    me = frozenset({name})
    if s.promoted != name:
        yield f"{name} loses P", s._replace(fed=s.fed - me)
        yield f"{name} follows P", s._replace(fed=s.fed | me, complete=s.complete | me)
    if s.lock == "P" and name in s.listed:
        yield f"{name} reads etcd", s._replace(ready=s.ready | me)
    if name in s.ready and s.quorum:
        taken = s._replace(lock=name, ready=frozenset(), unseen=s.unseen + takeover.written)
        known = s.current and "sync" not in takeover.written
        yield f"{name} takes the lock", taken._replace(current=known)
    if s.lock == name and not s.promoted:
        # Patroni writes /sync first.
        now = s._replace(promoted=name, fed=s.fed - me, current=False)
        yield f"{name} is promoted", now._replace(unseen=(*s.unseen, "sync"))


def disaster(s: State, *, failsafe: bool) -> Iterator[tuple[str, State]]:
    """Yield the failures of the preferred site, and the answers of P and of the operator.

    A site that keeps its quorum behind a cut link diverges in any mode (docs/pra.md), so
    the operator only gives up one that has lost it.
    """
    if s.linked:
        yield "the link is cut", s._replace(linked=False, checked=False)
    if s.quorum:
        yield "the site loses its quorum", s._replace(quorum=False, checked=False)
        if not s.linked and s.believes:  # the key of R has expired
            yield "P removes R from /failsafe", s._replace(lists_remote=False)
        return
    all_answer = not s.promoted and (s.linked or not s.lists_remote)
    serves = s.serves and failsafe and all_answer
    yield "P fails to reach etcd", s._replace(serves=serves, checked=True)
    if s.checked and not s.linked:  # the command waits for a whole lease
        yield "dr.promote promotes R", s._replace(taken_over=True)


def steps_to_a_lost_write(takeover: Takeover, other_steps=lambda _: ()) -> list[str]:
    """Return the shortest way to lose a write; empty when there is none."""
    before: dict[State, tuple[State, str] | None] = {State(): None}
    queue = deque(before)
    while queue:
        state = queue.popleft()
        moves = [*primary(state, takeover), *other_steps(state)]
        moves += [move for name in STANDBYS for move in standby(name, state, takeover)]
        for what, found in moves:
            if found in before:
                continue
            before[found] = state, what
            if found.diverged or (found.promoted and found.promoted not in found.complete):
                return _trace(before, found)
            queue.append(found)
    return []


def _trace(before: dict[State, tuple[State, str] | None], end: State) -> list[str]:
    told = []
    while step := before[end]:
        end, what = step
        told.append(what)
    return told[::-1]


def test_nothing_is_lost() -> None:
    assert steps_to_a_lost_write(real_takeover()) == []


WRONG = {
    "/sync not written again": Takeover(("leader", "sync"), ("leader",)),
    "/sync written first": Takeover(("leader", "sync"), ("sync", "leader")),
    "/sync not compared": Takeover(("leader",), ("leader", "sync")),
}


@pytest.mark.parametrize("takeover", WRONG.values(), ids=WRONG)
def test_each_part_is_needed(takeover: Takeover) -> None:
    """Without it a failover candidate is promoted after P drops it and acknowledges alone."""
    story = steps_to_a_lost_write(takeover)

    assert [what for what in story if "strikes" in what or "acknowledges" in what] != []
    assert story[-1].endswith("is promoted")


def test_site_without_a_quorum_acknowledges_nothing_after_dr_promote():
    assert steps_to_a_lost_write(real_takeover(), partial(disaster, failsafe=False)) == []


def test_failsafe_mode_would_lose_writes_after_dr_promote():
    assert steps_to_a_lost_write(real_takeover(), partial(disaster, failsafe=True)) == [
        "the link is cut",
        "P removes R from /failsafe",
        "the site loses its quorum",
        "P fails to reach etcd",
        "dr.promote promotes R",
        "P acknowledges a write",
    ]
