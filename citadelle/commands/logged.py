"""Record what each task does, and show it live under Invoke's ``--debug``."""

from __future__ import annotations

import functools
import inspect
import logging
import os
import time
from collections.abc import Callable

from invoke.collection import Collection
from invoke.exceptions import Exit

from citadelle.base import log_file, redaction
from citadelle.base.call_log import EXPECTED_ERRORS, logger
from citadelle.base.workspace import home, version
from citadelle.commands.needs import CHANGES_WITHOUT_LOCK


def record(tasks: Collection) -> None:
    """Record every task of a collection. `cluster_lock` decides whether most logs are kept."""
    for name in tasks.task_names:
        tasks[name].body = _recorded(name, inspect.unwrap(tasks[name].body))


def follow_debug_flag() -> None:
    """Under ``--debug``, show our calls in place of the traces of Invoke and of the libraries.

    Invoke sets the root logger's level before it loads tasks.py. An HTTP client's trace could
    quote a secret.
    """
    root = logging.getLogger()
    if root.isEnabledFor(logging.DEBUG):
        root.setLevel(logging.WARNING)
        log_file.show_live()


def _recorded(task: str, body: Callable[..., object]) -> Callable[..., object]:
    @functools.wraps(body)
    def run(*arguments: object, **options: object) -> object:
        with log_file.recording(task):
            start = time.monotonic()
            logger.info("début : %s, Citadelle %s", _command(task, body, options), version())
            if task in CHANGES_WITHOUT_LOCK and os.path.exists(home().env_file):  # noqa: PTH110  # never raises
                log_file.keep(home())
            outcome = "code 0"
            try:
                return body(*arguments, **options)
            except Exit as end:
                outcome = f"code {end.code}"
                # `handle_errors` has already logged the error that it turned into a message.
                if end.message and not isinstance(end.__context__, EXPECTED_ERRORS):
                    logger.error("message : %s", redaction.own_words(end.message))
                raise
            except BaseException as error:
                outcome = redaction.error(error)
                raise
            finally:
                logger.info("fin : %s, %.1f s", outcome, time.monotonic() - start)

    return run


def _command(task: str, body: Callable[..., object], options: dict[str, object]) -> str:
    """Return the task and the names of its options. A value may be SQL or hold a password."""
    parameters = inspect.signature(body).parameters
    words = [task]
    for name, value in options.items():
        if value and value != parameters[name].default:
            words.append("--" + name.strip("_").replace("_", "-"))
    return " ".join(words)
