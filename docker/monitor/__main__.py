"""Run each of the monitor's jobs in a thread; when one fails, exit so that `start` restarts all."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable

from failover.others import FAILURES, Etcd

from monitor import slots, stale, strict
from monitor.archive import Archive
from monitor.counters import Counters
from monitor.health import Health
from monitor.history import History
from monitor.incidents import Incidents
from monitor.locks import Locks
from monitor.node import Node
from monitor.nosync import Nosync
from monitor.padding import Padding
from monitor.probe import Probe
from monitor.promotions import Promotions
from monitor.readers import Readers
from monitor.repair import Repair
from monitor.replica import Replica
from monitor.trail_record import TrailRecord

RETRY_SECONDS = 1.0


def _repeat(turn: Callable[[], float], ended: threading.Event) -> None:
    """Run a job for ever; of consecutive failures, only the first is logged."""
    failing = False
    try:
        while True:
            try:
                pause = turn()
                failing = False
            except FAILURES as error:  # of etcd or Patroni
                if not failing:
                    logging.info("%s", error)
                pause = RETRY_SECONDS
                failing = True
            time.sleep(pause)
    except Exception:
        logging.exception("arrêt imprévu")
    finally:
        ended.set()


def main() -> None:
    """Start the jobs and wait until one fails."""
    logging.basicConfig(format="%(asctime)s %(levelname)s: moniteur : %(message)s", level="INFO")
    node = Node()
    ended = threading.Event()
    probe = Probe(node)
    etcd = node.settings["etcd3"]
    readers = Readers(node, Locks(probe))
    repair = Repair(node.name, node.prefix, Etcd(etcd).call, Replica(probe, readers))
    health = Health(Etcd(etcd).call, probe, readers, repair)
    archive = Archive(node, Etcd(etcd).call)
    history = History(node, Etcd(etcd).call)
    promotions = Promotions(node.name, Etcd(etcd).call)
    incidents = Incidents(node.name, Etcd(etcd).call)
    nosync = Nosync(node.name)
    padding = Padding(node, readers.standbys)
    trail_record = TrailRecord(node.connect)
    stale_etcd = Etcd(etcd)
    jobs = (
        probe.turn,
        readers.turn,
        readers.locks.turn,
        health.turn,
        health.space.turn,
        lambda: health.damage.turn(health.keys),
        lambda: promotions.turn(health.keys),
        lambda: incidents.turn(health.keys, probe.server_error),
        Counters(node).turn,
        lambda: archive.turn(health.keys),
        lambda: history.turn(health.keys),
        lambda: repair.turn(health.keys),
        lambda: nosync.turn(health.keys),
        lambda: stale.turn(node.name, stale_etcd.call, health.keys),
        lambda: strict.turn(node.name, health.keys),
        lambda: padding.turn(health.keys),
        lambda: slots.turn(node),
        lambda: trail_record.turn(health.keys.below("members/"), health.space.full),
    )
    for turn in jobs:
        threading.Thread(target=_repeat, args=(turn, ended), daemon=True).start()
    ended.wait()


if __name__ == "__main__":
    main()
