"""Read the operations in progress as a script does, from `invoke status --json`."""

import json

from tests.operator import invoke


def in_progress(cluster):
    """Return the command that resumes each operation, by its kind."""
    status = json.loads(invoke(cluster.home, "status", "--json").stdout)
    return {one["kind"]: one["command"] for one in status["operations"]}
