"""Test that each spelling of a ``.env`` value gives the same value, or is refused with its line."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Callable
from pathlib import Path

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.databases.masking import mask_file
from citadelle.model import env
from citadelle.model.catalog import catalog_file
from citadelle.model.env import env_file
from citadelle.model.settings import FIELDS
from citadelle.model.topology import inventory
from tests.unit import factory
from tests.unit.env_files import refusal, write_env

SPELLINGS = {
    ("POOLING", "strict"): ("Strict", "STRICT", "«\u00a0strict\u00a0»", "“strict”", "\u200bstrict"),
    ("SYNCHRONOUS_STRICT", "oui"): ("Oui", "true", "YES", "on", "1", "Vrai"),
    ("PGBOUNCER_CLIENT_ADDRESS", "non"): ("NON", "False", "no", "off", "0", "faux"),
    ("PG_MEMORY_MB", "24576"): (
        *("24G", "24 Go", "24gb", "24\u00a0Gio", "24GiB", "24576M", "24 576 Mo", "24\u202f576"),
        *("24,576", "24.576", "24_576", "24'576", "25165824kB"),
    ),
    ("PG_MEMORY_MB", "2560"): ("2,5 Go", "2.5G"),
    ("PG_MEMORY_MB", "2458"): ("2,4 Go",),
    ("PG_TEMP_FILES_MB", "1048576"): ("1T", "1 To", "1,048,576"),
    ("PGBOUNCER_MAX_CLIENTS", "2000"): ("2 000", "2,000"),
    ("PATRONI_TTL", "60"): ("60s", "1 min", "60 secondes", "60000ms"),
    ("HAPROXY_IDLE_MINUTES", "90"): ("1,5 h", "90min"),
    ("CERT_DAYS", "84"): ("84 jours", "84d", "12 semaines"),
    ("APP_LOCALE", "fr-FR"): ("fr_FR.UTF-8", "fr_FR.utf8", "fr_FR", "FR-fr", "fr_FR@euro"),
    ("APP_LOCALE", "C"): ("c", "POSIX"),
    ("APP_LOCALE", "C.UTF-8"): ("c.utf8",),
    ("BACKUP_SCHEDULE", "complète le dimanche à 2 h, incrémentale chaque jour à 14 h 30"): (
        "complete le dimanche a 2h, incrementale chaque jour a 14h30",
        "Complète tous les dimanches à 2 heures ; incrémentielle tous les jours à 14:30",
        "comple\u0300te dimanche 02:00, incr chaque jour a\u0300 14\u00a0h\u00a030",
    ),
    ("BACKUP_DRILL", "le lundi à 5 h"): ("Le Lundi a 5H", "chaque lundi à 5h00"),
    ("BACKUP_VERIFY", "jamais"): ("Jamais", "non", "off", "never"),
    ("BACKUP_KEEP", "4 semaines"): ("4 Semaines", "28j", "4\u00a0semaines", "4 weeks"),
    ("TIME_ZONE", "Europe/Paris"): ("europe/paris",),
    ("TRACE_READS", "toutes"): ("Toutes",),
    ("EXTRA_DATABASES", "a,b"): ("a; b", "a,\u00a0b"),
    ("PGBOUNCER_PUBLISHED_PORTS", "6432,6442"): ("6432 ; 6442",),
    ("SYSLOG_NAME", "a-b"): ("a\u2011b",),
}
SAVED: dict[str, Callable[[str], bytes]] = {
    "mark": lambda text: text.encode("utf-8-sig"),
    "crlf": lambda text: text.replace("\n", "\r\n").encode(),
    "cr": lambda text: text.replace("\n", "\r").encode(),
    "utf-16": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "decomposed": lambda text: unicodedata.normalize("NFD", text).encode(),
    "no-break spaces": lambda text: text.replace(" ", "\u00a0").encode(),
}
saved = pytest.mark.parametrize("save", SAVED.values(), ids=SAVED)


@pytest.mark.parametrize(
    ("name", "usual", "typed"), [(*key, one) for key, row in SPELLINGS.items() for one in row]
)
def test_spelling_is_the_same_value(name: str, usual: str, typed: str) -> None:
    """Files are rendered only from the settings, so another spelling changes none of them."""
    one, other = (env_file.parse(factory.env(**{name: value})) for value in (usual, typed))

    assert one == other


@pytest.mark.parametrize("tag", ["fr", "de-CH", "zh-Hant-TW", "es-419", "de-DE-u-co-phonebk"])
def test_usual_language_tag_stays(tag: str) -> None:
    """The tag is part of the schema's text, whose digest existing clusters have stored."""
    assert env_file.parse(factory.env(APP_LOCALE=tag)).app_locale == tag


@pytest.mark.parametrize("name", [name for name in FIELDS if name.endswith("_MB")])
def test_every_size_takes_a_unit(name: str) -> None:
    assert FIELDS[name].metadata["parse"]("2 Go") == 2048


@pytest.mark.parametrize(
    ("name", "value", "reason"),
    [
        ("PG_MEMORY_MB", "1,024 Go", "ambigu"),
        ("BACKUP_ARCHIVE_SECONDS", "1.500", "ambigu"),
        ("PG_MEMORY_MB", "24", "entre 1024 et 4194304 Mio"),
        ("PG_MEMORY_MB", "24 h", "unités : Mo"),
        ("PG_MEMORY_MB", "30 72", "n'est pas un nombre"),
        ("PG_MEMORY_MB", "-4G", "n'est pas un nombre"),
        ("PG_MAX_CONNECTIONS", "1k", "n'est pas un nombre"),
        ("PG_MAX_CONNECTIONS", "100,5", "nombre entier"),
        ("HAPROXY_IDLE_MINUTES", "90 s", "nombre entier de minutes"),
        ("HAPROXY_IDLE_MINUTES", "5m", "unités : s, min"),
        ("LOG_DAYS", "1 an", "unités : s, min"),
        ("POOLING", "true", "choix : souple, strict"),
        ("PGBOUNCER_PUBLISHED_PORTS", "6 432", "n'est pas un nombre"),
        ("APP_LOCALE", "sr_RS@latin", "une langue"),
    ],
)
def test_doubtful_value_is_refused(name: str, value: str, reason: str) -> None:
    assert re.match(rf"\.env : {name} : « {value} » .*{reason}", refusal(**{name: value}))


@pytest.mark.parametrize("name", ["ALERT_MAIL_PASSWORD", "ALERT_MAIL_USER"])
def test_what_another_server_chose_stays_to_the_letter(name: str) -> None:
    """Another server's credentials must not be normalised."""
    value = "“de\u0301ja\u00a0vu”"
    found = FIELDS[name].metadata["parse"](value)

    assert (found if isinstance(found, str) else found.reveal()) == value


@saved
def test_saved_file_is_the_same(tmp_path: Path, save: Callable[[str], bytes]) -> None:
    """However an editor saved the file, it can be read, changed and read again."""
    home = Home(tmp_path)
    env.create(home)
    before = env_file.load(home.env_file)
    home.env_file.write_bytes(save(home.env_file.read_text(encoding="utf-8")))
    assert env_file.load(home.env_file) == before

    env.change(home, {"POOLING": "strict"})
    assert vars(env_file.load(home.env_file)) == vars(before) | {"pooling": "strict"}


@saved
def test_saved_machines_are_the_same(tmp_path: Path, save: Callable[[str], bytes]) -> None:
    """An editor may save machines.yml in the same encodings as .env."""
    (file := tmp_path / "machines.yml").write_bytes(save(factory.EXAMPLE))

    assert inventory.load(file) == inventory.parse(factory.EXAMPLE)


@pytest.mark.parametrize("load", [env_file.load, inventory.load, catalog_file.text, mask_file.load])
def test_file_in_another_encoding_is_told_how_to_be_saved(tmp_path: Path, load: Callable) -> None:
    file = tmp_path / "fichier"
    file.touch(0o600)
    file.write_bytes("# base\n# société\n".encode("cp1252"))

    with pytest.raises(CitadelleError, match=r"fichier, ligne 2 : .*Enregistrer sous.*UTF-8"):
        load(file)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("\n\nPOOLING=dur", r"POOLING : « dur » refusé .* \(ligne 3\)"),
        ("\n\nPOOLING", r"ligne 3 illisible .*"),
        ("pooling=strict", r"clé inconnue pooling \(voulez-vous dire POOLING \?\) \(ligne 1\)"),
        ("CERT_DAYS=30j\nCERT_RENEW_DAYS=30", r"CERT_RENEW_DAYS = 30 .* \(lignes 1, 2\)"),
        ('APP_USER="app\nSYSLOG_CA=a"', r"ligne 1 : APP_USER : guillemet non fermé"),
    ],
)
def test_refusal_names_the_line(tmp_path: Path, text: str, said: str) -> None:
    """Lines are numbered as in an editor, including blank ones."""
    file = write_env(tmp_path)
    rest = [one for one in file.read_text().splitlines() if one.partition("=")[0] not in text]
    file.write_text("\n".join([text, *rest]))

    with pytest.raises(CitadelleError, match=rf"^\.env : {said}$"):
        env_file.load(file)
