"""Describe what keeper.py and planner.py add to the repository's state when they print it.

`citadelle.backup.repository` parses the state.
"""

from typing import NotRequired

from citadelle.shared import repository_records
from citadelle.shared.repository_records import ArchiveRow, MissingRow, Plan


class State(repository_records.State):
    """What `keeper.py state` prints. planner.py does not report these keys."""

    failure: NotRequired[str]
    full: NotRequired[bool]
    archives: NotRequired[list[ArchiveRow]]
    missing_archives: NotRequired[list[MissingRow]]
    clock: NotRequired[float]


class Survey(State):
    """What planner.py prints: the state, with either a plan or a refusal in French."""

    plan: NotRequired[Plan]
    refusal: NotRequired[str]
    # A refusal comes with the last restorable time, if it is known.
    reached: NotRequired[float | None]
