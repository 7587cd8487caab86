"""Suggest a rule from a column's name, type and keys. No row is read.

A suggestion may hide too much, but never too little, so no name leads to `keep`.
"""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from functools import cache, cached_property

from citadelle.databases.masking import joins
from citadelle.databases.masking.persons import Persons
from citadelle.databases.masking.plan import Field, Plan
from citadelle.databases.masking.rules import NAMES, Action, Rule
from citadelle.databases.masking.tables import Column, Constraint, Table
from citadelle.model.parsing import spelling

# Each pattern matches whole words of a name, and the first that matches decides.
CREDENTIAL = "password|passwd|pwd|mdp|mot de passe|token|jeton|secret|salt|api key"
CODE = (
    "(type|kind|status|statut|state|etat|mode|format|lang|language|langue|locale|country|pays|"
    "currency|devise|sexe?|gender|civilite|civility|category|categorie|priority|priorite|color|"
    "couleur|enabled|version|unite?)$|^(type|statut|categorie)"
)
BY_NAME = {
    "e?mails?|courriel|mel": Action.EMAIL,
    "nir|n(um)?ss|ssn|(num)?secu|securite sociale|(num|numero|no) (ss|insee)|^ins$": Action.NIR,
    "iban": Action.IBAN,
    "tel|(tele)?phones?|mobile|portable|gsm|fax": Action.PHONE,
    "cp|code ?postal|post(al)? ?code|zip(code)?": Action.POSTAL_CODE,
    "ville|commune|city|town|lieu (de )?naissance": Action.CITY,
    "nom complet|nom prenom|full ?name|display name": Action.FULL_NAME,
    "prenoms?|(first|given|middle) ?name": Action.FIRST_NAME,
    "nom|patronyme|surname|(last|family|maiden|birth) ?name": Action.LAST_NAME,
    "ipp|nip|iep|nda|matricule|rpps|adeli|login|user ?name|identifiant|passe?port": Action.KEY,
    "ip|mac|url": Action.EMPTY,
    "adresse|address|adr|rue|street|voie": Action.ADDRESS,
    "diagnostic|diagnosis|motif|subject|sujet|objet|company|societe|employeur": Action.LABEL,
    "pathologie|maladie|allergene|traitement|profession": Action.LABEL,
    "comments?|commentaires?|notes?|remarques?|observations?|description|texte?|body|content|"
    "contenu|message|compte rendu|info|latitude|longitude": Action.EMPTY,
}
PERSON = (
    "(patient|person|personne|client|customer|user|utilisateur|usager|agent|employee?|salarie|"
    "contact|assure|medecin|praticien|member|membre|party)s?$"
)
# When a row refers to several people, it is about one of these.
SUBJECT = "(patient|person|personne|client|customer|usager|assure)s?$"
# A ward has a name too, and a drug has a route.
ALSO_OF_THINGS = "nom|voie"
OF_PEOPLE = "naissance|usage|famille|marital|jeune fille|patient"
LIFE_DATE = "naissance|naiss|nee? le|ddn|dob|birth(date|day)?|deces|death"
# These are the values of pg_type.typcategory for booleans and enums.
FLAG_CATEGORIES = ("B", "E")
OPAQUE_TYPES = ("bytea", "json", "jsonb", "xml", "tsvector", "inet")
# A text of this length or less is a flag or a code.
CODE_LENGTH = 3
# These rules of a column say nothing of the columns that are tied to it.
NOT_FOLLOWED = (Action.TODO, Action.EMPTY, Action.SQL, Action.SUBSTITUTE)


def by_name(field: Field) -> Action | None:
    """Return the rule that a column's name calls for, if it suits the column's type."""
    column = field.column
    is_name = column.name.lower() == "name"
    return _by_name(column, is_person_name=is_name and matches(PERSON, field.table.name[1]))


@cache
def _by_name(column: Column, *, is_person_name: bool) -> Action | None:
    name = column.name
    if matches(CODE, name) or (column.length and column.length <= CODE_LENGTH):
        return None
    if column.kind == "text" and matches(CREDENTIAL, name):
        return Action.EMPTY
    if column.kind == "text" and is_person_name:
        return Action.FULL_NAME
    for pattern, action in BY_NAME.items():
        if matches(pattern, name) and not matches("id$", name):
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


def holds_people(plan: Plan, table: Table) -> bool:
    """Tell whether a table is the named table of persons, or seems to describe people."""
    actions = {by_name(field) for field in plan.fields_of(table)}
    is_named = matches(PERSON, table.name[1]) and not actions.isdisjoint(NAMES)
    return table is plan.persons or is_named or bool(actions & {Action.FIRST_NAME, Action.NIR})


def likely_persons(plan: Plan) -> Persons:
    """Return the persons of a mask that may not name them. A draft never relies on this guess."""
    shifted_by = [
        column
        for field in plan.remaining()
        if field.rule.action is Action.SHIFT
        for column in plan.fields_of(field.table, [field.rule.argument])
    ]
    shifting = {plan.group(column)[0].table.oid for column in shifted_by}
    keyed = [table for table in plan.roots.values() if len(table.primary_key) == 1]
    candidates = [table for table in keyed if table.oid in shifting or holds_people(plan, table)]

    def rank(table: Table) -> tuple[bool, ...]:
        has_birth = any(matches(LIFE_DATE, column.name) for column in table.columns)
        return (
            table is plan.persons,
            matches(SUBJECT, table.name[1]),
            has_birth,
            table.oid in shifting,
        )

    best = max(map(rank, candidates), default=None)
    tables = [table for table in candidates if rank(table) == best]
    return Persons(plan, tables, joins.undeclared(plan))


def schedules(field: Field, person: str) -> list[Constraint]:
    """Return the unique keys in which the dates of two persons could meet once they are shifted."""

    def tells_persons_apart(name: str) -> bool:
        is_read = name == person or re.search(rf"(?<!\w){re.escape(name)}(?!\w)", person)
        return bool(is_read) or name == "id" or field.table.is_unique(name)

    return [
        constraint
        for constraint in field.table.constraints
        if constraint.is_unique and field.column.name in constraint.columns
        if not any(map(tells_persons_apart, {*constraint.columns} - {field.column.name}))
    ]


@dataclass(frozen=True)
class Suggestions:
    """The suggestions for a database, which agree with the rules that its mask already has."""

    plan: Plan

    def rule(self, field: Field) -> Rule | None:
        """Return a rule that is safe for a column, or None if only the operator can tell."""
        first = self.plan.group(field)[0]
        if field.column.kind in ("moment", "range"):
            return self._date(field)
        if decided := self._decided.get(first):
            return decided
        if joined := self._joined_key(first):
            return joined
        action = self._action(first)
        return Rule(action) if action and not Rule(action).mismatch(field.column) else None

    def _joined_key(self, field: Field) -> Rule | None:
        """Return the rule that follows a masked key, if the column seems to refer to one."""
        if not (key := self._undeclared_joins.get(field)):
            return None
        action: Action | None = key.rule.action
        if action is Action.TODO:
            action = self._action(key)
        rule = Rule(Action.KEY, key.name)
        return rule if action is Action.KEY and not rule.mismatch(field.column) else None

    @cached_property
    def _decided(self) -> dict[Field, Rule]:
        """The first rule that the other columns of a group must follow, by its first column."""
        rules: dict[Field, Rule] = {}
        for field in self.plan.fields.values():
            group = self.plan.group(field)
            if field is not group[0]:
                continue
            for other in group:
                if other.rule.action not in NOT_FOLLOWED:
                    rules[field] = Rule(other.rule.action, other.rule.argument)
                    break
        return rules

    @cached_property
    def _undeclared_joins(self) -> dict[Field, Field]:
        return joins.undeclared(self.plan)

    @cached_property
    def _persons(self) -> Persons:
        return Persons(self.plan, [self.plan.persons] if self.plan.persons else [])

    @cached_property
    def _people(self) -> set[int]:
        return {oid for oid, table in self.plan.roots.items() if holds_people(self.plan, table)}

    def _action(self, field: Field) -> Action | None:
        column, table = field.column, field.table
        is_unique = table.in_unique_key(column.name)
        action = by_name(field)
        if action in (Action.LAST_NAME, Action.ADDRESS) and table.oid not in self._people:
            is_ambiguous = matches(ALSO_OF_THINGS, column.name)
            return None if is_ambiguous and not matches(OF_PEOPLE, column.name) else action
        if action:
            return Action.LABEL if action is Action.EMPTY and is_unique else action
        is_personal = table.oid in self._people or self._persons.concerns(table)
        if table.primary_key == (column.name,) and is_personal:
            return Action.KEY
        if column.base in OPAQUE_TYPES:
            return None if is_unique else Action.EMPTY
        return Action.KEEP if column.category in FLAG_CATEGORIES else None

    def _date(self, field: Field) -> Rule | None:
        person, name = self._persons.of(field.table), field.column.name
        if not person or schedules(field, person):
            return None
        if any(one.kind == "partition" and name in one.columns for one in field.table.constraints):
            return None  # an earlier date may have no partition
        return Rule(Action.SHIFT, person)


@cache
def _words(name: str) -> str:
    """Return the words of a name in snake case or in camel case, without digits or accents."""
    spaced = re.sub(r"(?<=[a-z])(?=[A-Z])", " ", name)
    return " ".join(re.findall("[a-z]+", spelling.folded(spaced)))


def matches(pattern: str, name: str) -> bool:
    """Tell whether whole words of a name match a pattern."""
    return bool(re.search(rf"\b(?:{pattern})\b", _words(name)))
