"""Find what a database's catalog alone shows to be wrong or doubtful in a mask."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from citadelle.base.errors import CitadelleError
from citadelle.databases.comparison import listed
from citadelle.databases.masking import expressions, joins, migration, skeleton
from citadelle.databases.masking.plan import Field, Plan
from citadelle.databases.masking.rules import KINDS, STYLES, WITH_DOMAIN, Action, Rule
from citadelle.databases.masking.suggestions import schedules, spelled
from citadelle.databases.masking.tables import Constraint, Table, shown

SYSTEM_COLUMNS = ("ctid", "tableoid", "xmin", "xmax", "cmin", "cmax")
KEPT_TABLES = (
    "keep est refusé sur une table entière, où il garderait des colonnes que personne n'a relues. "
    "Remplacez la ligne de chacune de ces tables par les lignes suivantes, et donnez une autre "
    "règle à toute colonne qui peut désigner quelqu'un :"
)
SUBSTITUTE = (
    "substitute est refusée, car elle laisse retrouver de vraies valeurs. Écrivez à sa place les "
    f"règles suivantes. Le domaine {migration.SHARED_DOMAIN} garde les jointures : si une colonne "
    "ne se joint à aucune autre, label ou key seul la cache mieux (docs/recette.md)."
)


def require(plan: Plan) -> None:
    """Raise CitadelleError unless every column has a rule that suits it."""
    found = problems(plan) + missing_rules(plan)
    if found:
        title = f"{plan.mask.path} ne convient pas à « {plan.database} » :"
        raise CitadelleError("\n".join([title, *found, *risks(plan), *warnings(plan)]))


def missing_rules(plan: Plan) -> list[str]:
    """Name the columns that have no rule, and the command that adds them."""
    if not (undecided := plan.undecided()):
        return []
    command = shlex.join(["invoke", "db.mask", plan.database, "--to", str(plan.mask.path)])
    return [
        f"Ces colonnes n'ont pas de règle : {listed(undecided)}.\n"
        f"« {command} » ajoute celles qui manquent ; remplacez ensuite chaque todo."
    ]


def problems(plan: Plan) -> list[str]:
    """Return the rules that are wrong whatever the rows."""
    found = [*_kept_tables(plan), *_substitutes(plan), *_misplaced(plan), *_broken_joins(plan)]
    for field in plan.remaining():
        if reason := field.rule.mismatch(field.column) or _wrong_expression(plan, field):
            found.append(f"{field.name} : {reason}.")
        if len(domains := plan.named_domains(field)) > 1:
            found.append(
                f"Les colonnes liées à {plan.group(field)[0].name} ont plusieurs domaines "
                f"({listed(domains)}) : n'en nommez qu'un."
            )
    return list(dict.fromkeys(found))


def risks(plan: Plan) -> list[str]:
    """Return the constraints that the masked rows will probably break."""
    found = [
        f"{shown(table.name)} : la contrainte {constraint.name} risque d'être violée, car {reason}."
        for table, constraint in _constraints(plan)
        if (reason := _threat(plan, table, constraint))
    ]
    for table, key, links in plan.foreign_keys():
        target = plan.roots.get(key.target)
        may_be_null = any(child.rule.action in (Action.EMPTY, Action.SQL) for child, _ in links)
        if target and plan.is_emptied(target) and not may_be_null:
            found.append(
                f"{shown(table.name)} : la contrainte {key.name} mène à {shown(target.name)}, qui "
                "est vidée ; videz aussi cette table, ou cette clé."
            )
    return found


def unproven(plan: Plan) -> list[str]:
    """Name the CHECK constraints and the partitions that only the masked rows can try."""
    names = []
    for table, constraint in _constraints(plan):
        actions = {field.rule.action for field in plan.fields_of(table, constraint.columns)}
        masked = actions - {Action.KEEP, Action.TODO}
        if masked and not constraint.is_unique and not _threat(plan, table, constraint):
            names.append(f"{shown(table.name)} ({constraint.name or 'bornes des partitions'})")
    title = "Seul db.dump dira si les valeurs masquées respectent ces contraintes"
    return [f"{title} : {listed(names)}."] if names else []


def warnings(plan: Plan) -> list[str]:
    """Name the weak rules, and those that apply to nothing, such as a dropped column's."""
    found = [*_lost_joins(plan), *_shifted_schedules(plan), *_similar_domains(plan)]
    if plan.mask.persons and not plan.persons:
        found.append(f"La table des personnes, {plan.mask.persons}, manque : revoyez --persons.")
    if unused := _unused(plan):
        found.append(f"Ces règles ne visent aucune table ou colonne de la base : {listed(unused)}.")
    for field in plan.remaining():
        domain = field.rule.argument if field.rule.action in WITH_DOMAIN else ""
        if "." in domain and not plan.named_column(field):
            found.append(f"{field.name} : {domain} n'est pas une colonne, mais un domaine à part.")
    return found


def _kept_tables(plan: Plan) -> Iterator[str]:
    entries = [
        skeleton.kept_columns(table)
        for table in plan.roots.values()
        if plan.entry(table).whole.action is Action.KEEP and table.dumped
    ]
    if entries:
        yield "\n".join([KEPT_TABLES, *entries])


def _substitutes(plan: Plan) -> Iterator[str]:
    if replacements := migration.replacements(plan):
        lines = [f"  {field.name}: {spelled(rule)}" for field, rule in replacements.items()]
        yield "\n".join([SUBSTITUTE, *lines])


def _shifted_schedules(plan: Plan) -> Iterator[str]:
    """Find the constraints, such as one patient in a bed at a time, that shifted dates break."""
    for field in plan.remaining():
        rule = field.rule
        if rule.action is not Action.SHIFT or not rule.argument or rule.intended:
            continue
        for constraint in schedules(field, rule.argument):
            columns = (one.column for one in plan.fields_of(field.table, constraint.columns))
            resources = [one.name for one in columns if one.kind not in ("moment", "range")]
            remedy = "Videz cette table"
            if resources:
                by_resource = spelled(Rule(Action.SHIFT, resources[0])).removesuffix("}")
                remedy += f", ou écrivez {by_resource}, intended: true}}"
            yield (
                f"{field.name} : la contrainte {constraint.name} risque d'être violée, car chaque "
                f"personne a son propre décalage. {remedy} (docs/recette.md#les-dates)."
            )


def _similar_domains(plan: Plan) -> Iterator[str]:
    spellings: dict[str, set[str]] = {}
    for field in plan.remaining():
        if field.rule.action in WITH_DOMAIN:
            domain = plan.domain(field)
            spellings.setdefault(domain.casefold(), set()).add(domain)
    for names in spellings.values():
        if len(names) > 1:
            yield (
                f"Les domaines {listed(names)} ne diffèrent que par la casse, mais leurs "
                "pseudonymes sont sans rapport : écrivez-les de la même façon, ou renommez-en un."
            )


def _lost_joins(plan: Plan) -> Iterator[str]:
    """Find the columns that seem to refer to a masked key, and do not get its pseudonyms."""
    for child, key in joins.undeclared(plan).items():
        if key.rule.action is not Action.KEY or child.rule.intended:
            continue
        is_apart = child.rule.action is Action.KEY and plan.domain(child) != plan.domain(key)
        if is_apart or child.rule.action in (Action.KEEP, Action.LABEL):
            yield (
                f"{child.name} semble désigner {key.name}, mais n'aura pas ses pseudonymes : leur "
                f"jointure sera fausse. Écrivez {spelled(Rule(Action.KEY, key.name))}, ou ajoutez "
                "« intended: true » à la règle si ces colonnes sont sans rapport."
            )


def _unused(plan: Plan) -> list[str]:
    known = {table.name: table.column_names for table in plan.tables}
    unused = [shown(name) for name in plan.mask.entries if name not in known]
    for name in known.keys() & plan.mask.entries.keys():
        absent = plan.mask.entries[name].columns.keys() - known[name]
        unused += [f"{shown(name)}.{column}" for column in absent]
    return unused


def _misplaced(plan: Plan) -> Iterator[str]:
    for table in (table for table in plan.tables if table.name in plan.mask.entries):
        name, rules = shown(table.name), plan.entry(table).columns
        if table.is_partition:
            yield f"{name} est une partition : seule sa table partitionnée prend des règles."
        for column in table.columns:
            rule = rules.get(column.name)
            if column.generated and rule and rule.action is not Action.KEEP:
                yield f"{name}.{column.name} est générée : masquez les colonnes dont elle dépend."


def _wrong_expression(plan: Plan, field: Field) -> str:
    if not (sql := field.expression):
        return ""
    if not expressions.is_expression(sql):
        return f"« {sql} » n'est ni une colonne de la table, ni une expression SQL"
    if field.rule.action is Action.SHIFT and expressions.is_constant(sql):
        return "shift choisit le nombre de jours ; nommez la personne, comme {shift: patient_id}"
    columns = field.table.column_names
    copied = expressions.bare_name(sql) if field.rule.action is Action.SQL else ""
    hint = f" ; pour un texte, écrivez {{sql: \"'{sql}'\"}}" if copied else ""
    table = field.table.name[1]
    if unknown := expressions.names(sql, table) - columns - {*SYSTEM_COLUMNS, table}:
        return f"la table n'a pas de colonne {listed(unknown)}{hint}"
    is_kept = plan.entry(field.table).rule(copied).action is Action.KEEP
    if copied and copied not in SYSTEM_COLUMNS and not (is_kept or field.rule.intended):
        what = f"la vraie valeur de {copied}" if copied in columns else "toute la vraie ligne"
        return f"cette règle recopie {what}{hint}"
    return ""


def _broken_joins(plan: Plan) -> Iterator[str]:
    """Find the keys whose two sides differ: they may stay valid, and join the wrong rows."""
    links = [("Une clé étrangère", *link) for _, _, pairs in plan.foreign_keys() for link in pairs]
    for field in plan.remaining():
        if named := plan.named_column(field):
            links.append(("Le masque", field, named))
    for cause, child, parent in links:
        if _disagree(child, parent):
            yield (
                f"{cause} lie {child.name} ({child.rule.action}) et {parent.name} "
                f"({parent.rule.action}) : donnez-leur la même règle."
            )


def _disagree(child: Field, parent: Field) -> bool:
    here, there = child.rule, parent.rule
    if here.action is Action.SQL:
        # An expression reads the original key, and cannot compute its pseudonym.
        reads_key = child.column.name in expressions.names(here.argument, child.table.name[1])
        return reads_key and there.action in KINDS and not here.intended
    if {here.action, there.action} & {Action.EMPTY, Action.SQL, Action.TODO}:
        return False
    if here.action in STYLES and here.argument != there.argument:
        return True
    return here.action is not there.action


def _constraints(plan: Plan) -> Iterator[tuple[Table, Constraint]]:
    for table in plan.roots.values():
        if not plan.is_emptied(table):
            yield from ((table, constraint) for constraint in table.constraints)


def _threat(plan: Plan, table: Table, constraint: Constraint) -> str:
    """Say why the rules will probably break a constraint, or return ''."""
    fields = plan.fields_of(table, constraint.columns)
    if constraint.is_unique:
        constant = bool(fields) and all(map(_is_constant, fields))
        return "toutes les lignes auront la même valeur ; prenez key ou label" if constant else ""
    if constraint.kind != "check":
        return ""
    dates = {
        (field.rule.action, field.rule.argument)
        for field in fields
        if field.column.kind == "moment" and field.rule.action in (Action.KEEP, Action.SHIFT)
    }
    return "ses dates n'ont pas la même règle" if len(dates) > 1 else ""


def _is_constant(field: Field) -> bool:
    if field.rule.action is Action.SQL:
        return expressions.is_constant(field.rule.argument)
    return field.rule.action is Action.EMPTY and field.column.required
