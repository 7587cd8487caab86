"""Load a pg_dumpall file for `db.load`: create the roles, load each database, then declare them."""

from __future__ import annotations

import hashlib
import json
import shlex
from collections.abc import Iterator
from contextlib import closing, suppress
from functools import partial

from invoke.exceptions import Exit

from citadelle.apply import executor
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.plan import planner
from citadelle.base.errors import CitadelleError
from citadelle.base.needs import DECLARATIONS
from citadelle.base.progress import Steps, console, plain, printable, warn
from citadelle.clients import locks
from citadelle.clients.postgres import run_sql
from citadelle.commands.db.load_file import (
    CHECKED,
    KEPT,
    Request,
    made_role,
    reloaded,
    try_schema,
    warn_secrets,
)
from citadelle.commands.shared import ask, confirm
from citadelle.databases import accounts, comparison, declared, drift
from citadelle.databases.dump import dumpall, load_state, loader, loading
from citadelle.databases.dump.dump_survey import Survey
from citadelle.databases.dump.dumpall import Plan
from citadelle.databases.dump.load_job import LoadJob, ObstaclesError
from citadelle.databases.dump.load_outcome import Outcome
from citadelle.model import catalog_edit
from citadelle.model.catalog import Database
from citadelle.model.cluster import Cluster
from citadelle.model.drift import Repair
from citadelle.model.parsing.quoting import literal
from citadelle.model.validation.catalog_rules import SYSTEM_DATABASES

MARKED = "FROM pg_roles WHERE shobj_description(oid, 'pg_authid') = {}"
SETTINGS = "SELECT lower(name), context = 'user' FROM pg_settings;"
ONE_AT_A_TIME = "chargez une base à la fois (--source NOM --base AUTRE)"


def _ask_order(example: str) -> str:
    """Ask the operator how to read an ambiguous date."""
    question = f"« {printable(example)} » : tapez DMY si le jour est avant le mois, sinon MDY : "
    with suppress(EOFError):
        if (answer := ask(question).upper()) in dumpall.DATE_ORDERS:
            return answer
    raise CitadelleError(
        f"La date « {example} » (VALID UNTIL) est ambiguë : ajoutez --date-order DMY si le jour "
        "est avant le mois, sinon --date-order MDY (« SHOW DateStyle », à la source, le dit)."
    )


def _given(keys: dict[str, object]) -> dict[str, object]:
    return {key: value for key, value in keys.items() if value}


class DumpallLoad:
    """One load. Its roles carry a marker comment until the end, so that a rerun reuses them."""

    def __init__(self, request: Request) -> None:
        self.request, self.cluster, dump = request, request.cluster, request.dump
        self.topology, self.leader = dump.topology, dump.leader
        self.cursor = dumpall.Cursor(dump.items)
        # The file's date is ignored here: it may be corrected after one database has failed.
        self.command = command = json.dumps(["dumpall", str(dump.path.resolve())])
        self.mark = f"Citadelle : pg_dumpall {hashlib.sha256(command.encode()).hexdigest()[:16]}"
        self.marked = MARKED.format(literal(self.mark))
        loader.clear(self.topology, self.leader)
        self.there = declared.observe(self.topology, self.leader)

    def run(self, *, yes: bool, date_order: str) -> None:
        """List what is skipped and load the rest; exit with code 1 if a database was skipped."""
        plan, refused = self._plan(date_order)
        left = [*(f"base {name} : {why}" for name, why in refused.items()), *plan.left()]
        warn(*(f"Non repris, {one}" for one in left))
        future = self._check(plan)
        names = ", ".join(map(printable, refused))
        if self.request.check:
            if refused:
                raise CitadelleError(f"Ces bases ne seraient pas reprises : {names}.")
            console.print(CHECKED, soft_wrap=True)
            return
        if refused and not yes:
            confirm("Tapez « oui » pour charger le reste : ", "oui", "Rien n'a été chargé.")
        try:
            self._load_databases(plan, future)
        except CitadelleError as error:
            raise CitadelleError(
                f"{error}\nVous pouvez aussi corriger cette base dans le fichier, ou l'en ôter. "
                "Les précédentes sont gardées, et seront ouvertes à la fin."
            ) from None
        with locks.holding(DECLARATIONS, patient=True):
            self._declare(plan)
        if refused:
            raise Exit(f"Bases non reprises : {names}.", code=1)

    def _plan(self, date_order: str) -> tuple[Plan, dict[str, str]]:
        """Return the plan for the databases that can be loaded, and why each other one cannot."""
        with Steps().step("Lecture du pg_dumpall") as report:
            server = dumpall.Server.of(self.request.dump.items(report))
        self._read_dates(server, date_order)
        wanted = [d for d in server.databases if d.name not in SYSTEM_DATABASES or d.holds_data]
        refused = {one.name: why for one in wanted if (why := self._refusal(one))}
        known = dict(row.split("|") for row in self._sql(SETTINGS).split())
        used = {name for one in server.roles.values() for name in one.settings}
        own = frozenset(n for n in used if known.get(n, "t" if "." in n else "") == "t")
        plan = Plan(
            self.cluster.settings, server, [d for d in wanted if d.name not in refused], own
        )
        self._require_new_roles(plan)
        refused |= self._try_schemas(plan)
        plan.taken = [one for one in plan.taken if one.name not in refused]
        return plan, refused

    def _read_dates(self, server: dumpall.Server, order: str) -> None:
        """Have PostgreSQL read the roles' dates, which the source wrote in its own DateStyle."""
        if not (dates := server.dates):
            return
        zone = self.cluster.settings.time_zone
        readings = {
            one: json.loads(self._sql(dumpall.dates_sql(dates, one, zone)))
            for one in ([order] if order else dumpall.DATE_ORDERS)
        }
        if not (orders := dumpall.possible_orders(readings)):
            unread = {date for one in readings.values() for date in one if one[date] is None}
            in_order = f" en {order}" if order else ""
            raise CitadelleError(
                f"Date illisible{in_order} (VALID UNTIL) : "
                f"{', '.join(sorted(unread) or dates)}. Écrivez-la AAAA-MM-JJ dans le fichier, ou "
                "refaites-le par « PGDATESTYLE=ISO pg_dumpall »."
            )
        if len(orders) > 1:
            example = next(one for one in dates if readings["DMY"][one] != readings["MDY"][one])
            orders = [_ask_order(example)]
        for one in server.roles.values():
            one.end = readings[orders[0]].get(one.until)

    def _try_schemas(self, plan: Plan) -> Iterator[tuple[str, str]]:
        """Yield the name and the obstacles of each database whose schema fails."""
        entries = plan.databases()
        for one in self._to_load(plan):
            job = self._job(plan, catalog_edit.entry(one.name, _given(entries[one.name])), one)
            if self.request.check or not job.resumable():
                try:
                    notes = try_schema(job)
                except ObstaclesError as error:
                    yield one.name, str(error)
                else:
                    if self.request.check:
                        warn(*notes)

    def _job(self, plan: Plan, target: Database, one: Survey) -> LoadJob:
        rank = next(rank for rank, other in enumerate(plan.server.databases) if other is one)
        job = self.request.job(target, one, partial(self.cursor.database, rank), self.command)
        job.family = plan.roles.keys()
        return job

    def _to_load(self, plan: Plan) -> list[Survey]:
        there = self.there.databases
        return [one for one in plan.taken if not (one.name in there and self._loaded(one.name))]

    def _sql(self, sql: str) -> str:
        return run_sql(self.topology, self.leader, sql)

    def _loaded(self, name: str) -> Outcome | None:
        found = load_state.find(self.topology, self.leader, name, self.command)
        return Outcome(**found) if found else None

    def _refusal(self, one: Survey) -> str:
        rename = f"--source {shlex.quote(one.name)} --base AUTRE la charge sous un autre nom"
        if one.name in (*self.there.databases, *self.cluster.settings.databases):
            return "" if self._loaded(one.name) else f"ce nom est pris ({rename})"
        try:
            # Its owner is checked later, with the other roles.
            keys = {**loading.declaration(one.name, one), "owner": self.cluster.settings.app_user}
            catalog_edit.added(self.cluster, one.name, keys)
        except CitadelleError as error:
            return f"{catalog_edit.without_lines(error)} ({rename})"
        return ""

    def _require_new_roles(self, plan: Plan) -> None:
        ours = {*self._sql(f"SELECT rolname {self.marked};").splitlines()}
        owners = {plan.owner(one): one.name for one in self._to_load(plan)}
        taken = [
            role
            for role in sorted({*plan.roles, *owners} & self.there.roles.keys() - ours)
            if not (role in owners and made_role(self.cluster, self.leader, owners[role], role))
        ]
        if taken:
            raise CitadelleError(
                f"Ces rôles existent déjà ici : {', '.join(taken)}. Rien n'est chargé : "
                f"renommez-les à la source, ou {ONE_AT_A_TIME}."
            )

    def _check(self, plan: Plan) -> Cluster:
        """Return the cluster as it will be declared; raise CitadelleError if that would fail."""
        if not (plan.taken or plan.roles):
            raise CitadelleError("Rien à charger.")
        todo = self._to_load(plan)
        if kept := ", ".join(one.name for one in plan.taken if one not in todo):
            warn(f"Déjà chargées, d'après le fichier d'alors : {kept} (« invoke db.drop » sinon).")
        try:
            future = catalog_edit.extended(self.cluster, plan.databases(), plan.declared_roles())[1]
        except CitadelleError as error:
            raise CitadelleError(
                f"{catalog_edit.without_lines(error)}\nRien n'est chargé : corrigez cela, ou "
                f"{ONE_AT_A_TIME}."
            ) from None
        if future.settings.declared != self.cluster.settings.declared:
            declared.check(future.topology, self.leader)
            planner.refuse_pending(self.cluster, online=True)
        loading.Space.of(self.topology).require(sum(one.size for one in todo))
        for one in todo:
            target = future.settings.catalog.database(one.name)
            warn(
                *(
                    f"{one.name} : {warning}"
                    for warning in loading.locale_warnings(self.topology, self.leader, target, one)
                )
            )
        return future

    def _load_databases(self, plan: Plan, future: Cluster) -> None:
        if plan.roles.keys() - self.there.roles.keys():
            self._sql(f"{accounts.HIDE_FROM_LOGS}{plan.creation(self.mark)}")
        with Steps().step("Chargement des bases") as report, closing(self.cursor):
            for one in self._to_load(plan):
                console.print(plain(f"    {one.name}"))
                job = self._job(plan, future.settings.catalog.database(one.name), one)
                if job.resumable():
                    console.print(plain(KEPT.format(one.name)), soft_wrap=True)
                loading.load(job, report)

    def _declare(self, plan: Plan) -> None:
        cluster = catalog_edit.extend(
            reloaded(self.cluster), plan.databases(), plan.declared_roles()
        )
        executor.apply_online(OperationContext(cluster))
        for one in plan.taken:
            if not (outcome := self._loaded(one.name)):
                raise CitadelleError(f"« {one.name} » n'est plus là : relancez la même commande.")
            warn(*outcome.notes)
            warn_secrets(cluster, cluster.settings.catalog.database(one.name).settings)
            console.print(plain(outcome.shown(one.name)), soft_wrap=True)
            if (owner := plan.owner(one)) not in plan.roles:
                console.print(
                    plain(f"« {owner} » attend son mot de passe : « invoke db.password ».")
                )
        for role in (one for one in cluster.settings.declared.roles if one.name in plan.roles):
            warn_secrets(cluster, role.settings)
        found = [*plan.differences(json.loads(self._sql(dumpall.ROLES)))]
        console.print(plain(comparison.roles_verdict(found)), soft_wrap=True)
        # databases.yml cannot declare every membership, such as one in an account.
        warn(
            *(
                f"Venu du dump, et signalé par « invoke plan » : {one}. {one.remedy}."
                for one in drift.read(self.topology, self.leader)
                if one.name in plan.roles and one.repair is not Repair.NEVER
            )
        )
        unmarked = f"SELECT format('COMMENT ON ROLE %I IS NULL', rolname) {self.marked} \\gexec\n"
        notes = "".join(load_state.FORGOTTEN.format(literal(one.name)) for one in plan.taken)
        self._sql(f"BEGIN;\n{unmarked}{notes}COMMIT;")
        warn("Un dump n'a pas pg_hba.conf : donnez aux rôles leurs networks (databases.yml).")
        console.print("« invoke db.show NOM » donne les adresses.")
