"""Test the keys, the French values and the dates of masks."""

import re
from itertools import product
from string import ascii_uppercase

import pytest
from backup.mask.dates import Dates
from backup.mask.ff1 import FF1
from backup.mask.french import MANY_ATTEMPTS, FrenchValues, WordList
from backup.mask.keys import Keys, NotAnIntegerError

NIST_KEY = bytes.fromhex("2B7E151628AED2A6ABF7158809CF4F3CEF4359D8D580AA4F7F036D6F04FC6A94")
NIST_INPUTS = [
    (b"", 10, "0123456789"),
    (b"9876543210", 10, "0123456789"),
    (b"7777pqrs777", 36, "0123456789abcdefghi"),
]
NIST_OUTPUTS = {
    16: ("2433477484", "6124200773", "a9tv40mll9kdu509eum"),
    24: ("2830668132", "2496655549", "xbj3kv35jrawxv32ysr"),
    32: ("6657667009", "1001623463", "xs8a0azh2avyalyzuwd"),
}
KEYS = Keys(b"one", "patients")
WORDS = [f"Noël{n}" for n in range(200)]
NUMBERS = [str(n) for n in range(1000, 2000)]


def french(rule, words=WORDS, key=b"one", **options):
    lists = dict.fromkeys(("last_names", "first_names"), WordList(words))
    return FrenchValues(key, lists, rule, **options).draw


@pytest.mark.parametrize("key_bytes", NIST_OUTPUTS)
@pytest.mark.parametrize("sample", range(3))
def test_ff1_gives_the_nine_samples_of_nist(key_bytes, sample):
    tweak, radix, clear = NIST_INPUTS[sample]
    found = FF1(NIST_KEY[:key_bytes], tweak).encrypt([int(clear, radix)], radix, len(clear))

    assert found == [int(NIST_OUTPUTS[key_bytes][sample], radix)]


def test_ff1_agrees_with_other_implementations_beyond_one_block():
    clear = ("xs8a0azh2avyalyzuwd" * 7)[:128]
    expected = (
        "lwulibfp1ju3ksztumqomwenpv7duy9q7pg7zf3eg3rjlfy46gmgkqjfwvromfjj"
        "ktmbey8meqk9zkcmgvkv4s9ll5ctozme1hf15w7xo6zsylqcr0nbx9jbf10umzok"
    )

    assert FF1(NIST_KEY, b"").encrypt([int(clear, 36)], 36, 128) == [int(expected, 36)]


@pytest.mark.parametrize(
    ("method", "values"),
    [
        (KEYS.integer, [str(n) for n in range(-999, 1000)]),
        (KEYS.text, [f"{n:03}" for n in range(1000)]),
        (KEYS.text, ["", *map("-".join, product(ascii_uppercase, "0123456789"))]),
        (KEYS.binary, ["\\x", *(f"\\x{n:02x}" for n in range(256))]),
    ],
)
def test_keys_are_permuted_whatever_their_batch(method, values):
    found = method(values)

    assert found != values
    assert sorted(found) == sorted(values)
    assert method(values[50:60]) == found[50:60]


@pytest.mark.parametrize("limit", [2**15, 2**31, 2**63])
def test_a_key_fits_its_type(limit):
    values = [*range(-limit, 100 - limit), *range(limit - 100, limit)]

    assert all(-limit <= int(new) < limit for new in KEYS.integer([*map(str, values)]))


@pytest.mark.parametrize("other", [Keys(b"two", "patients"), Keys(b"one", "agents")])
def test_another_key_or_domain_gives_other_pseudonyms(other):
    assert sum(map(str.__eq__, KEYS.integer(NUMBERS), other.integer(NUMBERS))) < 5


@pytest.mark.parametrize("value", ["1.5", "NaN", "9" * 5000])
def test_other_numbers_are_no_keys(value):
    with pytest.raises(NotAnIntegerError):
        KEYS.integer([value])


@pytest.mark.parametrize("name", ["Dupont", "Иванов", "محمود", "王小明"])
def test_a_name_disappears_from_a_key_in_any_script(name):
    assert name not in KEYS.text([name * 10])[0]


def test_a_key_keeps_the_equalities_that_ignore_case():
    mixed, upper = KEYS.text(["Hélène Œuf", "HÉLÈNE ŒUF"])

    assert mixed.upper() == upper


def test_a_changed_list_changes_only_the_values_of_the_changed_words():
    before, after = french("last_name"), french("last_name", ["Nouveau", *reversed(WORDS[1:])])
    changes = {(before(n), after(n)) for n in NUMBERS if before(n) != after(n)}

    assert changes
    assert all(old == WORDS[0] or new == "Nouveau" for old, new in changes)


def test_a_name_depends_on_the_key_and_is_never_its_own_pseudonym():
    assert french("last_name")("Dupont") != french("last_name", key=b"two")("Dupont")
    assert french("last_name", ["Martin"])("MARTIN") != "Martin"


def test_check_digits_are_valid():
    for nir, iban in zip(map(french("nir"), NUMBERS), map(french("iban"), NUMBERS), strict=True):
        assert (int(nir[:13]) + int(nir[13:])) % 97 == 0
        assert int(f"{iban[4:]}1527{iban[2:4]}") % 97 == 1


@pytest.mark.parametrize(
    ("rule", "spellings"),
    [
        ("phone", ["0612345678", "+33 (0)6 12 34 56 78", "0033612345678", "06.12.34.56.78"]),
        ("last_name", ["Le Bœuf", "LEBOEUF", "le-boe\u0301uf "]),
        ("nir", ["2 84 03 2a 123 456 78", "284032A12345678"]),
        ("postal_code", ["01000", "1000"]),
    ],
)
def test_spellings_of_one_value_have_one_pseudonym(rule, spellings):
    assert len(set(map(french(rule), spellings))) == 1


def test_styles_and_lengths_are_followed():
    assert re.fullmatch(r"NOEL\d+", french("last_name", styles=["upper"])("x"))
    assert re.fullmatch(r"\+3363998\d{4}", french("phone", styles=["international"])("0712345678"))
    assert re.fullmatch(r"[a-z]{4}@example\.org", french("email", length=16)("x"))


def test_a_phone_number_beyond_the_reserved_blocks_cannot_be_dialled():
    assert re.fullmatch(r"000\d{7}", french("phone")("0612345678", MANY_ATTEMPTS))


@pytest.mark.parametrize(
    "value",
    ["9999-12-31", "1900-01-01", "-infinity", "12020-03-01", "2000-03-01 10:00:00+00 BC", "\\N"],
)
def test_a_sentinel_does_not_move(value):
    assert Dates(b"one").shift(value, "7") == value


def test_a_person_has_one_offset_whatever_the_type_of_their_key():
    assert (
        Dates(b"one").offset("42") == Dates(b"one").offset("00042  ") != Dates(b"one").offset("4")
    )
