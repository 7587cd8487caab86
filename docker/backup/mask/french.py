"""Draw realistic French values. A keyed hash of the normalised original makes every choice.

Changing this module changes the pseudonyms of every pre-production.
"""

from __future__ import annotations

import hashlib
import hmac
import struct
from bisect import bisect
from collections.abc import Callable, Iterable, Mapping, Sequence
from string import ascii_lowercase

from backup.mask.text import encoded, normalised, unaccented

# A hash gives eight numbers of 32 bits, or letters.
NUMBERS = struct.Struct(">8I")
LETTERS = (ascii_lowercase.encode() * 10)[:256]
LABEL_LENGTH = 12
# ARCEP reserves these blocks of 10,000 numbers for fiction. The leading 0 is left out.
MOBILE_BLOCKS = ("63998",)
LANDLINE_BLOCKS = ("19900", "26191", "35301", "46571", "53649")
PHONE_PREFIXES = ("0", "33", "330", "0033", "00330")
# RFC 2606 reserves this domain.
MAIL_DOMAIN = "@example.org"
BANK = 99999
# Corsica is left out, because its departments are not numbers in a NIR.
DEPARTMENTS = (*range(1, 20), *range(21, 96))
NIR_DIGITS = 13
# When a unique key has refused this many values, the next ones come from a larger set.
FEW_ATTEMPTS, MANY_ATTEMPTS = 8, 24
NAME_RULES = ("last_name", "first_name", "full_name", "address", "city")
# These rules have so few values that one could be the original.
SMALL_RULES = ("last_name", "first_name", "full_name", "city", "postal_code", "phone")


class WordList:
    """Words on a ring (consistent hashing): adding or removing one leaves the others' choices."""

    POINTS_PER_WORD = 16

    def __init__(self, words: Iterable[str]) -> None:
        ring = sorted(
            (int.from_bytes(hashlib.sha256(f"{point} {word}".encode()).digest()[:4]), word)
            for word in words
            for point in range(self.POINTS_PER_WORD)
        )
        self._points = [point for point, _ in ring]
        self._words = [word for _, word in ring]
        self._normalised = [normalised(word) for word in self._words]

    def choose(self, number: int) -> str:
        """Return the word that precedes a number of 32 bits on the ring."""
        return self._words[bisect(self._points, number) - 1]

    def choose_normalised(self, number: int) -> str:
        """Return the same word, in lower case and without accents or punctuation."""
        return self._normalised[bisect(self._points, number) - 1]


class FrenchValues:
    """The values of one rule, of ``length`` characters at most.

    ``styles`` may hold "upper", "international" and "ascii". Only labels have a ``domain``.
    """

    def __init__(
        self,
        key: bytes,
        lists: Mapping[str, WordList],
        rule: str,
        *,
        length: int | None = None,
        styles: Sequence[str] = (),
        domain: str = "",
    ) -> None:
        own_key = hmac.digest(key, f"{rule} {domain}".encode(), "sha256")
        self._hash = hashlib.blake2s(key=own_key)
        self._lists, self._rule, self._length, self._styles = lists, rule, length, styles
        self._normalise = NORMALISERS.get(rule, normalised)
        self._build: Callable[[bytes, str, int], str] = getattr(self, f"_{rule}")

    def draw(self, value: str, attempt: int = 0) -> str:
        """Return a value's pseudonym; each ``attempt`` gives another. A blank value is kept."""
        if not value.strip():
            return value
        original = self._normalise(value)
        state = self._hash.copy()
        state.update(encoded(f"{attempt} {original}"))
        if attempt >= MANY_ATTEMPTS and self._rule in NAME_RULES:
            new = self._label(state.digest(), value, attempt).capitalize()
        else:
            new = self._build(state.digest(), value, attempt)
        if self._styles:
            new = self._styled(new)
        if self._length and len(new) > self._length:
            new = new[: self._length].rstrip(" -")
        if self._rule in SMALL_RULES and self._normalise(new) == original:
            return self.draw(value, attempt + 1)
        return new

    def _styled(self, text: str) -> str:
        if "international" in self._styles:
            return f"+33{text[1:]}"
        if "upper" in self._styles:
            return unaccented(text).upper()
        return unaccented(text)

    def _name(self, kind: str, numbers: Sequence[int], attempt: int) -> str:
        """Return a name, which is a compound one after the first attempt."""
        choose = self._lists[kind].choose
        if not attempt:
            return choose(numbers[0])
        parts = 2 if attempt < FEW_ATTEMPTS else 3
        return "-".join(map(choose, numbers[:parts]))

    def _last_name(self, digest: bytes, _value: str, attempt: int) -> str:
        return self._name("last_names", NUMBERS.unpack(digest), attempt)

    def _first_name(self, digest: bytes, _value: str, attempt: int) -> str:
        return self._name("first_names", NUMBERS.unpack(digest), attempt)

    def _full_name(self, digest: bytes, _value: str, attempt: int) -> str:
        first, *last = NUMBERS.unpack(digest)
        first_name = self._lists["first_names"].choose(first)
        return f"{first_name} {self._name('last_names', last, attempt)}"

    def _address(self, digest: bytes, value: str, attempt: int) -> str:
        number, street = NUMBERS.unpack(digest)[-2:]
        prefix = self._lists["street_prefixes"].choose(street)
        return f"{1 + number % 199} {prefix} {self._full_name(digest, value, attempt)}"

    def _city(self, digest: bytes, value: str, attempt: int) -> str:
        suffix = self._lists["city_suffixes"].choose(NUMBERS.unpack(digest)[-1])
        return self._last_name(digest, value, attempt) + suffix[0].lower() + suffix[1:]

    def _postal_code(self, digest: bytes, _value: str, attempt: int) -> str:
        department, office = NUMBERS.unpack(digest)[:2]
        # Most real codes end with a zero.
        ending = office % 1000 if attempt else office % 100 * 10
        return f"{DEPARTMENTS[department % len(DEPARTMENTS)]:02}{ending:03}"

    def _nir(self, digest: bytes, value: str, _attempt: int) -> str:
        """Return a NIR, with its key unless the original has none or the column is too short."""
        sex, year, month, department, town, rank, _, _ = NUMBERS.unpack(digest)
        birth = (1 + sex % 2) * 10**4 + year % 100 * 100 + 1 + month % 12
        place = DEPARTMENTS[department % len(DEPARTMENTS)] * 1000 + 1 + town % 989
        number = birth * 10**8 + place * 1000 + 1 + rank % 999
        if len(normalised(value)) == NIR_DIGITS or self._length in (NIR_DIGITS, NIR_DIGITS + 1):
            return str(number)
        return str(number * 100 + 97 - number % 97)

    def _iban(self, digest: bytes, _value: str, _attempt: int) -> str:
        """Return an IBAN; its own key is 76 whenever the RIB is valid and has only digits."""
        branch, account = divmod(int.from_bytes(digest) % 10**16, 10**11)
        rib_key = 97 - (89 * BANK + 15 * branch + 3 * account) % 97
        return f"FR76{BANK}{branch:05}{account:011}{rib_key:02}"

    def _phone(self, digest: bytes, value: str, attempt: int) -> str:
        block, line = NUMBERS.unpack(digest)[:2]
        if attempt >= MANY_ATTEMPTS:
            # This dials a country whose code begins with 0, and none does.
            return f"000{line % 10**7:07}"
        blocks: Sequence[str] = LANDLINE_BLOCKS
        if attempt >= FEW_ATTEMPTS:
            blocks = LANDLINE_BLOCKS + MOBILE_BLOCKS
        elif _national_number(value).startswith(("6", "7")):
            blocks = MOBILE_BLOCKS
        return f"0{blocks[block % len(blocks)]}{line % 10**4:04}"

    def _email(self, digest: bytes, _value: str, _attempt: int) -> str:
        first, last = NUMBERS.unpack(digest)[:2]
        first_name = self._lists["first_names"].choose_normalised(first)
        last_name = self._lists["last_names"].choose_normalised(last)
        letters = digest[-LABEL_LENGTH:].translate(LETTERS).decode()
        address = f"{first_name}.{last_name}.{letters[:6]}{MAIL_DOMAIN}"
        if self._length and len(address) > self._length:
            return letters[: self._length - len(MAIL_DOMAIN)] + MAIL_DOMAIN
        return address

    def _label(self, digest: bytes, _value: str, _attempt: int) -> str:
        return digest[:LABEL_LENGTH].translate(LETTERS).decode()


def _national_number(phone: str) -> str:
    """Return the last nine digits of a French number, and all those of any other."""
    digits = normalised(phone)
    return digits[-9:] if digits[:-9] in PHONE_PREFIXES else digits


def _without_case(text: str) -> str:
    return text.strip().casefold()


# Punctuation tells two e-mail addresses apart, or two labels such as A+ and A-.
NORMALISERS: dict[str, Callable[[str], str]] = {
    "email": _without_case,
    "label": _without_case,
    "phone": _national_number,
    "nir": lambda value: normalised(value)[:NIR_DIGITS],
    "postal_code": lambda value: normalised(value).zfill(5),
}
