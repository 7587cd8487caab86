"""Cross-check databases and roles with each other and with ``.env``; errors are in French."""

from __future__ import annotations

from collections.abc import Iterator

from citadelle.model.catalog import GROUP_PROFILES, Database, Profile, Role, is_on, refusal
from citadelle.model.network import ldap_auth
from citadelle.model.parsing import quoting
from citadelle.model.parsing.variables import WORKLOAD_DATABASES
from citadelle.model.settings import KINDS, Settings
from citadelle.model.topology import PG_RESERVED, Topology

SYSTEM_DATABASES = ("postgres", "template0", "template1", "pgbouncer")
# PostgreSQL refuses the first two as role names, even quoted; the third is the console's user.
SYSTEM_ROLES = ("public", "none", "pgbouncer")
# This gives the suffix of the Debian package of well-known extensions that the image lacks.
PACKAGES = {"pg_cron": "cron", "pg_partman": "partman", "timescaledb": "timescaledb"}
PACKAGES |= dict.fromkeys(("postgis", "postgis_raster", "postgis_topology"), "postgis-3")
# This many connections must remain for direct clients when every pool has its guaranteed size.
DIRECT = 20
# The largest number of databases that is supported (docs/bases.md). It is no error here, since a
# cluster that already has more must go on: only the creation of another one is refused.
MAX_DATABASES = 500
# The time to check a chain of groups grows with the square of its length.
GROUP_DEPTH = 40


def errors(topology: Topology) -> Iterator[str]:
    """Yield every error, with its line in ``databases.yml`` where it has one."""
    s = topology.settings
    for role in s.catalog.roles:
        if _is_nested_too_deep(s, role):
            text = f"{role.name} : plus de {GROUP_DEPTH} niveaux de groupes imbriqués : ôtez-en"
            yield refusal(role.line, text)
            return
    shown: dict[str, str] = {}
    slot_names: set[str] = set()
    accented = {base for r in s.catalog.roles if not r.name.isascii() for base, _ in r.databases}
    for database in s.catalog.databases:
        for problem in (*_name_clashes(database, shown), *_database(s, database, accented)):
            yield refusal(database.line, problem)
        yield from (*_slots(s, database, slot_names), *_extensions_and_servers(s, database))
    yield from _second_cron(s)
    reserved = {*SYSTEM_ROLES, *cluster_users(s)}
    for role in s.catalog.roles:
        for problem in (*_role(s, role, reserved), *_memberships(s, role)):
            yield refusal(role.line, problem)
    yield from _derived_name_clashes(s)
    yield from ldap_auth.errors(s)
    yield from _connections(topology)
    yield from _archives(topology)


def too_many(s: Settings) -> Iterator[str]:
    """Yield, in French, that more databases are declared than are supported."""
    if (count := len(s.catalog.databases)) > MAX_DATABASES:
        yield (
            f"{count} bases sont déclarées, pour {MAX_DATABASES} prises en charge au plus : aucune "
            "autre n'est créée. Déclarez celles qui sont en trop dans un autre cluster."
        )


def _is_nested_too_deep(s: Settings, role: Role) -> bool:
    level = set(role.groups)
    seen = set(level)
    for _ in range(GROUP_DEPTH):
        level = {group for name in level for group in s.catalog.roles_by_name[name].groups} - seen
        if not level:
            return False
        seen |= level
    return True


def _is_reserved(name: str) -> bool:
    return name.startswith("citadelle_") and name not in WORKLOAD_DATABASES


def _name_clashes(database: Database, shown: dict[str, str]) -> Iterator[str]:
    name = database.name
    if database.line and (name in SYSTEM_DATABASES or _is_reserved(name)):
        yield f"« {name} » est réservé à PostgreSQL, à PgBouncer ou au cluster"
    for entry in (quoting.entry(name, suffix) for suffix in quoting.ENTRIES):
        if (other := shown.setdefault(entry, name)) != name:
            yield f"« {entry} » désigne déjà, chez PgBouncer, la base « {other} »"


def _database(s: Settings, database: Database, accented: set[str]) -> Iterator[str]:
    """Check one database; ``accented`` names those that have a role with an accent."""
    if database.name == s.app_database and database.owner != s.app_user:
        yield f"« {database.name} » est à APP_USER, {s.app_user} (.env)"
    if database.encoding == "SQL_ASCII" and database.locale not in ("", "C"):
        yield "SQL_ASCII ne se trie qu'avec « locale: C »"
    elif database.encoding not in ("", "UTF8") and database.locale == "C.UTF-8":
        yield f"C.UTF-8 ne va pas avec l'encodage {database.encoding} : « locale: C »"
    if database.locale and database.lc_collate:
        yield "« locale » (ICU) ou « lc_collate » (libc), pas les deux"
    has_accent = not database.name.isascii() or database.name in accented
    if database.encoding not in ("", "UTF8") and has_accent:
        # All databases share these names, which have no encoding (PostgreSQL manual, 23.3.3).
        yield f"en {database.encoding}, ni la base ni ses rôles n'ont d'accent dans leur nom"


def _second_cron(s: Settings) -> Iterator[str]:
    cron = s.catalog.having("pg_cron")
    for database in cron[1:]:
        text = f"pg_cron ne sert qu'une base du cluster, et « {cron[0].name} » l'a déjà"
        yield refusal(database.line, text)


def _extensions_and_servers(s: Settings, database: Database) -> Iterator[str]:
    for extension in database.extensions:
        package = PACKAGES.get(extension.name)
        if package and not any(one.startswith(package) for one in s.pg_extensions):
            line = f"PG_EXTENSIONS={','.join((*s.pg_extensions, package))}"
            yield refusal(extension.line, f"{extension.name} demande, dans .env : {line}")
    for server in database.servers:
        same = s.catalog.foreign[server.relay_port] == (server.address, server.port)
        if not same or (s.import_address and server.relay_port == s.import_port):
            yield refusal(server.line, f"{server.name} : le relais ne le distingue pas d'un autre")


def _slots(s: Settings, database: Database, taken: set[str]) -> Iterator[str]:
    for slot in database.slots:
        if slot.name in taken:
            yield refusal(slot.line, f"une autre base a déjà un slot {slot.name}")
        taken.add(slot.name)
        if dict(s.pg_settings).get("wal_level", "logical") != "logical":
            yield refusal(slot.line, "un slot demande wal_level=logical : ôtez-le de PG_SETTINGS")
        if not is_on(dict(s.pg_settings).get("hot_standby_feedback", "on")):
            yield refusal(slot.line, "un slot demande hot_standby_feedback=on (PG_SETTINGS)")
        if slot.role in s.catalog.owners:
            yield refusal(
                slot.line, f"« {slot.role} » y perdrait PgBouncer : prenez un compte à part"
            )
        if s.catalog.roles_by_name[slot.role].group:
            yield refusal(slot.line, f"« {slot.role} » est un groupe : nommez un compte")


def _archives(topology: Topology) -> Iterator[str]:
    catalog = topology.settings.catalog
    if first := next((one for one in catalog.databases if any(one.archives or ())), None):
        needs = f"les archives de « {first.name} » demandent"
        if not catalog.archive_recipients:
            text = "une clé publique sous « archive_recipients: » (docs/sauvegardes.md)"
            yield refusal(first.line, f"{needs} {text}")
        if not topology.backup:
            yield refusal(first.line, f"{needs} un dépôt de sauvegardes (backup1, machines.yml)")


def cluster_users(s: Settings) -> set[str]:
    """Return the user names of ``.env`` that no application's role may take."""
    users = {getattr(s, name.lower()) for name, kind in KINDS.items() if kind == "user"}
    return users - {s.app_user}


def _role(s: Settings, role: Role, reserved: set[str]) -> Iterator[str]:
    name = role.name
    if role.line and (name in reserved or _is_reserved(name)):
        yield f"le rôle « {name} » est réservé à PostgreSQL ou au cluster : prenez un autre nom"
    elif name.startswith("pg_"):
        yield f"« {name} » : PostgreSQL garde les rôles en pg_ ; donnez plutôt un profil"
    if role.group and (role.expires or role.connection_limit >= 0):
        yield f"{name} : expires et connection_limit se donnent à un compte, pas à un groupe"
    if role.group and not role.login:
        yield f"{name} : « login: non » ne verrouille pas un groupe ; donnez-le à ses membres"
    if name == s.app_user and (role.group or role.expires or s.catalog.networks(role)):
        yield f"{name} (APP_USER) sert aux contrôles du cluster : ni groupe, ni réseaux, ni fin"


def _memberships(s: Settings, role: Role) -> Iterator[str]:
    name, known = role.name, s.catalog.roles_by_name
    for database, _ in role.databases:
        if database not in s.databases:
            yield f"{name} : la base « {database} » n'est pas déclarée"
    for group in role.groups:
        if group not in s.declared.roles_by_name:
            yield f"{name} : le groupe « {group} » n'est pas déclaré (« +{group}: »)"
        elif not known[group].group:
            yield f"{name} : « {group} » est un compte, pas un groupe (« +{group}: »)"
    groups = {group.name for group in s.catalog.groups_of(role)}
    if (groups | {name}) & s.catalog.roles_with_owner_profile:
        yield from _profiles_below_ownership(s, role)
    if name in groups:
        yield f"« {name} » est son propre membre"


def _profiles_below_ownership(s: Settings, role: Role) -> Iterator[str]:
    """Refuse a lower profile on a database whose owner's privileges the role has anyway."""
    profiles = {b: p for b, p in s.catalog.profiles(role).items() if b in s.databases}
    owners = {s.databases[base] for base, profile in profiles.items() if profile is Profile.OWNER}
    for base in (b for b, p in profiles.items() if p != Profile.OWNER and s.databases[b] in owners):
        yield f"{role.name} a déjà les droits de {s.databases[base]}, qui a aussi « {base} »"


def _derived_name_clashes(s: Settings) -> Iterator[str]:
    """Yield an error for each role named like a database's group role."""
    catalog = s.catalog
    taken = {one.group_role(p) for one in catalog.databases for p in GROUP_PROFILES}
    for role in catalog.roles:
        if role.name in taken:
            yield refusal(role.line, f"« {role.name} » est le nom d'un autre compte d'une base")


def _connections(topology: Topology) -> Iterator[str]:
    s = topology.settings
    floor = s.pool_floor
    promised = sum(one.pool_size or floor for one in s.catalog.databases)
    needed = len(topology.pgbouncer) * (promised + s.lookup_connections) + PG_RESERVED + DIRECT
    if promised > s.pgbouncer_pool_size and needed > s.pg_max_connections:
        yield refusal(
            s.catalog.databases[-1].line,
            f"{len(s.databases)} bases ont droit à {promised} connexions par PgBouncer : portez "
            f"PG_MAX_CONNECTIONS à {needed} dans .env",
        )
