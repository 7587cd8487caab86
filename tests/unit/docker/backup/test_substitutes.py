"""Test that substitutes are permutations, which keep a value's type and its equalities."""

import re
import uuid
from datetime import date, timedelta
from itertools import product
from string import ascii_lowercase

import pytest
from backup.mask.substitutes import NotAnIntegerError, Substitutes

ONE, OTHER = Substitutes(b"one"), Substitutes(b"other")
TOKEN = "3f2b8c1e-7a4d-4e6f-9b0a-5c8d2e1f4a7b"


@pytest.mark.parametrize(
    ("method", "values"),
    [
        (ONE.integer, map(str, range(-999, 1000))),
        (ONE.text, (f"{n:03}" for n in range(1000))),
        (ONE.text, map("-".join, product(ascii_lowercase, "0123456789"))),
        (ONE.text, map(chr, range(0x80, 0xAC00))),
        (ONE.moment, (str(date(2023, 1, 1) + timedelta(n)) for n in range(731))),
        (ONE.binary, (f"\\x{n:02x}" for n in range(256))),
    ],
)
def test_a_whole_domain_is_permuted(method, values):
    found = {value: method(value) for value in values}

    assert sorted(found.values()) == sorted(found)
    assert sum(old != new for old, new in found.items()) > len(found) / 2


@pytest.mark.parametrize("bits", [15, 31, 63])
def test_an_integer_fits_its_type(bits):
    for n in range(100):
        assert 0 < int(ONE.integer(str(2**bits - 1 - n))) < 2**bits
        assert -(2**bits) <= int(ONE.integer(str(n - 2**bits))) < 0


def test_equal_values_of_different_types_stay_equal():
    assert ONE.text("004711") == f"00{ONE.integer('4711.00')}"
    assert ONE.text("-4711") == ONE.integer("-4711")
    assert ONE.text(TOKEN.upper()) == ONE.uuid(TOKEN).upper()
    assert ONE.text("Dupont  ") == f"{ONE.text('Dupont')}  "
    assert ONE.text("Hélène Œuf").upper() == ONE.text("HÉLÈNE ŒUF")
    assert ONE.text(TOKEN) == ONE.uuid(TOKEN) != TOKEN
    assert ONE.moment("2024-02-29 00:00:00+00") == f"{ONE.moment('2024-02-29')} 00:00:00+00"


def test_formats_are_kept():
    assert re.fullmatch(r"[A-Z][a-z]{3}\.\d\d@[a-z]{3}", ONE.text("Jean.75@chu"))
    assert uuid.UUID(ONE.uuid(TOKEN)).version == 4
    assert re.fullmatch(r"0001-\d\d-\d\d BC", ONE.moment("0001-02-29 BC"))
    assert (ONE.moment("-infinity"), ONE.text(""), ONE.binary("\\x")) == ("-infinity", "", "\\x")


@pytest.mark.parametrize("name", ["Dupont", "Иванов", "محمود", "王小明", "123456789"])
def test_a_name_disappears_from_a_long_text_in_any_script(name):
    assert name not in ONE.text(name * 1000)


@pytest.mark.parametrize("value", ["1.5", "NaN", "9" * 5000])
def test_other_numbers_are_refused(value):
    with pytest.raises(NotAnIntegerError):
        ONE.integer(value)


def test_substitutes_change_with_the_key_and_not_with_the_release():
    found = ONE.text("Hélène Dupont"), ONE.integer("4711"), ONE.moment("1980-05-17 10:41:00")

    assert found == ("Iëwëzm Emwckw", "6089", "1980-08-22 09:43:00")
    assert OTHER.text("Hélène Dupont") != found[0]
