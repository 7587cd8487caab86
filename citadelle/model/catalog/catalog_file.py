"""Read and validate ``databases.yml``; each error names its line."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Callable, Iterator
from functools import partial
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any

from yaml import MappingNode, Node, ScalarNode, SequenceNode

from citadelle.base.errors import CitadelleError
from citadelle.model.catalog import secret_settings
from citadelle.model.catalog.declarations import (
    FILE,
    READ_ONLY,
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
)
from citadelle.model.catalog.secret_settings import SecretSetting
from citadelle.model.parsing import (
    locales,
    pg_settings,
    public_keys,
    quoting,
    spelling,
    text_files,
    timestamps,
    variables,
    yaml_files,
)
from citadelle.model.parsing.network_variables import is_loopback, name_or_address
from citadelle.model.parsing.yaml_files import (
    InvalidError,
    is_empty,
    line,
    list_of,
    pairs,
    scalar,
    scalar_of,
)

# Returns the value in a file of secret_settings.FOLDER, or raises ValueError with a French reason.
ReadSecret = Callable[[str], str]

# This is 8 KiB for each of the 500 databases that a cluster may have.
LARGEST_BYTES = 4 * text_files.MIB
# This matches a search_path written as in postgresql.conf, which is invalid YAML: "$user", public
PATH = re.compile(
    r"""(?m)^( *search_path: +)("[^"'\n]*" *,(?:"[^"'\n]*"|[^#"':}\r\n])*?)(?<! )(?= +#| *\r?$)"""
)
# These are the server encodings (PostgreSQL manual, 23.3.1) that ICU supports, plus SQL_ASCII.
ENCODINGS = (
    "UTF8",
    "SQL_ASCII",
    *(f"LATIN{number}" for number in range(1, 10)),
    "KOI8R",
    "KOI8U",
    "WIN866",
    *(f"WIN{number}" for number in range(1250, 1259)),
    *(f"ISO_8859_{number}" for number in range(5, 9)),
    "EUC_CN",
    "EUC_JP",
    "EUC_KR",
    "EUC_TW",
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


def text(file: Path) -> str:
    """Return the file's text, whatever its encoding; an absent file gives an empty text."""
    try:
        return yaml_files.read_text(file, LARGEST_BYTES)
    except FileNotFoundError:
        return ""
    except OSError as error:
        raise CitadelleError(f"{file} illisible ({error.strerror}).") from None


def tree(content: str) -> Node | None:
    """Return the root YAML node; raise CitadelleError for invalid YAML."""
    return yaml_files.Reader(FILE).root(PATH.sub(r"\1'\2'", content))


def parse(content: str, read_secret: ReadSecret = str) -> Catalog:
    """Return what a text declares; raise CitadelleError with one problem per line."""
    reader = _Reader(read_secret)
    top = tree(content)
    readers: yaml_files.Readers = {
        "databases": reader.databases,
        "roles": reader.roles,
        "archive_recipients": _recipients,
    }
    sections = reader.fields(top, readers) if top else {}
    reader.raise_problems()
    return Catalog(**sections, joined=tuple(reader.joined))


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
    server = name_or_address(value)
    if is_loopback(server):
        raise ValueError(f"« {value} » n'est pas l'IPv4 d'un autre serveur")
    return server


def _day(value: str) -> str:
    return timestamps.parse_day(value).isoformat()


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


def _joined_names(kind: str, node: Node) -> Iterator[tuple[str, str, int]]:
    """Yield the names that YAML made of several words or lines, for want of a colon or a comma."""
    for part in node.value if isinstance(node, SequenceNode) else [node]:
        if not isinstance(part, ScalarNode) or part.style:
            continue
        is_one_item = part is not node and part.start_mark.line == part.end_mark.line
        words = variables.listed(part.value) if part is node else [part.value]
        for word in words:
            if len(word.split()) > 1 and not is_one_item and spelling.unquoted(word) == word:
                yield kind, unicodedata.normalize("NFC", word.removeprefix("+")), line(part)


class _Reader(yaml_files.Reader):
    """A parser of ``databases.yml``."""

    credentials_advice = "« invoke db.password » donne le sien"

    def __init__(self, read_secret: ReadSecret) -> None:
        super().__init__(FILE)
        self.read_secret = read_secret
        self.joined: list[tuple[str, str, int]] = []

    def databases(self, node: Node) -> tuple[Database, ...]:
        """Parse the section of the databases."""
        self.joined += _joined_names("base", node)
        return self.each(self.database, node)

    def roles(self, node: Node) -> tuple[Role, ...]:
        """Parse the section of the roles."""
        self.joined += _joined_names("rôle", node)
        return self.each(self.role, node)

    def database(self, key: Node, node: Node) -> Database:
        """Parse one database."""
        found = self.fields(
            node,
            {
                "owner": scalar_of(_role_name),
                "encoding": scalar_of(_encoding),
                "locale": scalar_of(_locale),
                **dict.fromkeys(LIBC, lambda value: value),
                "extensions": partial(self.each, _extension),
                "settings": self._settings,
                "pool_mode": scalar_of(
                    lambda word: spelling.parse_choice(word, ("transaction", "session"))
                ),
                "pool_size": scalar_of(partial(_number, 1, 1000)),
                "access": scalar_of(_access),
                "connection_limit": scalar_of(partial(_number, 0, 5000)),
                "reuse_sessions": scalar_of(spelling.parse_yes),
                **dict.fromkeys(AUDITED, list_of(_table)),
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
                raise InvalidError(line(key), text)
            found["settings"] = (*settings.items(),)
        libc = partial(_libc, found.get("encoding", "UTF8"))
        found |= {word: scalar(libc, found[word]) for word in LIBC if word in found}
        audited = tuple(
            (t, rights) for word, rights in AUDITED.items() for t in found.pop(word, ())
        )
        return Database(scalar(name, key), **found, audited=audited, line=line(key))

    def role(self, key: Node, node: Node) -> Role:
        """Parse one role."""
        found = self.fields(
            node,
            {
                "group": scalar_of(spelling.parse_yes),
                "databases": partial(
                    self.each,
                    lambda base, profile: (scalar(name, base), scalar(_profile, profile)),
                ),
                "groups": list_of(_role_name),
                "networks": list_of(_network),
                "connection_limit": scalar_of(partial(_number, 0, 5000)),
                "expires": scalar_of(_day),
                "list_databases": scalar_of(spelling.parse_yes),
                "login": scalar_of(spelling.parse_yes),
                "ldap": scalar_of(spelling.parse_yes),
                "dba": scalar_of(spelling.parse_yes),
                "settings": self._settings,
            },
        )
        found.setdefault("group", scalar(str, key).startswith("+"))
        limits = ["networks", "expires", "connection_limit"]
        limits += [] if found.get("networks") else ["groups"]  # groups may carry network limits
        named = (
            (yaml_files.normalised_key(str(word.value)), line(word)) for word, _ in pairs(node)
        )
        blank = tuple(one for one in named if one[0] in limits and found.get(one[0], ()) == ())
        return Role(scalar(_role_name, key), **found, blank=blank, line=line(key))

    def _settings(self, node: Node) -> Pairs:
        def read(key: Node, value: Node) -> tuple[str, str]:
            if isinstance(value, MappingNode):
                found = self.fields(value, {secret_settings.KEY: scalar_of(self._secret)})
                return scalar(partial(_custom_setting, bool(found)), key), found.popitem()[1]
            items = value.value if isinstance(value, SequenceNode) else [value]
            setting = scalar(_setting, key)
            parse_value = partial(pg_settings.readable_value, setting)
            return setting, ", ".join(scalar(parse_value, item) for item in items)

        return self.each(read, node)

    def _secret(self, file: str) -> SecretSetting:
        rule = f"le nom d'un fichier de {secret_settings.FOLDER}, sans son dossier"
        return SecretSetting.of(
            file, self.read_secret(_matching(secret_settings.FILE_NAME, rule, file))
        )

    def _archives(self, node: Node) -> Archives | None:
        readers = {
            "monthly": scalar_of(partial(_number, 0, 1200)),
            "yearly": scalar_of(partial(_number, 0, 100)),
        }
        found = self.fields(node, readers) if isinstance(node, MappingNode) else None
        written = [value for _, value in pairs(node) if not is_empty(value)]
        # A number has no default, because 0 deletes archives.
        if found is None or (found and len(written) < len(readers)):
            text = (
                "archives : attendu des nombres pour monthly et pour yearly, comme "
                "{monthly: 12, yearly: 10} ; 0 efface les archives de cette sorte"
            )
            raise InvalidError(line(node), text)
        # `fields` has reported a number that it could not read.
        return Archives(**found) if len(found) == len(readers) else None

    def _slot(self, key: Node, node: Node) -> Slot:
        readers = {
            "role": scalar_of(_role_name),
            "plugin": scalar_of(_word),
            "all_tables": scalar_of(spelling.parse_yes),
        }
        found = _require_key("role", key, self.fields(node, readers))
        return Slot(scalar(_slot_name, key), **found, line=line(key))

    def _server(self, key: Node, node: Node) -> Server:
        port = scalar_of(partial(_number, 1, 65535))
        readers = {"database": scalar_of(name), "address": scalar_of(_address), "port": port}
        found = _require_key(
            "address", key, _require_key("database", key, self.fields(node, readers))
        )
        return Server(scalar(name, key), **found, line=line(key))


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
    return tuple(dict.fromkeys(scalar(key, item) for item in items))


def _extension(key: Node, schema: Node) -> Extension:
    where = "" if is_empty(schema) else scalar(name, schema)
    if spelling.SYNONYMS.get(where.lower(), where.lower()) in ("oui", "non"):
        raise InvalidError(line(key), f"{key.value} : son nom seul, ou suivi d'un schéma")
    return Extension(scalar(_word, key).lower().replace("pgvector", "vector"), where, line(key))


def _require_key(word: str, key: Node, found: dict[str, Any]) -> dict[str, Any]:
    if word not in found:
        raise InvalidError(line(key), f"{key.value} : « {word} » manque")
    return found
