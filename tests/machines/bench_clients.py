"""Time each driver's outage when the server of the primary and of its entry loses its power.

Run as root: pytest -s -m "" tests/machines/bench_clients.py
"""

import statistics

from citadelle.model.cluster import Cluster
from tests.machines import _applications, test_cluster_address, test_cluster_clients
from tests.machines._cluster import invoke, open_firewalls

RUNS = 3

site = test_cluster_clients.site


def print_table(title, runs):
    """Print the median and the longest of each application's outages."""
    print(f"\n{title} ({', '.join(_applications.STATES)})")
    for driver in _applications.COMMANDS:
        cells = []
        for state in _applications.STATES:
            seconds = [run[driver, state] or float("inf") for run in runs]
            cells.append(f"{statistics.median(seconds):.1f} ({max(seconds):.1f})")
        print(f"| {driver} | {' | '.join(cells)} |")


def test_list_of_hosts(lab, site):
    runs = [_applications.outages_after_a_power_cut(lab, site) for _ in range(RUNS)]
    print_table("Liste d'hôtes", runs)


def test_virtual_address(lab, site):
    test_cluster_address.set_address(site, test_cluster_address.ADDRESS)
    served = Cluster.load(site.home)
    invoke(served, "certs")
    open_firewalls(lab, served)
    invoke(served, "up")
    runs = []
    for _ in range(RUNS):
        test_cluster_address.move_address(lab, served, "srv1")
        runs.append(_applications.outages_after_a_power_cut(lab, served, "--one-host"))
    print_table("Adresse virtuelle", runs)
    test_cluster_address.set_address(site, "")
    invoke(site, "certs", "up")
