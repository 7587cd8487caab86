"""Read the files that a conversion of the folder does not rewrite.

A vault is offline, a mask may be anywhere, and the deviations of a checkout serve several folders.
"""

from __future__ import annotations

import re
import unicodedata
from datetime import date

BOM = "\ufeff"
PERSONS_COMMENT = re.compile(r"^#[^\S\n]*table des personnes\s?:(.*)", re.MULTILINE | re.IGNORECASE)
SHIPPED_REVIEWER = "responsable du projet"
# The day of each entry's review, and the day on which it ends.
SHIPPED_DATES = {
    "CT-24": ("2026-12-31", "2027-06-30"),
    "LI-04": ("2026-11-22", "2027-05-22"),
    "LI-05": ("2026-11-22", "2027-11-22"),
    "LI-07": ("2026-11-22", "2027-02-22"),
    "LI-08": ("2026-11-22", "2027-11-22"),
    "LI-09": ("2026-11-22", "2027-11-22"),
    "LI-10": ("2026-11-22", "2027-11-22"),
    "LI-11": ("2026-11-22", "2027-11-22"),
    "LI-12": ("2026-11-22", "2027-05-22"),
    "LI-13": ("2026-11-22", "2027-05-22"),
    "LI-14": ("2026-11-22", "2027-05-22"),
    "LI-15": ("2026-12-17", "2027-06-17"),
}
SHIPPED_FOR_ONE_MACHINE = ("LI-04",)


def vault_passphrases(given: str, typed: str) -> list[str]:
    """Return what earlier releases may have made of a passphrase, which is now read as ``typed``.

    They took a file's first line as it was: with the carriage return and the byte order mark of
    Windows, the space that its `echo` leaves, or decomposed accents.
    """
    windows = [f"{given}\r", f"{typed} \r", f"{BOM}{given}\r", f"{BOM}{given}"]
    return [given, *windows, unicodedata.normalize("NFD", typed)]


def mask_persons(text: str) -> str:
    """Return the table of persons that releases 1.5.0 and 1.6.0 named in a comment, if any."""
    found = PERSONS_COMMENT.search(text)
    return found[1].strip() if found else ""


def is_shipped_deviation(
    control: str, reviewer: str, reviewed: date, until: date, *, one_machine: bool
) -> bool:
    """Tell whether an entry of ecarts.yml is as releases up to 1.3.0 shipped it.

    A site that edited or copied that file still has such entries, which nobody there accepted.
    """
    return (
        reviewer == SHIPPED_REVIEWER
        and (str(reviewed), str(until)) == SHIPPED_DATES.get(control)
        and one_machine == (control in SHIPPED_FOR_ONE_MACHINE)
    )
