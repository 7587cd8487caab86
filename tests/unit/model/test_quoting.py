"""Test the quoting of names and values for SQL."""

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.model.catalog import catalog_file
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


def test_value_that_sql_cannot_hold_is_refused_when_it_is_read():
    with pytest.raises(CitadelleError, match="ligne 2 : caractère de contrôle"):
        catalog_file.parse('roles:\n  a: {settings: {application_name: "a\\0b"}}')
