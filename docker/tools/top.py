"""Debian's pg_activity, but for the text of queries: an application's, it drives no terminal.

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
