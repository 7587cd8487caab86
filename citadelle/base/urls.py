"""Keep the password of a URL out of messages."""

from __future__ import annotations

import re

# An image's digest follows an at sign too.
_CREDENTIALS = re.compile(r"://\S*@(?!sha256:)")


def without_credentials(text: str) -> str:
    """Remove the account and the password of each URL: apt and pip quote them in their errors."""
    return _CREDENTIALS.sub("://", text)
