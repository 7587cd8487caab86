"""Check the tutorial as far as possible without a cluster; tests/lifecycle runs it."""

from __future__ import annotations

import shlex
import subprocess
from datetime import UTC, datetime, timedelta

import pytest
from invoke.parser.parser import Parser

from citadelle.model.parsing import timestamps
from tasks import namespace
from tests import tutorial

STEPS = tutorial.steps()
TASKS = [step for step in STEPS if not tutorial.ASSIGNMENT.fullmatch(step.line)]


@pytest.mark.parametrize("step", TASKS, ids=lambda step: step.line)
def test_tasks_and_options_exist(step: tutorial.Step) -> None:
    assert Parser(namespace.to_contexts()).parse_argv(step.task())


def test_english_page_has_the_same_commands_and_output() -> None:
    """One run on a cluster therefore executes both pages."""
    french, english = (
        tutorial.BLOCK.findall(page.read_text(encoding="utf-8"))
        for page in (tutorial.PAGE, tutorial.PAGE.with_name("tutorial.md"))
    )

    assert english == french


def test_noted_time_is_one_that_restore_reads() -> None:
    """The reader's machine may be in any time zone."""
    (noted,) = filter(None, (tutorial.ASSIGNMENT.fullmatch(step.line) for step in STEPS))
    text = subprocess.check_output(["env", "TZ=EST5", *shlex.split(noted[2])], text=True)
    now = datetime.now(UTC)

    assert abs(now - timestamps.parse(text.strip(), now)) < timedelta(minutes=1)


def test_page_shows_the_restored_rows() -> None:
    """The run on a cluster checks only the output that the page shows."""
    last = [step for step in STEPS if step.typed][-1]

    assert last.typed[0].startswith("SELECT")
    assert last.shown
