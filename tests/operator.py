"""Run the operator's commands in a separate process, as an operator does."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from contextlib import contextmanager

from citadelle.base.workspace import HOME_VARIABLE, ROOT, Home

COMMAND_SECONDS = 300


def environment(home: Home, **variables: str) -> dict[str, str]:
    """Return this process's environment for the cluster of ``home``."""
    return {**os.environ, HOME_VARIABLE: str(home.path), **variables}


def change_env(home: Home, **variables: str) -> None:
    """Change the values of existing variables in ``.env``."""
    lines = home.env_file.read_text().splitlines(keepends=True)
    for number, line in enumerate(lines):
        name = line.partition("=")[0]
        if name in variables:
            lines[number] = f"{name}={variables.pop(name)}\n"
    assert not variables, f"absentes de .env : {sorted(variables)}"
    home.env_file.write_text("".join(lines))


def argv(*task: str) -> list[str]:
    """Return the command line of an Invoke task."""
    return [sys.executable, "-m", "citadelle.commands", *task]


def invoke(
    home: Home,
    *task: str,
    stdin: str = "",
    seconds: float = COMMAND_SECONDS,
    **variables: str,
) -> subprocess.CompletedProcess[str]:
    """Run one Invoke task on the cluster of ``home`` and return how it ended."""
    return subprocess.run(
        argv(*task),
        cwd=ROOT,
        env=environment(home, **variables),
        input=stdin,
        capture_output=True,
        text=True,
        timeout=seconds,
        check=False,
    )


class Started:
    """A running task, whose output is read line by line."""

    def __init__(self, process):
        self.process, self.said = process, ""

    def until(self, words):
        """Read the output up to the first line that contains these words."""
        for line in self.process.stdout:
            self.said += line
            if words in line:
                return
        raise AssertionError(f"« {words} » jamais dit :\n{self.said}")

    def end(self):
        """Wait for the task to end, and return its exit code."""
        self.said += self.process.communicate(timeout=COMMAND_SECONDS)[0]
        print(self.said)
        return self.process.returncode


@contextmanager
def started(home, *task, stdin=""):
    """Start one Invoke task; it is killed if it outlives the block."""
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    variables = environment(home, PYTHONUNBUFFERED="1")
    with tempfile.TemporaryFile("w+") as answers:
        answers.write(stdin)
        answers.seek(0)
        pipes["stdin"] = answers
        with subprocess.Popen(argv(*task), cwd=ROOT, env=variables, text=True, **pipes) as process:
            try:
                yield Started(process)
            finally:
                process.kill()
