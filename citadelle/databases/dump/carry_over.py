"""Decide which roles and which settings of a dump's server a loaded database gets."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection
from contextlib import closing
from dataclasses import dataclass, replace
from functools import cached_property, partial

from citadelle.base.errors import CitadelleError
from citadelle.clients.postgres import run_sql
from citadelle.databases import declared, role_settings
from citadelle.databases.comparison import listed
from citadelle.databases.dump import dump_locales
from citadelle.databases.dump.dump_survey import Survey
from citadelle.databases.dump.dump_text import Items
from citadelle.databases.dump.rewrite import Roles
from citadelle.model.catalog import DBA, FILE, GROUP_PROFILES, Database, Profile, Role
from citadelle.model.catalog.secret_settings import may_hold_key
from citadelle.model.parsing.quoting import identifier, literal, parse_list, suffixed
from citadelle.model.parsing.variables import READER_SUFFIX, SECOND_SUFFIX
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology
from citadelle.shared.dumps import LOADER


def is_internal_role(s: Settings, role: str) -> bool:
    """Tell whether a role is PostgreSQL's or the cluster's own."""
    own = (s.postgres_user, s.replicator_user, s.rewind_user, s.pgbouncer_auth_user)
    if role in (one.name for one in s.catalog.roles):
        return False
    return role in (*own, s.monitoring_user, "postgres") or role.startswith(("pg_", "citadelle_"))


@dataclass
class CarryOver:
    """The roles and the settings of one load; `LoadJob` describes the fields."""

    topology: Topology
    leader: str
    target: Database
    survey: Survey
    same_roles: bool
    trusted: bool
    strangers: Collection[str]
    family: Collection[str]

    def roles(self, notes: list[str]) -> Roles:
        """Return the mapping of the roles, and add to ``notes`` what it changes."""
        s, found, owner = self.topology.settings, self.survey, self.target.owner
        there = declared.observe(self.topology, self.leader).roles
        if is_internal_role(s, owner) or there.get(owner):
            raise CitadelleError(f"« {owner} » est un rôle du cluster : prenez un autre nom.")
        named = {*found.owners, *found.actors, *found.grantees} - {owner}
        ours = {role for role in named if is_internal_role(s, role) or there.get(role)}
        barred = ours if self.same_roles else ours | (named & there.keys()) - {*self.family}
        merged = barred & found.owners | ours & {"postgres", s.postgres_user, "pg_database_owner"}
        ignored = (
            {"citadelle_audit", DBA, *self.strangers} | (set() if self.trusted else ours)
        ) - merged
        if given := sorted(merged & found.owners - ours):
            notes.append(f"Ce qui était à {', '.join(given)} est à {owner}.")
        lost = sorted(ignored & ours - {"citadelle_audit", DBA})
        if lost and not found.script:
            notes.append(f"Les rôles du cluster ne reçoivent rien : {', '.join(lost)}.")
        new = {*(named - ours - ignored), owner} - there.keys()
        # The roles of a pg_dumpall are only created without LOGIN for the trial.
        if brought := sorted(new - {owner, *self.family}):
            notes.append(f"Rôles créés, sans connexion : {', '.join(brought)}.")
        kept = (found.owners | found.actors) - barred - ignored - {owner}
        # A clone's strangers are its source's accounts; a file does not say which were those.
        former = [role for role in given if not self.strangers or role in self.strangers]
        return replace(
            Roles(owner, frozenset(kept), frozenset(merged), frozenset(ignored), frozenset(new)),
            cluster={role: role if role in there else s.postgres_user for role in merged & ours},
            former=former[0] if len(former) == 1 and owner not in found.owners else "",
            same=self.same_roles,
            apart=self.same_roles or bool(self.family),
        )

    @property
    def former_role(self) -> str:
        """The application's role at the source, or "" if that is ambiguous."""
        found, s = self.survey, self.topology.settings
        if self.trusted or self.family:
            return found.owner if self.trusted else self.target.owner
        named = {found.owner, *found.owners, *{self.target.owner} & found.inventory.settings.keys()}
        roles = {role for role in named if role and not is_internal_role(s, role)}
        # In a dump made with --no-owner, a schema named after the database identifies the role.
        roles = roles or {found.name} - {""}
        return role_settings.application_role(
            found.inventory, roles, self.target.owner, found.owner
        )

    def settings_sql(self, roles: Roles, notes: list[str]) -> str:
        """Return SQL that gives the roles their settings in the loaded database."""
        if self.same_roles:
            return ""
        source = self.survey.inventory
        others = source.settings.keys() & {*roles.new, *self.family}
        homes = sorted(role for role in self.survey.owners if f"SCHEMA {role}" in source.objects)
        path = parse_list(source.settings_of(self.former_role).get("search_path", ""))
        if homes := [role for role in homes if role not in (self.former_role, *self.family, *path)]:
            notes.append(f"Pas dans le search_path de {roles.owner} : {', '.join(homes)}.")
        sql = role_settings.carry_over_sql(roles.owner, LOADER, self._carried)
        given = [self._carried, *(role_settings.portable(source.settings[role]) for role in others)]
        keys = {name for one in given for name, text in one.items() if may_hold_key(name, text)}
        notes += [
            f"Le réglage {name} peut être une clé : il est donné à un rôle, dans PostgreSQL, et "
            "n'est écrit dans aucun fichier."
            for name in sorted(keys)
        ]
        # Another role may be named like one of the owner's other accounts.
        theirs = {one.name for one in self.topology.settings.catalog.roles}
        accounts = {suffixed(roles.owner, end) for end in (SECOND_SUFFIX, READER_SUFFIX)}
        for role in accounts & {*roles.new, *self.family, *theirs}:
            sql += f"ALTER ROLE {identifier(role)} IN DATABASE {LOADER} RESET ALL;\n"
        return sql + "".join(
            role_settings.apply_sql(role, LOADER, source.settings[role]) for role in others
        )

    @property
    def _encoding(self) -> str:
        return self.target.encoding or self.survey.inventory.options.get("ENCODING", "")

    @cached_property
    def _carried(self) -> dict[str, str]:
        source, known = self.survey.inventory, dict(self.target.settings)
        found = role_settings.carried(source, self.former_role, self.target.owner, known)
        return role_settings.portable(found, self._encoding)

    def session_settings(self, read: Callable[[], Items]) -> dict[str, str]:
        """Return the settings that the application will have; ``read`` reads the dump."""
        ask = partial(run_sql, self.topology, self.leader)
        rows = json.loads(ask(role_settings.OF_ROLE.format(literal(self.target.owner))))
        own = role_settings.parse(dict(rows).get(None, ()))
        own |= self.topology.settings.catalog.secrets_of(self.target.owner)
        if self.survey.script:  # as with psql, what the script sets waits for its next \connect
            existing = self.target.name in self.topology.settings.databases
            return {**dict(self.target.settings if existing else ()), **own}
        found = {"lc_monetary": ask("SHOW lc_monetary;").strip(), **dict(self.target.settings)}
        # pg_dump writes NULL in an array whatever that setting is.
        found = role_settings.portable(found | own | self._carried | {"array_nulls": "on"})
        found.setdefault("lc_monetary", "C")
        if self.survey.money and not self.trusted:
            found["lc_monetary"] = self._monetary(found["lc_monetary"], read)
        return found

    def _monetary(self, here: str, read: Callable[[], Items]) -> str:
        """Return the locale of the dump's amounts, which may be that of its server or its role."""
        with closing(read()) as items:
            amount = dump_locales.first_amount(items)
        source = self.survey.inventory
        likely = (here, *(one.get("lc_monetary", "") for one in source.settings.values()))
        likely += (source.options.get("LOCALE", source.options.get("LC_COLLATE", "")),)
        return dump_locales.monetary_locale(amount, likely, self._encoding) if amount else here


def _derived_roles(one: Database) -> list[str]:
    """Return the roles that a cluster names after a database or its owner."""
    accounts = (suffixed(one.owner, end) for end in (SECOND_SUFFIX, READER_SUFFIX))
    return [*map(one.group_role, GROUP_PROFILES), *accounts]


class Replacement(CarryOver):
    """The same for a dump that replaces a database in service, which keeps what its site gave it.

    The result is the same at each run: every object goes to the owner, and no setting is stored.
    """

    def roles(self, notes: list[str]) -> Roles:
        """Return the mapping of the roles; only those that a policy names may be created."""
        settings = self.topology.settings
        survey, target = self.survey, self.target
        existing = declared.observe(self.topology, self.leader).roles
        former = self.former_role
        named = {*survey.owners, *survey.actors, *survey.grantees} - {target.owner}
        ours = {role for role in named if is_internal_role(settings, role) or existing.get(role)}
        merged = named & {
            *survey.owners,
            former,
            "postgres",
            settings.postgres_user,
            "pg_database_owner",
        }
        derived_there = _derived_roles(Database(survey.name, former))
        derived_here = _derived_roles(target)
        renamed = {}
        for old_name, new_name in zip(derived_there, derived_here, strict=True):
            if new_name in existing and old_name not in merged:
                renamed[old_name] = new_name
        for role in merged & ours:
            renamed[role] = role if role in existing else settings.postgres_user
        new = survey.subjects - {*existing, *renamed, *ours, former}
        readers = [
            role.name for role in settings.catalog.roles if self._profile(role) is Profile.READ
        ]
        decided_here = {*ours, *derived_there, *derived_here, *readers}
        absent = named - {*existing, *new, *merged, *decided_here}
        if absent:
            notes.append(f"Ces rôles du dump n'existent pas ici : {listed(absent)}.")
        if new:
            notes.append(f"Rôles créés, sans connexion, pour leurs politiques : {listed(new)}.")
        return Roles(
            target.owner,
            merged=frozenset(merged),
            ignored=frozenset((decided_here | absent) - merged - {target.owner}),
            new=frozenset(new),
            cluster=renamed,
            former=former,
        )

    def _profile(self, role: Role) -> Profile | None:
        return self.topology.settings.catalog.profiles(role).get(self.target.name)

    @property
    def former_role(self) -> str:
        """The application's role at the source; another cluster's superuser may have any name."""
        found, s = self.survey, self.topology.settings
        # In a cluster, the superuser owns the database and the application owns this schema.
        public = found.inventory.objects.get("SCHEMA public", "")
        creators = found.creators - {found.owner}
        if public in creators and not is_internal_role(s, public):
            return public
        return super().former_role

    def settings_sql(self, roles: Roles, notes: list[str]) -> str:
        """Return no SQL, and say so if the application may no longer find its schema."""
        former, path = self.former_role, dict(self.target.settings).get("search_path", "")
        at_home = f"SCHEMA {former}" in self.survey.inventory.objects
        if at_home and former not in (roles.owner, *parse_list(path)):
            notes.append(
                f"Le schéma {former} porte le nom du rôle d'origine : pour que {roles.owner} le "
                f"trouve, ajoutez-le au réglage search_path de la base, dans {FILE}."
            )
        return ""

    @cached_property
    def _carried(self) -> dict[str, str]:
        """The source's settings that rows may need during the load, without any key."""
        declared_here = dict(self.target.settings)
        return {
            name: text
            for name, text in super()._carried.items()
            if not (may_hold_key(name, text) or name in declared_here)
        }
