"""Suggest a rule from a column's name, type and keys. No row is read."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from functools import cache, cached_property

from citadelle.databases.masking import joins
from citadelle.databases.masking.plan import Field, Plan
from citadelle.databases.masking.rules import NAMES, Action, Rule
from citadelle.databases.masking.tables import ForeignKey, Table
from citadelle.model.parsing import spelling
from citadelle.model.parsing.quoting import identifier

# Each pattern matches whole words of a name, and the first that matches decides.
CREDENTIAL = "password|passwd|pwd|mdp|mot de passe|token|jeton|secret|salt|api key"
CODE = (
    "(type|kind|status|statut|state|etat|mode|format|lang|language|langue|locale|country|pays|"
    "currency|devise|sexe?|gender|civilite|civility|category|categorie|priority|priorite|color|"
    "couleur|enabled|version|unite?)$|^(type|statut|categorie)"
)
BY_NAME = {
    "e?mails?|courriel|mel": Action.EMAIL,
    "nir|nss|ssn|(num)?secu|securite sociale|(num|numero|no) (ss|insee)|^ins$": Action.NIR,
    "iban": Action.IBAN,
    "tel|(tele)?phones?|mobile|portable|gsm|fax": Action.PHONE,
    "cp|code ?postal|post(al)? ?code|zip(code)?": Action.POSTAL_CODE,
    "ville|commune|city|town|lieu (de )?naissance": Action.CITY,
    "nom complet|nom prenom|full ?name|display name": Action.FULL_NAME,
    "prenoms?|(first|given|middle) ?name": Action.FIRST_NAME,
    "nom|patronyme|surname|(last|family|maiden|birth) ?name": Action.LAST_NAME,
    "ipp|iep|nda|matricule|rpps|adeli|login|user ?name|identifiant|passe?port": Action.KEY,
    "ip|mac|url": Action.EMPTY,
    "adresse|address|adr|rue|street|voie": Action.ADDRESS,
    "diagnostic|diagnosis|motif|subject|sujet|objet|company|societe|employeur": Action.LABEL,
    "comments?|commentaires?|notes?|remarques?|observations?|description|texte?|body|content|"
    "contenu|message|compte rendu|info|latitude|longitude": Action.EMPTY,
}
PERSON = (
    "(patient|person|personne|client|customer|user|utilisateur|usager|agent|employee?|salarie|"
    "contact|assure|medecin|praticien|member|membre|party)s?$"
)
# When a row refers to several people, it is about one of these.
SUBJECT = "(patient|client|customer|usager|assure)s?"
LIFE_DATE = "naissance|naiss|nee? le|ddn|dob|birth(date|day)?|deces|death"
# These are the values of pg_type.typcategory for booleans, enums, numbers, times and intervals.
FLAG_CATEGORIES, QUANTITY_CATEGORIES = ("B", "E"), ("N", "D", "T")
OPAQUE_TYPES = ("bytea", "json", "jsonb", "xml", "tsvector", "inet")
# A text of this length or less is a flag or a code.
CODE_LENGTH = 3


def by_name(field: Field) -> Action | None:
    """Return the rule that a column's name calls for, if it suits the column's type."""
    name, column = field.column.name, field.column
    if _matches(CODE, name) or (column.length and column.length <= CODE_LENGTH):
        return None
    if column.kind == "text" and _matches(CREDENTIAL, name):
        return Action.EMPTY
    if column.kind == "text" and name.lower() == "name" and _matches(PERSON, field.table.name[1]):
        return Action.FULL_NAME
    for pattern, action in BY_NAME.items():
        if _matches(pattern, name) and not _matches("id$", name):
            suits = column.kind in ("text", "integer") and not Rule(action).mismatch(column)
            return action if suits else None
    return None


def spelled(rule: Rule) -> str:
    """Return a rule as a mask file spells it."""
    if not rule.argument:
        return rule.action.value
    simple = re.fullmatch(r"[\w.]+", rule.argument)
    argument = rule.argument if simple else json.dumps(rule.argument, ensure_ascii=False)
    return f"{{{rule.action}: {argument}}}"


@dataclass(frozen=True)
class Suggestions:
    """The suggestions for a database, which agree with the rules that its mask already has."""

    plan: Plan

    def rule(self, field: Field) -> Rule | None:
        """Return a column's likely rule, or None if only the operator can tell."""
        group = self.plan.group(field)
        if field.column.kind in ("moment", "range"):
            return self._date(field)
        for other in group:
            if other.rule.action not in (Action.TODO, Action.EMPTY, Action.SQL):
                return Rule(other.rule.action, other.rule.argument)
        if joined := self._joined_key(group[0]):
            return joined
        action = self._action(group[0])
        return Rule(action) if action and not Rule(action).mismatch(field.column) else None

    def pseudonym(self, field: Field) -> Rule:
        """Return the rule that replaces `substitute`."""
        if field.column.kind == "moment":
            return Rule(Action.SHIFT, self._person(field.table))
        first = self.plan.group(field)[0]
        return self._joined_key(first) or Rule(_instead_of_substitute(first))

    def _joined_key(self, field: Field) -> Rule | None:
        """Return the rule that follows a masked key, if the column seems to refer to one."""
        if not (key := self._undeclared_joins.get(field)):
            return None
        action: Action | None = key.rule.action
        if action is Action.TODO:
            action = self._action(key)
        elif action is Action.SUBSTITUTE and field.rule.action is Action.SUBSTITUTE:
            action = _instead_of_substitute(key)
        rule = Rule(Action.KEY, key.name)
        return rule if action is Action.KEY and not rule.mismatch(field.column) else None

    @cached_property
    def _undeclared_joins(self) -> dict[Field, Field]:
        return joins.undeclared(self.plan)

    def _action(self, field: Field) -> Action | None:
        column, table = field.column, field.table
        is_unique = table.in_unique_key(column.name)
        if action := by_name(field):
            return Action.LABEL if action is Action.EMPTY and is_unique else action
        if table.primary_key == (column.name,) and table.oid in self._people:
            if table.oid in self._fully_declared:
                return Action.KEY
            # A reference that no foreign key declares would lead to another person.
            return None if column.kind == "text" else Action.KEEP
        if column.base in OPAQUE_TYPES:
            return None if is_unique else Action.EMPTY
        return Action.KEEP if _seems_harmless(field) else None

    def _date(self, field: Field) -> Rule | None:
        person, name = self._person(field.table), field.column.name
        if not person and not _matches(LIFE_DATE, name):
            return Rule(Action.KEEP)
        if any(one.kind == "partition" and name in one.columns for one in field.table.constraints):
            return None  # an earlier date may have no partition
        return Rule(Action.SHIFT, person or next(iter(field.table.primary_key), ""))

    def _person(self, table: Table) -> str:
        """Return the column, or else the query, that gives the person whom a row is about."""
        candidates = self._person_columns(table)
        for key in self._simple_keys(table):
            parent = self.plan.roots[key.target]
            for people, column in self._person_columns(parent):
                query = (
                    f"SELECT lien.{identifier(column)} "  # noqa: S608  # the names are quoted
                    f"FROM {'.'.join(map(identifier, parent.name))} lien "
                    f"WHERE lien.{identifier(key.target_columns[0])} = "
                    f"{identifier(table.name[1])}.{identifier(key.columns[0])}"
                )
                candidates.append((people, query))
        candidates.sort(key=lambda candidate: not _matches(SUBJECT, candidate[0].name[1]))
        return candidates[0][1] if candidates else ""

    def _person_columns(self, table: Table) -> list[tuple[Table, str]]:
        """Return the columns that hold the primary key of a table of people, with that table."""
        found = [(table, table.primary_key[0])] if table.oid in self._people else []
        for key in self._simple_keys(table):
            target = self.plan.roots[key.target]
            if target.oid in self._people and key.target_columns == target.primary_key:
                found.append((target, key.columns[0]))
        return found

    def _simple_keys(self, table: Table) -> list[ForeignKey]:
        keys = table.foreign_keys
        return [key for key in keys if len(key.columns) == 1 and key.target in self.plan.roots]

    @cached_property
    def _people(self) -> set[int]:
        """The OIDs of the tables that have one row for each person."""
        found = set()
        for table in (one for one in self.plan.roots.values() if len(one.primary_key) == 1):
            actions = {by_name(field) for field in self.plan.fields_of(table)}
            is_named = _matches(PERSON, table.name[1]) and not actions.isdisjoint(NAMES)
            if is_named or actions & {Action.FIRST_NAME, Action.NIR}:
                found.add(table.oid)
        return found

    @cached_property
    def _fully_declared(self) -> set[int]:
        """The tables of people to which only foreign keys seem to refer."""
        people = (self.plan.roots[oid] for oid in self._people)
        return {table.oid for table in people if not self._has_undeclared_references(table)}

    def _has_undeclared_references(self, table: Table) -> bool:
        singular = re.escape(_words(table.name[1]).removesuffix("s"))
        return any(
            field.table is not table
            and not field.table.in_foreign_key(field.column.name)
            and _matches(f"{singular}s? ids?|id {singular}|^{singular}$", field.column.name)
            for field in self.plan.fields.values()
        )


def _instead_of_substitute(field: Field) -> Action:
    if (action := by_name(field)) and action is not Action.EMPTY:
        return action
    is_key = field.table.in_unique_key(field.column.name) or field.column.kind != "text"
    return Action.KEY if is_key else Action.LABEL


def _seems_harmless(field: Field) -> bool:
    """Tell whether a column is a flag, a code, a quantity or a reference to a thing."""
    column = field.column
    if column.category in FLAG_CATEGORIES or _matches(CODE, column.name):
        return True
    is_reference = _matches("id$", column.name)
    if column.category in QUANTITY_CATEGORIES or column.kind in ("uuid", "integer"):
        # A phone number, a position or a birth date may be stored as a number.
        return is_reference or not _matches("|".join([*BY_NAME, LIFE_DATE]), column.name)
    if is_reference:
        thing = _words(column.name).removesuffix("id")
        return not _matches(PERSON, thing) and not _matches(PERSON, field.table.name[1])
    return bool(column.length and column.length <= CODE_LENGTH)


@cache
def _words(name: str) -> str:
    """Return the words of a name in snake case or in camel case, without digits or accents."""
    spaced = re.sub(r"(?<=[a-z])(?=[A-Z])", " ", name)
    return " ".join(re.findall("[a-z]+", spelling.folded(spaced)))


def _matches(pattern: str, name: str) -> bool:
    return bool(re.search(rf"\b(?:{pattern})\b", _words(name)))
