"""Test the quoting of names and values for SQL."""

import pytest

from citadelle.model.parsing.quoting import identifier, literal


@pytest.mark.parametrize(
    ("text", "as_name", "as_value"),
    [
        ('l\'"été" €', '"l\'""été"" €"', "'l''\"été\" €'"),
        ("a\\b", '"a\\b"', "E'a\\\\b'"),
        # A dump in SQL_ASCII may name a table in Latin-1.
        ("\udce9t\udce9", '"\udce9t\udce9"', "'\udce9t\udce9'"),
    ],
    ids=["quotes", "backslash", "bytes that are not UTF-8"],
)
def test_text_is_quoted_whole(text, as_name, as_value):
    assert (identifier(text), literal(text)) == (as_name, as_value)
