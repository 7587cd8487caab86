"""Keep of a message only what is known to hold no secret, SQL text or row value."""

from __future__ import annotations

import functools
import re

from citadelle.base import own_phrases
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT

HIDDEN = "[masqué]"
# These fixed phrases are kept from any text.
CAUSES = re.compile(
    r"No space left on device|Disk quota exceeded|Read-only file system|Input/output error"
    r"|Permission denied|No such file or directory|Too many open files|File too large"
    r"|out of (?:shared )?memory|Cannot allocate memory|Segmentation fault|Address already in use"
    r"|was terminated by signal \d\d?|exited with exit code \d{1,3}"
    r"|Connection (?:refused|reset)|No route to host|Network is unreachable|Broken pipe|timed out"
    r"|deadline exceeded|database space exceeded|no leader|is paused|is not running|ne répond pas"
    r"|(?:pas de réponse en|n'a pas fini en|toujours pas après) \d{1,5} s"
    r"|certificate (?:has expired|expired|verify failed)|bad certificate|authentication failed"
    r"|no pg_hba.conf entry|too many (?:clients|connections)|remaining connection slots"
    r"|no more connections allowed|query_wait_timeout|server conn crashed|server login failed"
    r"|pooler error|TLS (?:handshake|accept) error|no such (?:user|database)"
    r"|(?:statement|lock|transaction|connect|replication) timeout|administrator command"
    r"|the database system is (?:starting up|shutting down|in recovery mode|not yet accepting)"
    r"|crash of another server process|conflict with recovery|read-only transaction"
    r"|has already been removed|invalid checksum|invalid page|stop file exists|unable to connect"
    r"|unable to acquire lock|invalid permissions|wrong ownership|Traceback|^panic|^fatal error"
    r"|\[\d{3}\](?=: )",  # pgBackRest's error code
    re.IGNORECASE,
)
# Citadelle's own messages quote a component only after a colon, a bracket or a quotation mark.
HEADLINE = re.compile(r"(?:(?:pg|etcd|haproxy|pgbouncer)\d+ : )?(?:[\w ,.%-]|(?<=\w)')*")
# A node's name and a line's number are kept wherever they are, and so are the variables of `.env`.
PLACES = r"(?:pg|etcd|haproxy|pgbouncer|backup|watch)\d{1,2}|ligne \d{1,5}"
# A number is kept if the phrase that follows it begins with a unit.
QUANTITY = re.compile(r"\d{1,9}(?= (?:Mio|Gio|s|min|%)(?!\w))")
PUNCTUATION = " \n«».,:;()"


def error(raised: BaseException) -> str:
    """Return an error's type and its known causes, and the headline of one of Citadelle's."""
    kind = type(raised).__name__
    if isinstance(raised, CitadelleError):
        return f"{kind} : {headline(str(raised))}"
    details = [getattr(raised, "sqlstate", None), *CAUSES.findall(str(raised))]
    return " ".join([kind, *dict.fromkeys(filter(None, details))])


def own_words(message: str) -> str:
    """Return one of Citadelle's messages on one line, without the values that it quotes.

    The first call reads the code of every loaded module, so `error` does not use it.
    """
    kept = beginning_of(HEADLINE, message)
    position = len(kept)
    names = [found.span() for found in _known_names().finditer(message)]
    for start, end in sorted([*own_phrases.spans(message), *names]):
        if start > position:
            kept += _value(message, position, start)
        kept += message[max(start, position) : end]
        position = max(position, end)
    kept += _value(message, position, len(message))
    return " ".join(kept.split())


@functools.cache
def _known_names() -> re.Pattern[str]:
    example = (ROOT / ".env.example").read_text(encoding="utf-8")
    variables = re.findall(r"^[A-Z][A-Z0-9_]+(?==)", example, re.MULTILINE)
    return re.compile(rf"\b(?:{'|'.join([PLACES, *variables])})\b")


def _value(message: str, start: int, end: int) -> str:
    """Return what may be kept of the text between two of Citadelle's phrases."""
    text = message[start:end]
    value = text.strip(PUNCTUATION)
    number = QUANTITY.match(message, end - len(value))
    if not value or (number and number[0] == value):
        return text
    before, _, after = text.partition(value)
    return before + with_causes("", value) + after


def headline(message: str) -> str:
    """Return one of Citadelle's messages, up to where it may quote a component."""
    return with_causes(beginning_of(HEADLINE, message), message)


def beginning_of(pattern: re.Pattern[str], text: str) -> str:
    """Return what the pattern matches at the start of a text, if anything."""
    found = pattern.match(text)
    return found[0] if found else ""


def with_causes(beginning: str, text: str) -> str:
    """Return the beginning of a text, and of its remainder only the known causes."""
    if beginning == text:
        return text
    causes = dict.fromkeys(CAUSES.findall(text.removeprefix(beginning)))
    return f"{beginning.rstrip()} {HIDDEN} {', '.join(causes)}".strip()
