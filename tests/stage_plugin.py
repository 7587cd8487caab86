"""The pytest side of `nox -s verify`: keep each module's result, and the logs of a failure.

The verification names the modules to run and those to run first (citadelle/lab/verify/runner.py).
"""

from __future__ import annotations

import json
import os
from collections import Counter, defaultdict
from pathlib import Path

import pytest

from citadelle.lab import sandbox
from citadelle.lab.verify.results import MODULES_VARIABLE, Result, Results
from tests import machine


def pytest_addoption(parser):
    """Let the verification divide a stage between the operator's cluster and a sandbox."""
    parser.addoption("--disposable", choices=("only", "none"), help="tests of that marker to keep")


def pytest_configure(config):
    """Register the two plugins; a pytest that a test starts must not write the same files."""
    if part := config.option.disposable:
        wanted = "disposable" if part == "only" else "not disposable"
        given = config.option.markexpr
        config.option.markexpr = f"({given}) and {wanted}" if given else wanted
    if plan := os.environ.pop(MODULES_VARIABLE, ""):
        config.pluginmanager.register(Modules(**json.loads(plan)))
    if folder := os.environ.get(sandbox.LOGS_VARIABLE):
        config.pluginmanager.register(FailureLogs(Path(folder)))


def _module(nodeid):
    return nodeid.partition("::")[0]


class Modules:
    """Runs the modules of ``keys``, and writes the result of each as soon as it is known."""

    def __init__(self, folder, keys, first):
        self.results, self.keys, self.first = Results(Path(folder)), keys, first
        self.left, self.counts = Counter(), defaultdict(Counter)

    def pytest_collection_modifyitems(self, config, items):
        """Leave out the other modules."""
        config.hook.pytest_deselected(
            items=[i for i in items if _module(i.nodeid) not in self.keys]
        )
        items[:] = [item for item in items if _module(item.nodeid) in self.keys]

    def pytest_collection_finish(self, session):
        """Put the failed modules first; a module whose tests are all deselected has passed."""
        session.items.sort(key=lambda item: _module(item.nodeid) not in self.first)
        self.left.update(_module(item.nodeid) for item in session.items)
        if not session.testsfailed:  # otherwise a module could not be imported
            for module in self.keys.keys() - self.left.keys():
                self._keep(module)

    def pytest_runtest_logstart(self, nodeid):
        """Record the module as unfinished, so that an interrupted one comes first next time."""
        if (module := _module(nodeid)) not in self.counts:
            self._keep(module)

    def pytest_runtest_logreport(self, report):
        """Count an outcome; the module has ended after the teardown of its last test."""
        module = _module(report.nodeid)
        self.counts[module]["seconds"] += report.duration
        if report.when == "call" or not report.passed:
            self.counts[module][report.outcome] += 1
        if report.when == "teardown":
            self.left[module] -= 1
            if not self.left[module]:
                self._keep(module)

    def pytest_sessionfinish(self, session, exitstatus):
        """Leave it to the verification to say whether a stage without tests has failed."""
        if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            session.exitstatus = pytest.ExitCode.OK

    def _keep(self, module):
        counts = self.counts[module]
        problem = "inachevé" if self.left[module] else "en échec" if counts["failed"] else ""
        numbers = (counts[name] for name in ("seconds", "passed", "failed", "skipped"))
        self.results.keep(Result(module, *numbers, problem), self.keys[module])


class FailureLogs:
    """Saves the containers' logs at the first failure of each module."""

    def __init__(self, folder):
        self.folder, self.saved = folder, set()

    def pytest_runtest_logreport(self, report):
        """Save the logs before the test's fixtures repair or remove the cluster."""
        module = _module(report.nodeid)
        if report.failed and module not in self.saved and not module.startswith("tests/unit/"):
            self.saved.add(module)
            path = self.folder / f"{Path(module).stem}.log"
            sandbox.save_logs(sandbox.used_by(os.environ), path)
            machine.save_logs(path.with_suffix(".machines.log"))
