"""Explain, in French, the statements of a dump that failed, each with its remedy. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from citadelle.base.numbers import count, quantity
from citadelle.databases import extensions
from citadelle.databases.dump import dump_locales, player, recognise, rewrite
from citadelle.databases.dump.load_state import SKIP
from citadelle.databases.dump.statement import INSERT, Statement
from citadelle.model.catalog import FILE
from citadelle.model.settings import Settings

# The kinds of a failure, besides those of statement.py.
REMARK, ROWS, DROP = "remark", "rows", "drop_one"
# These SQLSTATEs say that a relation, a type, a function, a column or a schema does not exist.
UNDEFINED = ("42P01", "42704", "42883", "42703", "3F000")
DENIED = ("42501", "01006", "01007")
LABEL_WIDTH = 100
SUPERUSER = "seul un superutilisateur peut le faire, et un dump n'en a pas les droits"
FIX = "à la source ou dans le SQL"
# The remedy of a failure is the first whose patterns match its SQLSTATE, then its kind and message.
REMEDIES = (
    (rewrite.PSQL_COMMAND, "", "c'est une commande de psql : remplacez-la par du SQL"),
    (rewrite.SYSTEM_PRIVILEGE, "", "un dump ne donne aucun droit sur les objets du système"),
    (player.MISCOUNTED, "", "des lignes se sont perdues : refaites le dump"),
    ("|".join(player.TRANSIENT), "", "la cause est dans le serveur : voyez « invoke doctor »"),
    ("", "create_foreign_server", f"déclarez d'abord la base et ce serveur dans {FILE} (servers)"),
    ("", "(create|alter|drop|grant)_role", f"les rôles se déclarent dans {FILE}"),
    ("", ".*WITH OIDS", "depuis PostgreSQL 12, une table n'a plus de colonne oid cachée"),
    ("|".join(DENIED), "", SUPERUSER),
    ("22021|22P05", "", "donnez l'encodage du fichier en tête : SET client_encoding = 'LATIN1';"),
    ("22P02", ".* for type money", dump_locales.MONEY_REMEDY),
    ("2[23]", "", f"corrigez ces données, {FIX}"),
    (
        "|".join(UNDEFINED),
        "(?s).*(?:PL/pgSQL|SQL) function (?!inline_code_block)",
        "il appelle une fonction qui nomme un objet sans son schéma, ou un objet absent : "
        "« ALTER FUNCTION … SET search_path = … » lui donne ses schémas",
    ),
    ("|".join(UNDEFINED), "", "créez d'abord l'objet qui manque, ou corrigez cet ordre"),
    ("", "", f"corrigez cet ordre, {FIX}"),
)


@dataclass
class Failure:
    """A statement that failed, or ``repeats`` more that follow it and failed in the same way.

    ``code`` is an SQLSTATE, or one of rewrite.py's refusals. ``stopped`` is true if the run ended
    there, and ``unvalidated`` if the constraint was then added as NOT VALID.
    """

    number: int
    line: int
    label: str
    code: str
    message: str = ""
    detail: str = ""
    context: str = ""
    stopped: bool = False
    unvalidated: bool = False
    repeats: int = 0
    kind: str = ""

    def absorb(self, other: Failure) -> bool:
        """Count the next failure in this one if it repeats it, and tell whether it does."""
        same = (self.label, self.code, self.stopped) == (other.label, other.code, other.stopped)
        if repeated := same and self.rows and other.number == self.numbers.stop:
            self.repeats += 1
        return repeated

    @property
    def numbers(self) -> range:
        """The ranks of the statements in the file."""
        return range(self.number, self.number + self.repeats + 1)

    @property
    def rows(self) -> bool:
        """Whether the statement brings rows."""
        return self.kind == ROWS

    @property
    def nothing_to_drop(self) -> bool:
        """Whether the statement only failed to drop what is not there."""
        return self.kind == DROP and self.code in UNDEFINED

    @property
    def harmless(self) -> bool:
        """Whether the database behaves the same without this statement."""
        cosmetic = self.kind in ("comment", "vacuum", REMARK)
        return not self.stopped and (cosmetic or self.nothing_to_drop)

    @property
    def skippable(self) -> bool:
        """Whether a load that skips what fails would get past this statement."""
        return not self.stopped or (
            self.rows and not self.code.startswith((*player.TRANSIENT, player.MISCOUNTED))
        )

    def shown(self, *, lines: bool) -> str:
        """Describe the failure on one line; an archive has no ``lines`` to cite."""
        where = f"ligne {self.line}, " if lines and self.line else ""
        more = f" (et {quantity(self.repeats, 'autre')})" if self.repeats else ""
        row = re.search(r"(?m)^COPY .*?, line (\d+)", self.context)
        rank = f"(enregistrement {count(int(row[1]))})" if row else ""
        reason = f"{self.message}. {self.detail}" if self.detail else self.message
        said = " ".join(f"{reason} {rank}".split())
        return f"{where}{self.label}{more}" + (f" : {said}" if said else "")


def kind_of(one: Statement) -> str:
    """Return the kind that a failure of this statement has."""
    # A trial has an EXPLAIN in place of the INSERTs of each table.
    explained = one.kind == "explain" and one.node.query.HasField("insert_stmt")
    if explained or one.kind == "insert" or one.takes_rows:
        return ROWS
    return DROP if recognise.drops_one(one) else one.kind


def label(sql: str) -> str:
    """Return the start of a statement, up to its first literal, which may be a secret."""
    if insert := INSERT.match(sql.removeprefix("EXPLAIN ")):
        return insert[0]
    start = re.split(r"""((?:"[^"]*"|[^'"($;])*)""", sql, maxsplit=1)[1]
    return " ".join(start.split()).removesuffix(" IS")[:LABEL_WIDTH]


def blocking(failures: Sequence[Failure]) -> list[Failure]:
    """Return the failures that change how the database behaves."""
    return [one for one in failures if not one.harmless]


def listed(s: Settings, failures: Sequence[Failure], *, lines: bool) -> Iterator[str]:
    """Yield the lines that describe each obstacle and its remedy.

    Statements that only lack an object whose creation failed are counted, not listed.
    """
    missing: set[str] = set()
    causes: dict[str, list[Failure]] = {}
    consequences = 0
    for one in blocking(failures):
        lacked = re.search(r'(?:"([^"]*)"|(\S+)\(.*\))[^"]* does not exist', one.message)
        name = (lacked[1] or lacked[2] or "").split(".")[-1].strip('"') if lacked else ""
        if one.code in UNDEFINED and name and name in missing and not one.stopped:
            consequences += 1 + one.repeats
        else:
            causes.setdefault(_remedy(s, one), []).append(one)
        if one.label[:6].upper() == "CREATE" or one.kind == "alter_table":
            missing.update(a or b.lower() for a, b in re.findall(r'"([^"]*)"|(\w+)', one.label))
    for remedy, found in causes.items():
        yield from (f"  {one.shown(lines=lines)}" for one in found)
        yield f"    → {remedy}."
    if consequences:
        yield f"  En conséquence : {quantity(consequences, 'autre ordre')} en échec."


def _remedy(s: Settings, one: Failure) -> str:
    if one.unvalidated:
        return "elle est NOT VALID : elle vaut pour les écritures, pas pour les lignes déjà là"
    if one.code.startswith(rewrite.BARRED_EXTENSION):
        return extensions.BARRED[one.code.partition(":")[2]]
    if lacked := re.search('extension "(.*)" is not available', one.message):
        return extensions.BARRED.get(lacked[1]) or extensions.how_to_add(s, lacked[1])
    return next(
        remedy
        for code, start, remedy in REMEDIES
        if re.match(code, one.code) and re.match(start, f"{one.kind} {one.message} {one.context}")
    )


def way_on(failures: Sequence[Failure], *, lines: bool, offered: bool) -> Iterator[str]:
    """Yield what the operator can do next; the option is ``offered`` only where it will work."""
    if not lines:
        yield "« pg_restore --create --file=dump.sql » écrit le SQL d'une archive, à corriger."
    if offered and all(one.skippable for one in failures):
        yield f"{SKIP} charge tout le reste, et écrit ces ordres dans un fichier SQL à relire."
        if any(one.rows for one in failures):
            yield (
                "Les lignes d'un COPY ou d'un INSERT en échec vont toutes dans ce fichier, sauf "
                "si le dump est chiffré."
            )
