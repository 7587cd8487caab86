"""Run the failover agent until the container stops."""

from __future__ import annotations

import logging
import time
from pathlib import Path

import yaml

from failover.agent import Succession
from failover.others import FAILURES, Etcd, Nodes

CONFIGURATION = Path("/etc/citadelle/patroni.yml")


def main() -> None:
    """Poll the primary for ever."""
    # Patroni's own format: one log for both.
    logging.basicConfig(format="%(asctime)s %(levelname)s: %(message)s", level=logging.INFO)
    settings = yaml.safe_load(CONFIGURATION.read_text(encoding="utf-8"))
    prefix = f"{settings['namespace']}{settings['scope']}/"
    etcd, nodes = Etcd(settings["etcd3"]), Nodes(settings)
    succession = Succession(settings["name"], prefix, etcd.call, nodes.ask)
    while True:
        try:
            pause = succession.turn()
        except FAILURES as error:
            pause = succession.without_etcd(error)
        time.sleep(pause)


if __name__ == "__main__":
    main()
