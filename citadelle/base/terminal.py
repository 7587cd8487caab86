"""Print on a terminal whose encoding is not UTF-8."""

from __future__ import annotations

import codecs
import io
import json
import re
import sys
import unicodedata

HANDLER = "citadelle"
# Each keeps its width, so that tables stay aligned.
SUBSTITUTES = dict(zip("✔✘⚠→•…«»’–—×≥≤─━│█", '+x!>*.""\'--x><--|#', strict=True))
SUBSTITUTES |= {"œ": "oe", "Œ": "OE", "€": "EUR"}


def _substitute(error: UnicodeError) -> tuple[str, int]:
    if not isinstance(error, UnicodeEncodeError):
        raise error
    letters = error.object[error.start : error.end]
    bare = (unicodedata.normalize("NFKD", one).encode("ascii", "ignore") for one in letters)
    pairs = zip(letters, bare, strict=True)
    return "".join(SUBSTITUTES.get(one) or plain.decode() or "?" for one, plain in pairs), error.end


def replace_unprintable() -> None:
    """Have both outputs replace a character that their encoding lacks, instead of raising."""
    codecs.register_error(HANDLER, _substitute)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper) and not _is_utf8(stream.encoding):
            stream.reconfigure(errors=HANDLER)


def exact_json(text: str) -> str:
    """Return a JSON text that means the same on standard output, whatever its encoding."""
    if _is_utf8(sys.stdout.encoding):
        return text
    return re.sub(r"[^\x00-\x7f]+", lambda found: json.dumps(found[0])[1:-1], text)


def _is_utf8(encoding: str | None) -> bool:
    return codecs.lookup(encoding or "utf-8").name == "utf-8"
