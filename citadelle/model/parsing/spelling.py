"""Normalise text that was typed by people, or changed by a word processor."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Collection

# Zero-width space and joiners, marks of direction, word joiner, byte order mark, soft hyphen.
INVISIBLE = "\u200b\u200c\u200d\u200e\u200f\u2060\ufeff\u00ad"
# No-break, thin and other spaces of Unicode (category Zs).
SPACES = re.compile("[\u00a0\u2000-\u200a\u202f\u205f\u3000]")
# A word processor turns the quotes around a value into these.
QUOTED = re.compile("«(.*)»|[“”„](.*)[“”]|[\u2018\u2019](.*)[\u2018\u2019]", re.DOTALL)
SYNONYMS = {
    **dict.fromkeys(("o", "yes", "y", "true", "vrai", "on", "1"), "oui"),
    **dict.fromkeys(("n", "no", "false", "faux", "off", "0"), "non"),
    "never": "jamais",
}
# This matches C, POSIX or an ICU language tag (BCP 47), then the suffixes of a POSIX locale name,
# which do not affect the sort order.
LOCALE = re.compile(r"(c|posix|[a-z]{2,3}(?:[-_][a-z0-9]{1,8})*)(?:\.utf-?8)?(?:@euro)?")


def unquoted(value: str) -> str:
    """Strip the typographic quotes, blanks and invisible characters around a value."""
    value = value.strip().strip(INVISIBLE).strip()
    found = QUOTED.fullmatch(value)
    return "".join(found.groups("")).strip() if found else value


def plain(text: str) -> str:
    """Return a text with composed accents, ordinary spaces and hyphens, and nothing invisible."""
    letters = dict.fromkeys(map(ord, INVISIBLE), "") | dict.fromkeys((0x2010, 0x2011), "-")
    return SPACES.sub(" ", unicodedata.normalize("NFC", text)).translate(letters)


def folded(text: str) -> str:
    """Fold text for comparison: lower case, no accents, single spaces."""
    letters = unicodedata.normalize("NFD", text.casefold())
    return " ".join("".join(one for one in letters if not unicodedata.combining(one)).split())


def parse_choice(value: str, choices: Collection[str]) -> str:
    """Return the choice that a word or its synonym means; else raise ValueError, in French."""
    word, known = folded(value), {folded(choice): choice for choice in choices}
    if found := known.get(word) or known.get(SYNONYMS.get(word, "")):
        return found
    raise ValueError(f"« {value} » refusé (choix : {', '.join(choices)})")


def parse_yes(value: str) -> bool:
    """Tell whether a word means yes or no; else raise ValueError, in French."""
    return parse_choice(value, ("oui", "non")) == "oui"


def locale(value: str) -> str:
    """Return ``C``, ``C.UTF-8`` or a language tag in its usual case (RFC 5646, 2.1.1): fr-FR."""
    found = LOCALE.fullmatch(value.lower())
    if found is None:
        raise ValueError(f"« {value} » refusé : une langue (fr-FR, de_CH.UTF-8…), C ou C.UTF-8")
    if found[1] in ("c", "posix"):
        return "C.UTF-8" if "utf" in value.lower() else "C"
    tag, *extensions = re.split(r"(-\w-)", found[1].replace("_", "-"), maxsplit=1)
    tag = re.sub(r"-[a-z]{4}\b", lambda script: script[0].title(), tag)
    return re.sub(r"-[a-z]{2}\b", lambda region: region[0].upper(), tag) + "".join(extensions)
