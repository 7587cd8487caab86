"""Run the failover agent until the container stops."""

from __future__ import annotations

import logging
import time
from pathlib import Path

import yaml

from failover.agent import FailoverAgent
from failover.others import FAILURES, Etcd, Nodes

CONFIGURATION = Path("/etc/citadelle/patroni.yml")


def main() -> None:
    """Poll the primary for ever."""
    # The agent shares Patroni's log, so it uses the same format.
    logging.basicConfig(format="%(asctime)s %(levelname)s: %(message)s", level=logging.INFO)
    settings = yaml.safe_load(CONFIGURATION.read_text(encoding="utf-8"))
    prefix = f"{settings['namespace']}{settings['scope']}/"
    etcd = Etcd(settings["etcd3"])
    nodes = Nodes(settings)
    agent = FailoverAgent(settings["name"], prefix, etcd.call, nodes.ask)
    while True:
        try:
            pause = agent.turn()
        except FAILURES as error:
            pause = agent.without_etcd(error)
        time.sleep(pause)


if __name__ == "__main__":
    main()
