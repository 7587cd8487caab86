"""Test the live page in a real browser."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from citadelle.clients.prometheus import Prometheus
from tests.target import needs_watch
from tests.watch import _browser
from tests.watch._browser import Browser

pytestmark = [
    pytest.mark.essential,
    needs_watch,
    pytest.mark.skipif(not _browser.installed(), reason="apt install chromium"),
]


@pytest.fixture(scope="module")
def browser(prometheus: Prometheus) -> Iterator[Browser]:
    """Yield a browser whose proxy supplies the password."""
    with _browser.browser(prometheus) as found:
        yield found


def test_page(browser: Browser, leader: str, tmp_path: Path) -> None:
    """The page shows the right primary, calls no other host and logs no error."""
    content, console = browser.open(tmp_path)
    body = re.search(r"<body[^>]*>", content)

    assert body
    assert f'data-primaire="{leader}"' in body[0]
    assert console == ""
    assert browser.elsewhere == set()
