"""Read the date of each package index that an image's apt uses, and tell which have expired."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from email.utils import parsedate_to_datetime

from citadelle.base import shell
from citadelle.clients.oneoff.confined import Confined, Tmpfs

TESTING, PGDG = "forky", "trixie-pgdg"
# PGDG's index need not state an end of validity, but it changes every few days.
PGDG_VALIDITY = timedelta(days=31)
NOBODY = 65534
APT = shell.load(__file__, "apt_setup.sh")
PRINT = shell.load(__file__, "print_indexes.sh")
_RELEASES_ONLY = """
apt-get update --error-on=any --option=Acquire::Retries=0 \\
  --option=Acquire::IndexTargets::deb::Packages::DefaultEnabled=false >&2
"""
_LINE = re.compile(r"^index\|([^|\n]+)\|([^|\n]+)\|([^|\n]*)$", re.MULTILINE)
_SECONDS = 60


@dataclass(frozen=True, order=True)
class Index:
    """A suite's signed index (its Release file), with its date and the end of its validity."""

    suite: str
    date: datetime
    valid_until: datetime | None
    # Whether it had expired when it was read. A fresh index does not expire with the image.
    expired: bool

    def __str__(self) -> str:
        end = f", expiré depuis le {self.valid_until:%d/%m/%Y}" if self.expired else ""
        return f"{self.suite} du {self.date:%d/%m/%Y}{end}"


def parse(output: str) -> list[Index]:
    """Return the indexes that `PRINT` has listed, judged at this moment."""
    found, now = [], datetime.now(UTC)
    for suite, written, stated in _LINE.findall(output):
        date = _moment(written)
        end = _moment(stated) if stated else date + PGDG_VALIDITY if suite == PGDG else None
        found.append(Index(suite, date, end, expired=end is not None and end < now))
    return sorted(found)


def _moment(text: str) -> datetime:
    found = parsedate_to_datetime(text)
    return found if found.tzinfo else found.replace(tzinfo=UTC)


def read(image: str) -> list[Index]:
    """Fetch the indexes of an image's sources; raise CitadelleError if one does not answer."""
    container = Confined(image, "bridge", NOBODY, mounts=[Tmpfs()], downloads=True)
    return parse(container.run("sh", "-c", APT + _RELEASES_ONLY + PRINT, seconds=_SECONDS))


def oldest(found: Iterable[Index]) -> list[Index]:
    """Return the oldest index of each suite."""
    return sorted({one.suite: one for one in sorted(found, reverse=True)}.values())


def dump(found: Iterable[Index]) -> str:
    """Return the indexes as one word, for an image's label or a record."""
    return ",".join(
        f"{one.suite}/{one.date.timestamp():.0f}/"
        f"{one.valid_until.timestamp() if one.valid_until else 0:.0f}/{one.expired:d}"
        for one in found
    )


def load(text: str) -> list[Index]:
    """Return the indexes that `dump` wrote."""
    rows = (word.rsplit("/", 3) for word in text.split(",") if word)
    return [
        Index(suite, _at(date), _at(end) if int(end) else None, expired == "1")
        for suite, date, end, expired in rows
    ]


def _at(seconds: str) -> datetime:
    return datetime.fromtimestamp(int(seconds), UTC)


def expiry_warnings(found: Iterable[Index]) -> list[str]:
    """Return a French warning, with advice, for each expired index."""
    return [
        f"Index {one} : les corrections publiées depuis n'y sont pas. Faites mettre ce miroir à "
        "jour, puis lancez « invoke update »."
        for one in found
        if one.expired
    ]
