"""Define the field types of ``.env`` variables, and parse the numbers and units in them.

Each function returns a dataclass field. Its metadata holds a parser (``parse``, which raises
ValueError with a French reason) and a name (``kind``) by which cross-checks group variables.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from fractions import Fraction
from typing import Any

from citadelle.model.parsing import hba_lines, passwords, pg_settings, schedule, spelling
from citadelle.model.parsing.spelling import folded

# This applies to external passwords: a search for leaks would match a shorter one by chance.
PASSWORD_MIN_LENGTH = 8
NAME_LENGTH = 31
# It prefixes Docker's objects: a repository name allows single separators between its parts (OCI
# distribution specification 1.1, « Pulling manifests »).
CLUSTER_NAME = re.compile(r"[a-z][a-z0-9]*([_-][a-z0-9]+)*")
# This is looser than the engine's own grammar, but it detects a truncated digest.
IMAGE_NAME = re.compile(r"[a-z0-9][^\s@]*(@sha256:[0-9a-f]{64})?")
# PostgreSQL, PgBouncer and pg_hba.conf accept such a role or database name without quotes.
SQL_NAME = re.compile(r"[a-z][a-z0-9_]*")
# These names are keywords, built-in databases, or PgBouncer's console.
TAKEN_DATABASES = hba_lines.KEYWORDS | {"postgres", "template0", "template1", "pgbouncer"}
# An application's role has two more accounts with these suffixes: one with the same privileges, and
# one that is read-only.
SECOND_SUFFIX, READER_SUFFIX = "_bis", "_lecture"
# The mixed workload creates and drops these; no application's name may have their prefix.
WORKLOAD_DATABASES = ("citadelle_rapports", "citadelle_lots")
# This matches the end of a package name after « postgresql-17- » (Debian Policy, 5.6.7).
PACKAGE = re.compile(r"[a-z0-9]([a-z0-9.+-]{0,60}[a-z0-9])?")
# A library is named without its folder or its suffix, so it can only be one of the image.
LIBRARY = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_-]{0,62}")
# It has no user or password, because the images keep it.
REPOSITORY = re.compile(r"https?://[A-Za-z0-9][A-Za-z0-9.-]*(:[0-9]{1,5})?(/[A-Za-z0-9._~%+/-]*)?")

NUMBER = re.compile(r"(\d[\d _'\u2019.,]{0,20}?) ?([a-z]*)")
GROUPED = re.compile(r"[1-9]\d{0,2}([ _'\u2019.,])\d{3}(\1\d{3})*")
DECIMAL = re.compile(r"\d+([.,]\d+)?")
# "1,234" and "1.234" are thousands in some countries and decimals in others.
TWO_READINGS = re.compile(r"[1-9]\d{0,2}[.,]\d{3}")
# Every spelling means a power of 1024, as in PostgreSQL (manual, 19.1.1).
BYTES = {
    f"{prefix}{ending}": Fraction(1024**power)
    for power, prefix in enumerate("kmgt", 1)
    for ending in ("", "b", "o", "ib", "io", "i")
}
# This omits « m » (minutes or months?), and months and years, whose length varies.
TIMES = {
    name: Fraction(seconds)
    for names, seconds in {
        "s sec seconde secondes second seconds": 1,
        "min mn minute minutes": 60,
        "h heure heures hour hours": 3600,
        "j jour jours d day days": 86400,
        "sem semaine semaines w week weeks": 7 * 86400,
    }.items()
    for name in names.split()
} | {"ms": Fraction(1, 1000)}


@dataclass(frozen=True)
class Unit:
    """A variable's unit, with the factors of the other units in which it may be written."""

    name: str
    factors: Mapping[str, Fraction]
    hint: str = ""


def _time(name: str) -> Unit:
    factors = {word: seconds / TIMES[name] for word, seconds in TIMES.items()}
    return Unit(f" {name}", factors, " (unités : s, min, h, jours, semaines)")


COUNT = Unit("", {})
MB = Unit(" Mio", {word: n / BYTES["m"] for word, n in BYTES.items()}, " (unités : Mo, Go, To)")
SECONDS = _time("secondes")
MINUTES = _time("minutes")
DAYS = _time("jours")


def parse_quantity(value: str, low: int, high: int, unit: Unit) -> int:
    """Parse a whole number of ``unit`` within bounds; raise ValueError, in French, otherwise."""
    number = _number(value, unit)
    if number is None or not low <= number <= high:
        hint = unit.hint if number is None else ""
        raise ValueError(f"« {value} » n'est pas un nombre entre {low} et {high}{unit.name}{hint}")
    if number.denominator != 1:
        of_unit = f" de{unit.name}" if unit.name else ""
        raise ValueError(f"« {value} » ne fait pas un nombre entier{of_unit}")
    return int(number)


def _number(value: str, unit: Unit) -> Fraction | None:
    found = NUMBER.fullmatch(folded(value))
    if found is None or (found[2] and found[2] not in unit.factors):
        return None
    digits, factor = found[1], unit.factors.get(found[2], Fraction(1))
    # Thousandths of a connection or of a mebibyte make no sense, so those are not ambiguous.
    if TWO_READINGS.fullmatch(digits) and (factor != 1 or unit not in (COUNT, MB)):
        raise ValueError(
            f"« {value} » est ambigu : milliers ou décimales ? Écrivez-le sans « , » ni « . »"
        )
    if GROUPED.fullmatch(digits):
        return int(re.sub(r"\D", "", digits)) * factor
    if not DECIMAL.fullmatch(digits):
        return None
    number = Fraction(digits.replace(",", ".")) * factor
    return Fraction(round(number)) if unit is MB and factor > 1 else number


class Secret:
    """A string that is hidden when printed: only ``reveal()`` returns it."""

    def __init__(self, value: str) -> None:
        self._value = value

    def reveal(self) -> str:
        """Return the secret itself; call it only where it is written for a component."""
        return self._value

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Secret) and self._value == other._value

    def __hash__(self) -> int:
        return hash(self._value)

    def __repr__(self) -> str:
        return "<secret>"


def kind(name: str, parse: Callable[[str], object], *, verbatim: bool = False) -> Any:  # noqa: ANN401  # a dataclass field
    """Return a dataclass field that is read by ``parse``.

    Unless ``verbatim``, typographic quotes and blanks around the value are stripped first, and the
    characters inside it are normalised too, except in a secret.
    """

    def read(value: str) -> object:
        if verbatim:
            return parse(value.strip())
        bare = spelling.unquoted(value)
        return parse(bare if name == "secret" else spelling.plain(bare))

    return field(metadata={"kind": name, "parse": read, "verbatim": verbatim})


def listed(value: str) -> tuple[str, ...]:
    """Split a list on commas and semicolons; it may be empty."""
    return tuple(item.strip() for item in re.split("[,;]", value) if item.strip())


def shown(value: str) -> str:
    """Quote a refused value for a message, unless it may be a URL with a token or a password."""
    if re.search("[/?]", value) or (":" in value and "@" in value):
        return "cette valeur"
    return f"« {value} »"


def cluster() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for the cluster's name, which prefixes every engine object."""

    def parse(value: str) -> str:
        if not CLUSTER_NAME.fullmatch(value) or len(value) > NAME_LENGTH:
            raise ValueError(
                f"« {value} » refusé : minuscules et chiffres, « _ » ou « - » seuls entre eux, "
                f"{NAME_LENGTH} au plus"
            )
        return value

    return kind("cluster", parse)


def user() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for a user name; no two roles may share one."""
    return kind("user", lambda value: _sql_name(value, hba_lines.KEYWORDS))


def database() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for the name of an application's database."""
    return kind("database", lambda value: _sql_name(value, TAKEN_DATABASES))


def databases() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for more databases, comma-separated, possibly none."""

    def parse(value: str) -> tuple[str, ...]:
        return tuple(_sql_name(item, TAKEN_DATABASES) for item in listed(value))

    return kind("databases", parse)


def packages() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for comma-separated suffixes of Debian package names, possibly none."""

    def parse(value: str) -> tuple[str, ...]:
        items = tuple(sorted({*listed(value)}))
        for item in items:
            if not PACKAGE.fullmatch(item):
                raise ValueError(f"« {item} » refusé : la fin du nom d'un paquet (postgis-3)")
        return items

    return kind("packages", parse)


def library_names(value: str) -> tuple[str, ...]:
    """Parse comma-separated names of PostgreSQL libraries, keeping their order."""
    items = tuple(dict.fromkeys(listed(value)))
    for item in items:
        if not LIBRARY.fullmatch(item):
            raise ValueError(f"« {item} » refusé : un nom sans dossier ni « .so » (auto_explain)")
    if "pgauditlogtofile" in items:
        raise ValueError(
            "retirez pgauditlogtofile, qui ôterait du journal les lignes de pgAudit : ni "
            "« invoke trace » ni le collecteur ne les verraient plus"
        )
    return items


def libraries() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for the names of PostgreSQL libraries, possibly none."""
    return kind("libraries", library_names)


def repository() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for the URL of a package repository, which may be empty."""

    def parse(value: str) -> str:
        if value and not REPOSITORY.fullmatch(value):
            raise ValueError("attendu http(s)://serveur/chemin, sans compte ni mot de passe")
        return value.rstrip("/")

    return kind("text", parse, verbatim=True)


def locale() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for the locale that sorts text."""
    return kind("locale", spelling.locale)


def _sql_name(value: str, reserved: Collection[str]) -> str:
    if not SQL_NAME.fullmatch(value) or len(value) > NAME_LENGTH:
        raise ValueError(
            f"« {value} » refusé : une minuscule, puis minuscules, chiffres ou « _ », "
            f"{NAME_LENGTH} au plus"
        )
    if value in reserved or value.startswith("pg_"):
        raise ValueError(f"« {value} » refusé : nom réservé par PostgreSQL ou PgBouncer")
    return value


def text() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for a free text, which may be empty."""
    return kind("text", str, verbatim=True)


def word() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for a name that needs no quoting in a URL or an INI file; it may be empty."""

    def parse(value: str) -> str:
        if not re.fullmatch(r"[A-Za-z0-9._@+=-]*", value):
            raise ValueError(f"« {value} » refusé : un nom seul, sans espace, « / » ni « : »")
        return value

    return kind("text", parse)


def image() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for an image reference; its digest, if any, must be complete."""

    def parse(value: str) -> str:
        if not IMAGE_NAME.fullmatch(value):
            raise ValueError(
                f"« {value} » refusé : nom:étiquette, ou nom@sha256: et 64 chiffres hexadécimaux"
            )
        return value

    return kind("text", parse)


def secret(*, bcrypt: bool = False, patroni_role: bool = False) -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for a secret; the flags add the limits of bcrypt and of Patroni's roles."""

    def parse(value: str) -> Secret:
        passwords.check(value, bcrypt=bcrypt, patroni_role=patroni_role)
        return Secret(value)

    return kind("secret", parse)


def password() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for an external server's secret, taken verbatim; None when it is empty."""

    def parse(value: str) -> Secret | None:
        if value and len(value) < PASSWORD_MIN_LENGTH:
            raise ValueError(f"trop court ({len(value)} < {PASSWORD_MIN_LENGTH} caractères)")
        return Secret(value) if value else None

    return kind("password", parse, verbatim=True)


def integer(low: int, high: int, unit: Unit = COUNT) -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for a whole number within bounds, both included."""
    return kind("integer", lambda value: parse_quantity(value, low, high, unit))


def port(place: str, low: int = 1024) -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for a TCP port; two ports with the same ``place`` must differ.

    Below 1024 a port needs a privilege that no component of the cluster has (RFC 6335, 6).
    """
    return kind(f"port/{place}", lambda value: _bounded(value, low, 65535))


def ports(place: str) -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for one or more comma-separated TCP ports in the same ``place``."""
    return kind(
        f"port/{place}",
        lambda value: tuple(_bounded(item.strip(), 1, 65535) for item in re.split("[,;]", value)),
    )


def _bounded(value: str, low: int, high: int) -> int:
    if not re.fullmatch(r"\d{1,9}", value) or not low <= int(value) <= high:
        raise ValueError(f"{shown(value)} n'est pas un nombre entre {low} et {high}")
    return int(value)


def choice(*choices: str) -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for one of the given words."""
    return kind("choice", lambda value: spelling.parse_choice(value, choices))


ALL_TABLES = "toutes"
TABLE = re.compile(rf"{SQL_NAME.pattern}\.{SQL_NAME.pattern}")


def tables() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for tables, with their schema: none, some, or all of them (ALL_TABLES)."""

    def parse(value: str) -> tuple[str, ...]:
        items = listed(value)
        if tuple(map(spelling.folded, items)) == (ALL_TABLES,):
            return (ALL_TABLES,)
        for item in items:
            if not TABLE.fullmatch(item):
                raise ValueError(f"« {item} » refusé : « {ALL_TABLES} », ou schema.table")
        return items

    return kind("tables", parse)


def backup_schedule() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for the schedule of the backups."""
    return kind("schedule", schedule.parse_schedule)


def scheduled_job() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for the time of one recurring job, or « jamais »."""
    return kind("drill", schedule.parse_job)


def duration_in_days() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for a duration in days, weeks, months or years."""
    return kind("span", schedule.parse_days)


def time_zone() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for the time zone in which operators write times."""
    return kind("zone", schedule.parse_time_zone)


def postgresql_settings() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for semicolon-separated PostgreSQL settings, possibly none."""
    return kind("settings", pg_settings.parse)


def hba_rules() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for semicolon-separated pg_hba.conf rules, possibly none."""
    return kind("hba", hba_lines.parse)
