"""Test that a command ends without a message when nobody reads its output, as after `| head -1`."""

import os
import subprocess

import pytest
from invoke.collection import Collection
from invoke.tasks import task

from citadelle.base.workspace import ROOT, Home
from citadelle.commands.__main__ import InvokeProgram
from citadelle.commands.shared import handle_errors
from tests import operator


@pytest.fixture
def closed():
    """Yield the writing end of a pipe whose reader has gone."""
    reader, writer = os.pipe()
    os.close(reader)
    yield writer
    os.close(writer)


@pytest.mark.parametrize("unbuffered", ["", "1"])
@pytest.mark.parametrize("words", [["--list"], ["--version"], ["watch.checks"]])
def test_closed_output_gives_no_message(tmp_path, closed, words, unbuffered):
    home = Home(tmp_path)
    if words == ["watch.checks"]:
        operator.invoke(home, "env")

    done = subprocess.run(
        operator.argv(*words),
        cwd=ROOT,
        env=operator.environment(home, PYTHONUNBUFFERED=unbuffered),
        stdout=closed,
        stderr=subprocess.PIPE,
        text=True,
        check=False,
    )

    assert done.returncode == 141
    assert "pipe" not in done.stderr.lower()


def test_another_broken_pipe_is_still_an_error(closed, capfd):
    @task
    def send(_c):
        with handle_errors():
            os.write(closed, b"x")

    with pytest.raises(SystemExit, match="2"):
        InvokeProgram(namespace=Collection(send)).run(["invoke", "send"])
    assert "Broken pipe" in capfd.readouterr().err
