"""Load a pg_dumpall file for `db.load`: create the roles, load each database, then declare them."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from contextlib import closing

from invoke.exceptions import Exit

from citadelle.apply import executor
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.plan import planner
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, plain, printable
from citadelle.clients.patroni import Patroni
from citadelle.clients.postgres import run_sql
from citadelle.commands.shared import confirm, warn
from citadelle.databases import accounts, declared
from citadelle.databases.dump import dumpall, load_state, loader, loading
from citadelle.databases.dump.dump_survey import Survey
from citadelle.databases.dump.dumpall import Plan
from citadelle.databases.dump.load_job import Lines, LoadJob, Outcome, Report
from citadelle.model import catalog_edit
from citadelle.model.catalog import Database
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import literal
from citadelle.model.validation.catalog_rules import SYSTEM_DATABASES

MARKED = "FROM pg_roles WHERE shobj_description(oid, 'pg_authid') = {}"
SETTINGS = "SELECT lower(name), context = 'user' FROM pg_settings;"


class DumpallLoad:
    """One load. Its roles carry a marker comment until the end, so that a rerun reuses them."""

    def __init__(self, cluster: Cluster, lines: Callable[[Report], Lines], command: str) -> None:
        self.cluster, self.topology, self.lines, self.command = (
            cluster,
            cluster.topology,
            lines,
            command,
        )
        self.leader = Patroni(cluster).require_leader()
        self.mark = f"Citadelle : pg_dumpall {hashlib.sha256(command.encode()).hexdigest()[:16]}"
        self.marked = MARKED.format(literal(self.mark))
        loader.clear(self.topology, self.leader)
        self.there = declared.observe(self.topology, self.leader)

    def run(self, *, yes: bool) -> None:
        """List what is skipped and load the rest; exit with code 1 if a database was skipped."""
        with Steps().step("Lecture du pg_dumpall") as report, closing(self.lines(report)) as sql:
            server = dumpall.Server.of(sql)
        wanted = [d for d in server.databases if d.name not in SYSTEM_DATABASES or d.holds_data]
        refused = {one.name: why for one in wanted if (why := self._refusal(one))}
        known = dict(row.split("|") for row in self._sql(SETTINGS).split())
        used = {name for one in server.roles.values() for name in one.settings}
        own = frozenset(n for n in used if known.get(n, "t" if "." in n else "") == "t")
        plan = Plan(
            self.cluster.settings, server, [d for d in wanted if d.name not in refused], own
        )
        left = [*(f"base {name} : {why}" for name, why in refused.items()), *plan.left()]
        warn(f"Non repris, {one}" for one in left)
        future = self._check(plan)
        if refused and not yes:
            confirm("Tapez « oui » pour charger le reste : ", "oui", "Rien n'a été chargé.")
        try:
            self._load_databases(plan, future)
        except CitadelleError as error:
            raise CitadelleError(
                f"{error}\nCorrigez cette base dans le fichier, ou ôtez-l'en, puis relancez : les "
                "précédentes sont gardées, et seront ouvertes à la fin."
            ) from None
        self._declare(plan)
        if refused:
            raise Exit(f"Bases non reprises : {', '.join(map(printable, refused))}.", code=1)

    def _sql(self, sql: str) -> str:
        return run_sql(self.topology, self.leader, sql)

    def _loaded(self, name: str) -> Outcome | None:
        found = load_state.find(self.topology, self.leader, name, self.command)
        return Outcome(**found) if found else None

    def _refusal(self, one: Survey) -> str:
        if one.name in (*self.there.databases, *self.cluster.settings.databases):
            return (
                ""
                if self._loaded(one.name)
                else "ce nom est pris (--source et --base la renomment)"
            )
        try:
            catalog_edit.added(self.cluster, one.name, loading.declaration(one.name, one))
            LoadJob(self.topology, self.leader, Database(one.name), one).check()
        except CitadelleError as error:
            return " ; ".join(str(error).split("\n  ")[1:]) or str(error)
        return ""

    def _check(self, plan: Plan) -> Cluster:
        """Return the cluster as it will be declared; raise CitadelleError if that would fail."""
        if not (plan.taken or plan.roles):
            raise CitadelleError("Rien à charger.")
        todo = [one for one in plan.taken if not self._loaded(one.name)]
        if kept := ", ".join(one.name for one in plan.taken if one not in todo):
            warn(
                [f"Déjà chargées, d'après le fichier d'alors : {kept} (« invoke db.drop » sinon)."]
            )
        ours = {*self._sql(f"SELECT rolname {self.marked};").splitlines()}
        if taken := sorted({*plan.roles, *map(plan.owner, todo)} & self.there.roles.keys() - ours):
            raise CitadelleError(
                f"Ces rôles existent déjà ici : {', '.join(taken)}. Rien n'est chargé : "
                "renommez-les à la source, ou prenez une base à la fois (--source NOM)."
            )
        future = catalog_edit.extended(self.cluster, plan.databases(), plan.declared_roles())[1]
        if future.settings.declared != self.cluster.settings.declared:
            declared.check(future.topology, self.leader)
            planner.refuse_pending(self.cluster)
        loading.require_free_space(self.topology, sum(one.size for one in todo))
        for one in todo:
            target = future.settings.catalog.database(one.name)
            warn(
                f"{one.name} : {warning}"
                for warning in loading.locale_warnings(self.topology, self.leader, target, one)
            )
        return future

    def _load_databases(self, plan: Plan, future: Cluster) -> None:
        if plan.roles.keys() - self.there.roles.keys():
            self._sql(f"{accounts.HIDE_FROM_LOGS}{plan.creation(self.mark)}")
        with Steps().step("Chargement des bases") as report, closing(self.lines(report)) as sql:
            for one, (_, dump) in zip(plan.server.databases, dumpall.parts(sql), strict=False):
                if dump and one in plan.taken and not self._loaded(one.name):
                    console.print(plain(f"    {one.name}"))
                    target = future.settings.catalog.database(one.name)
                    work = LoadJob(self.topology, self.leader, target, one, command=self.command)
                    work.family = plan.roles.keys()
                    loading.load(work, dump, report)

    def _declare(self, plan: Plan) -> None:
        cluster = catalog_edit.extend(self.cluster, plan.databases(), plan.declared_roles())
        executor.apply_online(OperationContext(cluster))
        for one in plan.taken:
            if not (outcome := self._loaded(one.name)):
                raise CitadelleError(f"« {one.name} » n'est plus là : relancez la même commande.")
            warn(outcome.notes)
            console.print(plain(outcome.shown(one.name)), soft_wrap=True)
            if (owner := plan.owner(one)) not in plan.roles:
                console.print(
                    plain(f"« {owner} » attend son mot de passe : « invoke db.password ».")
                )
        unmarked = f"SELECT format('COMMENT ON ROLE %I IS NULL', rolname) {self.marked} \\gexec\n"
        notes = "".join(load_state.FORGOTTEN.format(literal(one.name)) for one in plan.taken)
        self._sql(f"BEGIN;\n{unmarked}{notes}COMMIT;")
        warn(["Un dump n'a pas pg_hba.conf : donnez aux rôles leurs networks (databases.yml)."])
        console.print("« invoke db.show NOM » donne les adresses.")
