"""Extract Faker's French lists when the image is built, and read them when a mask is applied."""

from __future__ import annotations

import json
from pathlib import Path

FILE = Path("/usr/local/share/faker/fr_FR.json")


def read() -> dict[str, list[str]]:
    """Return the lists by name."""
    lists: dict[str, list[str]] = json.loads(FILE.read_bytes())
    return lists


def extract() -> None:
    """Write the lists that masks use."""
    from faker.providers.address.fr_FR import Provider as Addresses  # noqa: PLC0415  # build only
    from faker.providers.person.fr_FR import Provider as People  # noqa: PLC0415  # build only

    lists = {
        "last_names": People.last_names,
        "first_names": People.first_names,
        "street_prefixes": Addresses.street_prefixes,
        "city_suffixes": Addresses.city_suffixes,
    }
    FILE.parent.mkdir(parents=True, exist_ok=True)
    FILE.write_text(json.dumps({name: sorted(set(words)) for name, words in lists.items()}))


if __name__ == "__main__":
    extract()
