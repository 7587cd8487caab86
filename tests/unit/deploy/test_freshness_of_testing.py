"""Test the date of the fixes when the index of Debian testing had expired."""

from datetime import UTC, date, datetime
from types import SimpleNamespace

import pytest

from citadelle.base.workspace import Home
from citadelle.deploy.images import freshness, indexes

MAY = indexes.Index(
    indexes.TESTING, datetime(2026, 5, 1, tzinfo=UTC), datetime(2026, 5, 8, tzinfo=UTC), True
)


@pytest.mark.parametrize(
    ("major", "source", "month"), [(17, "debian", 12), (18, "debian", 5), (18, "pgdg", 12)]
)
def test_expired_index_dates_a_server_that_comes_from_it(
    monkeypatch, tmp_path, major, source, month
):
    monkeypatch.setattr(freshness, "as_of", lambda *_: date(2026, 12, 1))
    monkeypatch.setattr(freshness, "built_from", lambda _: [MAY])
    settings = SimpleNamespace(pg_major=str(major), pg_packages=source)

    found = freshness.dates(Home(tmp_path), {"pg"}, settings)

    assert found == (date(2026, month, 1), date(2026, 5, 1))
