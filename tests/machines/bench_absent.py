"""Time the ordinary jobs on three servers, then with each one off.

Run as root: pytest -s -m "" tests/machines/bench_absent.py
"""

from tests.machines import test_cluster_absent

jobs = test_cluster_absent.jobs


def test_print_durations(lab, jobs):
    jobs.play_table("avec_tous")
    for server in ("srv2", "srv3", "srv1"):
        test_cluster_absent.test_ordinary_jobs_with_a_server_off(lab, jobs, server)
    for state, seconds in jobs.tables.items():
        print(state, {task: round(one, 1) for task, one in seconds.items()})
