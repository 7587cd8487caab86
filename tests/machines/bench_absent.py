"""Time the ordinary jobs on three servers, then with each one off.

Run as root: pytest -s -m "" tests/machines/bench_absent.py
"""

from tests.jobs import Jobs
from tests.machines._cluster import turned_off


def test_print_durations(lab, cluster):
    jobs = Jobs(cluster.home)
    healthy = jobs.play_table("avec_tous")
    for server in ("srv2", "srv3", "srv1"):
        with turned_off(lab, jobs, server):
            for task, seconds in jobs.play_table(f"sans_{server}").items():
                print(f"{server} off, {task}: {seconds:.0f} s, against {healthy[task]:.0f} s")
        jobs.run("up")
        jobs.assert_level()
