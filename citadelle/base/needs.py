"""Name the resources that commands compete for; `clients/locks.py` has the rule."""

from __future__ import annotations

from dataclasses import dataclass

# The right to start, stop, promote or disturb a node.
NODES = "nodes"
# The operator's files, and the roles, databases and settings that they declare.
DECLARATIONS = "declarations"
# The repository as a whole, with its keys. Its own node queues the backups.
REPOSITORY = "repository"
# The temporary database and role through which every load goes.
LOADER = "loader"
# The restored copies of `restore --aside`, of `db.dump --recipient`, and of drills and rehearsals.
SIDE_COPY, DUMP_COPY, TRIAL = "side-copy", "dump-copy", "trial"


@dataclass(frozen=True)
class Needs:
    """What a command holds while it runs, and how it ranks."""

    resources: tuple[str, ...] = ()
    # It may end an outage.
    urgent: bool = False
    # It stops for an urgent command that needs one of its resources.
    interruptible: bool = False
    # It changes only the operator's folder.
    local: bool = False
    # It may run in an empty folder.
    creates: bool = False
    # It may run on a cluster that a later Citadelle has applied.
    any_version: bool = False
