"""Map locale names to the libc locales of the image (docker/Dockerfile), or else to ICU."""

from __future__ import annotations

import re

from citadelle.model.parsing import spelling

# Each PostgreSQL encoding maps to its libc name and to the locales installed for it.
SHIPPED = {
    "UTF8": ("UTF-8", ("C", "fr_FR", "fr_BE", "fr_CA", "fr_CH", "fr_LU", "en_US", "en_GB")),
    "LATIN1": ("ISO-8859-1", ("fr_FR", "en_US")),
    "LATIN9": ("ISO-8859-15", ("fr_FR", "en_US")),
    "WIN1252": ("CP1252", ("fr_FR", "en_US")),
}
# Windows writes French_France.1252.
LANGUAGES = {"french": "fr", "english": "en", "german": "de", "dutch": "nl", "spanish": "es"}
LANGUAGES |= {"italian": "it", "portuguese": "pt"}
COUNTRIES = {"france": "FR", "belgium": "BE", "canada": "CA", "switzerland": "CH"}
COUNTRIES |= {"luxembourg": "LU", "united states": "US", "united kingdom": "GB"}


def _stem(name: str) -> str:
    return re.split("[.@]", name)[0]


def libc(name: str, encoding: str) -> str:
    """Return the image's name for a libc locale in this encoding; empty if it is missing."""
    if name.upper() in ("C", "POSIX"):
        return "C"
    charset, known = SHIPPED.get(encoding or "UTF8", ("", ()))
    return next((f"{one}.{charset}" for one in known if one.lower() == _stem(name).lower()), "")


def default_ctype(encoding: str) -> str:
    """Return an LC_CTYPE in which accented letters are letters, as pg_trgm needs; else C."""
    return libc("C.UTF-8", encoding) or libc("fr_FR", encoding) or "C"


def icu(name: str) -> str:
    """Return the ICU language tag of a libc or Windows locale; ``und`` if it is unknown."""
    language, _, country = _stem(name).lower().partition("_")
    if language in LANGUAGES:
        return "-".join(filter(None, (LANGUAGES[language], COUNTRIES.get(country))))
    try:
        return spelling.locale(_stem(name))
    except ValueError:
        return "und"


def collation(name: str, encoding: str) -> str:
    """Return the local pg_catalog name of a collation that comes from another server."""
    if name.endswith("-x-icu") or not re.match(r"C\.|[a-z]{2,3}(?:[_-][A-Z]|$)|[A-Z][a-z]+_", name):
        return name
    if found := libc(name, encoding):
        stem, charset = found.split(".")
        return name if name == stem else f"{stem}.{charset.replace('-', '').lower()}"
    return "C" if name.startswith("C.") else f"{icu(name)}-x-icu"
