"""Read and validate ``databases.yml``; each error names its line.

Values are read from the untyped YAML nodes, since a database may be named ``no`` or ``2024``.
"""

from __future__ import annotations

import difflib
import re
import unicodedata
from collections.abc import Callable, Collection, Iterator, Mapping
from datetime import date
from functools import partial
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any, TypeVar

import yaml
from yaml import MappingNode, Node, ScalarNode, SequenceNode

from citadelle.base import yaml_text
from citadelle.base.errors import CitadelleError
from citadelle.model.catalog import (
    READ_ONLY,
    SESSION_STATES,
    Archives,
    Catalog,
    Database,
    Extension,
    Pairs,
    Profile,
    Role,
    Server,
    Slot,
    is_on,
    refusal,
    secret_settings,
)
from citadelle.model.catalog.secret_settings import SecretSetting
from citadelle.model.parsing import locales, pg_settings, public_keys, quoting, spelling, variables
from citadelle.model.parsing.network_variables import is_loopback, name_or_address

Value = TypeVar("Value")
Readers = Mapping[str, Callable[[Node], Any]]
# Returns the value in a file of secret_settings.FOLDER, or raises ValueError with a French reason.
ReadSecret = Callable[[str], str]

# This is 8 KiB for each of the 500 databases that a cluster may have.
LARGEST_BYTES = 4 * 2**20
# This matches a search_path written as in postgresql.conf, which is invalid YAML: "$user", public
PATH = re.compile(
    r"""(?m)^( *search_path: +)("[^"'\n]*" *,(?:"[^"'\n]*"|[^#"':}\r\n])*?)(?= +#| *\r?$)"""
)
# These are the server encodings (PostgreSQL manual, 23.3.1) that ICU supports, plus SQL_ASCII.
ENCODINGS = (
    *("UTF8", "SQL_ASCII", *(f"LATIN{n}" for n in range(1, 10)), "KOI8R", "KOI8U", "WIN866"),
    *(*(f"WIN{n}" for n in range(1250, 1259)), *(f"ISO_8859_{n}" for n in range(5, 9))),
    *("EUC_CN", "EUC_JP", "EUC_KR", "EUC_TW"),
)
ALIASES = {"UNICODE": "UTF8", "ISO88591": "LATIN1", "ISO885915": "LATIN9", "CP1252": "WIN1252"}
ALIASES |= {"WINDOWS1252": "WIN1252"}
PROFILES = {
    **dict.fromkeys(("connect", "connexion"), Profile.CONNECT),
    **dict.fromkeys(("owner", "proprietaire"), Profile.OWNER),
    **dict.fromkeys(("readwrite", "rw", "write", "ecriture", "lectureecriture"), Profile.WRITE),
    **dict.fromkeys(("readonly", "ro", "read", "lecture", "lectureseule"), Profile.READ),
}
# The values of a database's `access`.
CLOSED = "closed"
ACCESSES: dict[str, str] = {
    **{word: one for word, one in PROFILES.items() if one in (Profile.READ, Profile.WRITE)},
    **dict.fromkeys(("open", "ouvert", "ouverte"), Profile.WRITE),
    **dict.fromkeys((CLOSED, "ferme", "fermee"), CLOSED),
}
# PG_SETTINGS refuses these, but applications may set them: the cluster's roles set their own.
PER_DATABASE = ("search_path", "temp_file_limit", "intervalstyle", READ_ONLY)
LIBC = ("lc_collate", "lc_ctype")
AUDITED = {"trace_reads": "SELECT", "trace_writes": "INSERT, UPDATE, DELETE"}


def load(file: Path, read_secret: ReadSecret = str) -> Catalog:
    """Read and validate the optional file; raise CitadelleError with one problem per line."""
    return parse(text(file), read_secret)


def text(file: Path) -> str:
    """Return the file's text, whatever its encoding; an absent file gives an empty text."""
    try:
        return spelling.SPACES.sub(" ", spelling.decoded(file.read_bytes())[0])
    except FileNotFoundError:
        return ""
    except OSError as error:
        raise CitadelleError(f"{file} illisible ({error.strerror}).") from None


def tree(content: str) -> Node | None:
    """Return the root YAML node; raise CitadelleError for invalid YAML."""
    if problem := yaml_text.problem(content := PATH.sub(r"\1'\2'", content)):
        raise CitadelleError(refusal(*problem))
    try:
        return yaml.compose(content, yaml_text.LOADER)
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 1
        raise CitadelleError(
            refusal(line, "YAML illisible (second &modèle de ce nom, ou « --- »)")
        ) from None


def parse(content: str, read_secret: ReadSecret = str) -> Catalog:
    """Return what a text declares; raise CitadelleError as :func:`load` does."""
    reader, top = _Reader(read_secret), tree(content)
    readers: Readers = {
        "databases": partial(reader.each, reader.database),
        "roles": partial(reader.each, reader.role),
        "archive_recipients": _recipients,
    }
    found = Catalog(**reader.fields(top, readers)) if top else Catalog()
    if reader.problems:
        raise CitadelleError("\n".join(reader.problems))
    return found


def name(value: str) -> str:
    """Validate and return a database or role name; raise ValueError with a French reason."""
    value = unicodedata.normalize("NFC", spelling.unquoted(value))
    if not value or any(unicodedata.category(letter)[0] == "C" for letter in value):
        raise ValueError(f"nom vide, ou avec un caractère de contrôle : {value!r}")
    if len(value.encode()) > quoting.NAME_BYTES:
        raise ValueError(f"« {value} » refusé : PostgreSQL le couperait à 63 octets")
    if value == "*" or value.startswith("/"):
        raise ValueError(f"« {value} » refusé : pg_hba.conf ou PgBouncer y liraient un motif")
    return value


def _role_name(value: str) -> str:
    """Parse a role name; as in pg_hba.conf, a group may be written with a leading plus."""
    return name(value.removeprefix("+"))


def _matching(pattern: str, rule: str, value: str) -> str:
    if not re.fullmatch(pattern, value):
        raise ValueError(f"« {value} » refusé : {rule}")
    return value


_word = partial(_matching, r"[\w-]{1,63}", "lettres, chiffres, « _ » ou « - »")
_slot_name = partial(_matching, r"(?!pg\d$)[a-z0-9_]{1,63}", "minuscules, chiffres ou « _ »")


def _encoding(value: str) -> str:
    known = {one.replace("_", ""): one for one in ENCODINGS} | ALIASES
    if found := known.get(re.sub(r"[-_ ]", "", value.upper())):
        return found
    raise ValueError(f"encodage « {value} » refusé (UTF8, LATIN1, LATIN9, WIN1252, SQL_ASCII…)")


def _locale(value: str) -> str:
    """Parse a locale, dropping a POSIX name's encoding: ``encoding`` is a separate key."""
    return spelling.locale(re.sub(r"(?i)\.(iso[-\d]+|\d+)", "", value))


def _profile(value: str) -> Profile:
    if found := PROFILES.get(re.sub(r"[^a-z]", "", spelling.folded(value))):
        return found
    raise ValueError(f"profil « {value} » refusé (« base: profil » ; {', '.join(Profile)})")


def _access(value: str) -> str:
    if found := ACCESSES.get(re.sub(r"[^a-z]", "", spelling.folded(value))):
        return found
    raise ValueError(f"accès « {value} » refusé ({Profile.WRITE}, {Profile.READ} ou {CLOSED})")


def _yes(value: str) -> bool:
    return spelling.parse_choice(value, ("oui", "non")) == "oui"


def _number(least: int, most: int, value: str) -> int:
    digits = value.replace(" ", "")
    if not (digits.isascii() and digits.isdecimal() and least <= int(digits) <= most):
        raise ValueError(f"« {value} » refusé : un entier de {least} à {most}")
    return int(digits)


def _network(value: str) -> str:
    try:
        found = IPv4Network(value)
    except ValueError:
        raise ValueError(f"« {value} » n'est pas un réseau IPv4 (10.1.2.0/24)") from None
    return str(found)


def _address(value: str) -> str:
    if is_loopback(server := name_or_address(value)):
        raise ValueError(f"« {value} » n'est pas l'IPv4 d'un autre serveur")
    return server


def _day(value: str) -> str:
    try:
        parts = re.split(r"[-/.]", value)
        year, month, day = parts if len(parts[0]) == len("2027") else reversed(parts)
        return date.fromisoformat(f"{year}-{month:0>2}-{day:0>2}").isoformat()
    except ValueError:
        raise ValueError(f"« {value} » n'est pas une date (2027-06-30 ou 30/06/2027)") from None


def _table(value: str) -> str:
    part = r'(?:"(?:[^"\x00-\x1f]|"")+"|[^\W\d][\w$]*)'
    return _matching(rf"{part}\.{part}", "attendu schema.table", value)


def _setting(value: str) -> str:
    found = _matching(r"[a-z_][a-z0-9_]*(\.[a-z0-9_]+)*", "pas un réglage", value.lower())
    if found not in PER_DATABASE and (reason := pg_settings.refusal(found)):
        raise ValueError(f"« {found} » {reason}")
    return found


def _custom_setting(has_file: bool, value: str) -> str:
    if not (has_file and "." in value):
        raise ValueError(
            f"{value} : une valeur, ou, si ce nom a un point, {{{secret_settings.KEY}: FICHIER}}"
        )
    return _setting(value)


def is_setting(value: str) -> bool:
    """Tell whether ``databases.yml`` accepts a PostgreSQL setting of this name."""
    try:
        return bool(_setting(value))
    except ValueError:
        return False


def _libc(encoding: str, value: str) -> str:
    # A language tag such as fr-FR is accepted for fr_FR.
    spelled = value.replace("-", "_", 1) if value[2:3] == "-" else value
    if found := locales.libc(spelled, encoding):
        return found
    known = ", ".join(locales.SHIPPED.get(encoding, ("", ("C",)))[1])
    raise ValueError(f"« {value} » : en {encoding}, la libc a {known} ; sinon « locale » (ICU)")


def _line(node: Node) -> int:
    return int(node.start_mark.line) + 1


def _empty(node: Node) -> bool:
    return isinstance(node, ScalarNode) and node.tag.endswith(":null")


class _InvalidValueError(Exception):
    """An invalid value; the message includes its line."""


def _scalar(parse_: Callable[[str], Value], node: Node) -> Value:
    if not isinstance(node, ScalarNode):
        raise _InvalidValueError(refusal(_line(node), "une seule valeur attendue"))
    try:
        return parse_(spelling.unquoted(node.value))
    except ValueError as problem:
        raise _InvalidValueError(refusal(_line(node), str(problem))) from None


def _one(parse_: Callable[[str], Value]) -> Callable[[Node], Value]:
    return partial(_scalar, parse_)


def _items(node: Node) -> list[Node]:
    """Return the items of a YAML list or of a comma-separated string."""
    if isinstance(node, SequenceNode):
        return [*node.value]
    if isinstance(node, MappingNode):
        return [node]
    words = () if _empty(node) else variables.listed(node.value)
    return [ScalarNode("", word, node.start_mark) for word in words]


def _list(parse_: Callable[[str], Value]) -> Callable[[Node], tuple[Value, ...]]:
    return lambda node: tuple(dict.fromkeys(_scalar(parse_, item) for item in _items(node)))


def _pairs(node: Node) -> Iterator[tuple[Node, Node]]:
    """Yield the key and value nodes of a mapping; in a list, a name may have no value."""
    for item in _items(node):
        if isinstance(item, MappingNode):
            own = [pair for pair in item.value if not pair[0].tag.endswith(":merge")]
            names = [key.value for key, _ in own]
            for _, merged in (pair for pair in item.value if pair not in own):  # <<: *model
                yield from (pair for pair in _pairs(merged) if pair[0].value not in names)
            yield from own
        else:
            yield item, ScalarNode(":null", "", item.start_mark)


class _Reader:
    """A parser of the file's nodes, which collects every problem."""

    def __init__(self, read_secret: ReadSecret) -> None:
        self.read_secret = read_secret
        self.problems: list[str] = []

    def each(self, read: Callable[[Node, Node], Value], node: Node) -> tuple[Value, ...]:
        """Call ``read`` on each key and value, and return the results; errors are collected."""
        found, seen = [], set()
        for key, value in _pairs(node):
            try:
                if (written := _scalar(str, key).removeprefix("+")) in seen:
                    self.problems.append(refusal(_line(key), f"{written} est défini deux fois"))
                seen.add(written)
                found.append(read(key, value))
            except _InvalidValueError as problem:
                self.problems.append(str(problem))
        return tuple(found)

    def fields(self, node: Node, readers: Readers) -> dict[str, Any]:
        """Return the values of a mapping's known keys; a key without a value is absent."""
        spelt: dict[str, str] = {}

        def read(key: Node, value: Node) -> tuple[str, Any] | None:
            word = _scalar(partial(_known_key, readers), key)
            if spelt.setdefault(word, key.value) != key.value:
                raise _InvalidValueError(refusal(_line(key), f"{word} est défini deux fois"))
            return None if _empty(value) else (word, readers[word](value))

        return dict(filter(None, self.each(read, node)))

    def database(self, key: Node, node: Node) -> Database:
        """Parse one database."""
        found = self.fields(
            node,
            {
                "owner": _one(_role_name),
                "encoding": _one(_encoding),
                "locale": _one(_locale),
                **dict.fromkeys(LIBC, lambda value: value),
                "extensions": partial(self.each, _extension),
                "settings": self._settings,
                "pool_mode": _one(
                    lambda word: spelling.parse_choice(word, ("transaction", "session"))
                ),
                "pool_size": _one(partial(_number, 1, 1000)),
                "session_state": _one(lambda word: spelling.parse_choice(word, SESSION_STATES)),
                "access": _one(_access),
                "connection_limit": _one(partial(_number, 0, 5000)),
                "reuse_sessions": _one(_yes),
                **dict.fromkeys(AUDITED, _list(_table)),
                "slots": partial(self.each, self._slot),
                "servers": partial(self.each, self._server),
                "archives": self._archives,
            },
        )
        access = found.pop("access", "")
        if access == CLOSED:
            found["connection_limit"] = 0
        elif access == Profile.READ:
            settings = dict(found.get("settings", ()))
            if not is_on(settings.setdefault(READ_ONLY, "on")):
                text = f"« access: {access} » contredit le réglage {READ_ONLY} : ôtez l'un des deux"
                raise _InvalidValueError(refusal(_line(key), text))
            found["settings"] = (*settings.items(),)
        libc = partial(_libc, found.get("encoding", "UTF8"))
        found |= {word: _scalar(libc, found[word]) for word in LIBC if word in found}
        audited = tuple(
            (t, rights) for word, rights in AUDITED.items() for t in found.pop(word, ())
        )
        return Database(_scalar(name, key), **found, audited=audited, line=_line(key))

    def role(self, key: Node, node: Node) -> Role:
        """Parse one role."""
        found = self.fields(
            node,
            {
                "group": _one(_yes),
                "databases": partial(
                    self.each,
                    lambda base, profile: (_scalar(name, base), _scalar(_profile, profile)),
                ),
                "groups": _list(_role_name),
                "networks": _list(_network),
                "connection_limit": _one(partial(_number, 0, 5000)),
                "expires": _one(_day),
                "list_databases": _one(_yes),
                "login": _one(_yes),
                "ldap": _one(_yes),
                "dba": _one(_yes),
                "settings": self._settings,
            },
        )
        found.setdefault("group", _scalar(str, key).startswith("+"))
        limits = ["networks", "expires", "connection_limit"]
        limits += [] if found.get("networks") else ["groups"]  # groups may carry network limits
        named = ((_normalised_key(str(word.value)), _line(word)) for word, _ in _pairs(node))
        blank = tuple(one for one in named if one[0] in limits and found.get(one[0], ()) == ())
        return Role(_scalar(_role_name, key), **found, blank=blank, line=_line(key))

    def _settings(self, node: Node) -> Pairs:
        def read(key: Node, value: Node) -> tuple[str, str]:
            if isinstance(value, MappingNode):
                found = self.fields(value, {secret_settings.KEY: _one(self._secret)})
                return _scalar(partial(_custom_setting, bool(found)), key), found.popitem()[1]
            items = value.value if isinstance(value, SequenceNode) else [value]
            return _scalar(_setting, key), ", ".join(_scalar(str, item) for item in items)

        return self.each(read, node)

    def _secret(self, file: str) -> SecretSetting:
        rule = f"le nom d'un fichier de {secret_settings.FOLDER}, sans son dossier"
        return SecretSetting.of(
            file, self.read_secret(_matching(secret_settings.FILE_NAME, rule, file))
        )

    def _archives(self, node: Node) -> Archives | None:
        readers = {
            "monthly": _one(partial(_number, 0, 1200)),
            "yearly": _one(partial(_number, 0, 100)),
        }
        found = self.fields(node, readers) if isinstance(node, MappingNode) else None
        # A number left blank beside another would mean 0, which deletes archives.
        if found is None or (found and any(_empty(value) for _, value in _pairs(node))):
            text = "archives : attendu des nombres, comme {monthly: 12, yearly: 10}"
            raise _InvalidValueError(refusal(_line(node), text))
        return Archives(**found) if found else None

    def _slot(self, key: Node, node: Node) -> Slot:
        readers = {"role": _one(_role_name), "plugin": _one(_word), "all_tables": _one(_yes)}
        found = _require_key("role", key, self.fields(node, readers))
        return Slot(_scalar(_slot_name, key), **found, line=_line(key))

    def _server(self, key: Node, node: Node) -> Server:
        port = _one(partial(_number, 1, 65535))
        readers = {"database": _one(name), "address": _one(_address), "port": port}
        found = _require_key(
            "address", key, _require_key("database", key, self.fields(node, readers))
        )
        return Server(_scalar(name, key), **found, line=_line(key))


def _recipients(node: Node) -> tuple[str, ...]:
    """Parse public keys; an error never quotes one, which may be a private key."""

    def key(text: str) -> str:
        if re.search("PRIVATE KEY|AGE-SECRET-KEY", text):
            raise ValueError("c'est une clé privée : ôtez-la d'ici, et donnez sa clé publique")
        if (found := public_keys.parse(text)) is None:
            raise ValueError(f"archive_recipients : attendu {public_keys.KINDS}, en entier")
        if re.search(r"age1\w{58}|ssh-\w+ +AAAA", found[1]):
            raise ValueError("archive_recipients : une clé par ligne, précédée d'un tiret")
        return found[0]

    items = node.value if isinstance(node, SequenceNode) else [node]
    return tuple(dict.fromkeys(_scalar(key, item) for item in items))


def _extension(key: Node, schema: Node) -> Extension:
    where = "" if _empty(schema) else _scalar(name, schema)
    if spelling.SYNONYMS.get(where.lower(), where.lower()) in ("oui", "non"):
        raise _InvalidValueError(
            refusal(_line(key), f"{key.value} : son nom seul, ou suivi d'un schéma")
        )
    return Extension(_scalar(_word, key).lower().replace("pgvector", "vector"), where, _line(key))


def _require_key(word: str, key: Node, found: dict[str, Any]) -> dict[str, Any]:
    if word not in found:
        raise _InvalidValueError(refusal(_line(key), f"{key.value} : « {word} » manque"))
    return found


def _normalised_key(key: str) -> str:
    return spelling.folded(key).replace("-", "_").replace(" ", "_")


def _known_key(known: Collection[str], written: str) -> str:
    if (word := _normalised_key(written)) in known:
        return word
    if re.search("pass|secret", word):
        raise ValueError("aucun secret dans ce fichier : « invoke db.password » donne le sien")
    close = difflib.get_close_matches(word, known, n=1)
    hint = f"voulez-vous dire {close[0]} ?" if close else f"connues : {', '.join(known)}"
    raise ValueError(f"clé inconnue {written} ({hint})")
