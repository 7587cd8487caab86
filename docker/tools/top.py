"""Run Debian's pg_activity with control characters in query texts made harmless.

pg_activity 3.6 only folds white space there (pgactivity/utils.py), and lets ESC through.
"""

from __future__ import annotations

from pgactivity import cli, utils


def _printable(query: object) -> str:
    folded = " ".join(str(query).split())
    return "".join(c if c.isprintable() else "\N{REPLACEMENT CHARACTER}" for c in folded)


if __name__ == "__main__":
    utils.clean_str = _printable
    cli.main()
