"""Controls on PostgreSQL's roles, privileges and functions, read from the primary's catalog."""

from __future__ import annotations

from collections.abc import Callable, Collection

from citadelle.audit.control import Control, Finding
from citadelle.audit.reads import (
    conclude,
    conclude_databases,
    in_databases,
    leader,
    no_answer,
    sql,
    sql_command,
)
from citadelle.base.errors import CitadelleError
from citadelle.clients import postgres
from citadelle.databases import drift as catalog_drift
from citadelle.databases.drift import internal
from citadelle.model.catalog import DBA, DBA_PREDEFINED_ROLES
from citadelle.model.catalog.secret_settings import SecretSetting
from citadelle.model.cluster import Cluster
from citadelle.model.drift import Drift, Effect
from citadelle.model.settings import Settings
from citadelle.model.topology.credentials import BACKUP_ROLE
from citadelle.observe import drift

Check = Callable[[Cluster], Finding]
CIS = "CIS PostgreSQL 17 v1.1.0, "
LOOKUP = "citadelle.pgbouncer_lookup search_path=pg_catalog, pg_temp"
END_SESSIONS = "citadelle.end_lost_sessions search_path=pg_catalog, pg_temp"
STATISTICS = "extension pg_stat_statements"
# This function exists only in databases with audited tables (config/postgresql/base.sql.j2).
AUDIT_TRIGGER_FUNCTION = "citadelle_keep_audited search_path=pg_catalog, pg_temp"

SUPERUSERS = "SELECT rolname FROM pg_roles WHERE rolsuper;"
POWERS = """
SELECT rolname || ' : ' || concat_ws(', ', CASE WHEN rolcreaterole THEN 'CREATEROLE' END,
    CASE WHEN rolcreatedb THEN 'CREATEDB' END, CASE WHEN rolbypassrls THEN 'BYPASSRLS' END,
    CASE WHEN rolreplication THEN 'REPLICATION' END)
FROM pg_roles
WHERE NOT rolsuper AND (rolcreaterole OR rolcreatedb OR rolbypassrls OR rolreplication);
"""
VERIFIERS = """
SELECT rolname || CASE WHEN rolpassword IS NULL THEN ' : sans mot de passe'
    ELSE ' : autre chose que SCRAM' END
FROM pg_authid WHERE rolcanlogin AND coalesce(rolpassword, '') NOT LIKE 'SCRAM-SHA-256$%';
"""
# This selects the role `dba` and its members, which PG-43 checks.
DBAS = f"""(SELECT a.oid FROM pg_roles a, pg_roles b
    WHERE b.rolname = '{DBA}' AND NOT a.rolsuper AND pg_has_role(a.oid, b.oid, 'MEMBER'))"""  # noqa: S608  # a constant
# This lists the members of PostgreSQL's built-in roles (by OID, see FOREIGN) and of Citadelle's
# roles. Membership in a user-defined group is ordinary, and pg_use_reserved_connections gives
# access to nothing.
MEMBERS = f"""
SELECT m.rolname || ' dans ' || g.rolname
FROM pg_auth_members a JOIN pg_roles g ON g.oid = a.roleid JOIN pg_roles m ON m.oid = a.member
WHERE m.rolname NOT LIKE 'pg\\_%' AND g.rolname <> 'pg_use_reserved_connections'
AND m.rolname <> '{DBA}' AND (g.oid < 16384 OR g.rolname = 'citadelle_audit'
    OR has_database_privilege(g.oid, 'postgres', 'CONNECT') AND g.oid NOT IN {DBAS});
"""  # noqa: S608  # constants
# Databases that allow no connection (template0) keep PostgreSQL's default privileges.
PUBLIC_DATABASES = """
SELECT d.datname || ' : ' || a.privilege_type
FROM pg_database d, aclexplode(coalesce(d.datacl, acldefault('d', d.datdba))) a
WHERE a.grantee = 0 AND d.datallowconn AND d.datconnlimit <> -2;
"""
PUBLIC_SCHEMAS = """
SELECT n.nspname || ' : CREATE' FROM pg_namespace n, aclexplode(n.nspacl) a
WHERE a.grantee = 0 AND a.privilege_type = 'CREATE';
"""
# C functions, foreign servers and subscriptions reach outside the database. Built-in C functions
# are recognised by their OID (FirstNormalObjectId, access/transam.h), not by their schema, since a
# superuser can create one in pg_catalog. PostgreSQL deems trusted extensions harmless, and
# applications create them. A superuser creates the others on request (docs/connexion.md); those
# reach outside through a server or a language, which this query lists. The exception is dblink,
# which lets anybody connect anywhere. `invoke db.import` has a subscription of its own.
FOREIGN = """
SELECT 'langage ' || lanname FROM pg_language
    WHERE lanname NOT IN ('internal', 'c', 'sql', 'plpgsql')
UNION ALL SELECT 'fonction C ' || p.oid::regprocedure
    FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang
    WHERE l.lanname = 'c' AND p.oid >= 16384 AND NOT EXISTS (SELECT FROM pg_depend d
        WHERE d.classid = 'pg_proc'::regclass AND d.objid = p.oid AND d.deptype = 'e')
UNION ALL SELECT 'extension ' || e.extname FROM pg_extension e
    WHERE (current_database() = 'postgres' OR e.extname = 'dblink')
    AND NOT EXISTS (SELECT FROM pg_available_extension_versions v
        WHERE v.name = e.extname AND v.trusted)
UNION ALL SELECT 'serveur étranger ' || srvname || coalesce(' ' || (SELECT option_value
        FROM pg_options_to_table(srvoptions) WHERE option_name = 'host'), '') FROM pg_foreign_server
UNION ALL SELECT 'souscription ' || s.subname
    FROM pg_subscription s JOIN pg_roles r ON r.oid = s.subowner
    WHERE s.subname <> 'citadelle_import' OR NOT r.rolsuper
UNION ALL SELECT 'déclencheur d''événement ' || e.evtname || ', fonction de ' || r.rolname
    FROM pg_event_trigger e JOIN pg_proc p ON p.oid = evtfoid JOIN pg_roles r ON r.oid = proowner
    WHERE NOT r.rolsuper OR (e.evtname NOT IN ('citadelle_audit', 'citadelle_patroni')
        AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_event_trigger'::regclass
            AND d.objid = e.oid AND d.deptype = 'e'));
"""
# An event trigger's function cannot be called directly, so its EXECUTE privilege does not matter.
DEFINERS = """
SELECT p.oid::regproc || ' ' || coalesce(array_to_string(p.proconfig, ' '), 'sans search_path')
    || CASE WHEN has_function_privilege('public', p.oid, 'EXECUTE')
        AND p.prorettype <> 'event_trigger'::regtype THEN ' (PUBLIC)' ELSE '' END
FROM pg_proc p JOIN pg_roles r ON r.oid = p.proowner WHERE p.prosecdef AND r.rolsuper;
"""
# This lists the settings of whole databases (names only) and of the cluster's own roles, which are
# those that can connect to `postgres`, DBAs aside. They are sorted, because PostgreSQL keeps them
# in the order in which they were first set.
OVERRIDES = f"""
SELECT coalesce(r.rolname, 'tous') || coalesce(' (' || d.datname || ')', '') || ' : '
    || CASE WHEN r.oid IS NULL THEN (SELECT string_agg(name, ', ' ORDER BY name COLLATE "C")
        FROM unnest(s.setconfig) AS one, lower(split_part(one, '=', 1)) AS name)
    ELSE (SELECT string_agg(one, ', ' ORDER BY one COLLATE "C") FROM unnest(s.setconfig) AS one) END
FROM pg_db_role_setting s LEFT JOIN pg_roles r ON r.oid = s.setrole
    LEFT JOIN pg_database d ON d.oid = s.setdatabase
WHERE r.oid IS NULL OR has_database_privilege(r.oid, 'postgres', 'CONNECT') AND r.oid NOT IN {DBAS};
"""  # noqa: S608  # a constant
# These superuser-owned objects, extensions aside, would break an application's own dump.
SUPERUSER_OBJECTS = """
SELECT 'schéma ' || n.nspname FROM pg_namespace n JOIN pg_roles r ON r.oid = n.nspowner
    WHERE r.rolsuper AND n.oid >= 16384 AND current_database() <> 'postgres'
    AND n.nspname !~ '^pg_'  -- of a session's temporary tables
    AND NOT EXISTS (SELECT FROM pg_extension e WHERE e.extnamespace = n.oid)
    AND NOT EXISTS (SELECT FROM pg_depend d
        WHERE d.classid = 'pg_namespace'::regclass AND d.objid = n.oid AND d.deptype = 'e')
UNION ALL SELECT 'table ou vue ' || c.oid::regclass
    FROM pg_class c JOIN pg_roles r ON r.oid = c.relowner
    WHERE r.rolsuper AND c.oid >= 16384 AND current_database() <> 'postgres'
    AND c.relkind IN ('r', 'p', 'v', 'm', 'S', 'f') AND NOT EXISTS (SELECT FROM pg_depend d
        WHERE d.classid = 'pg_class'::regclass AND d.objid = c.oid AND d.deptype = 'e');
"""
# This lists the roles that `dba` is a member of, and each member of `dba` with its pgAudit
# settings.
ADMINISTRATORS = f"""
SELECT r.rolname || ' : ' || CASE WHEN r.oid = d.oid THEN coalesce((SELECT string_agg(
        pg_get_userbyid(roleid), ', ' ORDER BY pg_get_userbyid(roleid))
        FROM pg_auth_members WHERE member = d.oid), '') || CASE WHEN r.rolcanlogin
        THEN ', LOGIN' ELSE '' END
    WHEN NOT r.rolcanlogin THEN 'sans connexion'
    ELSE coalesce((SELECT string_agg(one, ', ') FROM pg_db_role_setting, unnest(setconfig) AS one
        WHERE setrole = r.oid AND one LIKE 'pgaudit.%'), 'sans trace') END
FROM pg_roles r, pg_roles d
WHERE d.rolname = '{DBA}' AND NOT r.rolsuper AND pg_has_role(r.oid, d.oid, 'MEMBER');
"""  # noqa: S608  # a constant


# This lists the privileges on PostgreSQL's own functions, tables and columns that initdb gave
# neither to that role nor to PUBLIC (0). PG-44 reads those of `postgres`. pgAudit's role is given
# some, which only make their use audited.
SYSTEM_GRANTS = """
SELECT name || ' : ' || privilege_type || ' à '
    || coalesce(pg_get_userbyid(nullif(grantee, 0)), 'PUBLIC')
FROM (SELECT oid::regprocedure::text, tableoid, oid, 0, proacl, acldefault('f', proowner)
        FROM pg_proc WHERE pronamespace = 'pg_catalog'::regnamespace AND oid < 16384
        AND proacl IS NOT NULL
    UNION ALL SELECT oid::regclass::text, tableoid, oid, 0, relacl, NULL FROM pg_class
        WHERE relnamespace = 'pg_catalog'::regnamespace
    UNION ALL SELECT format('%s (%I)', c.oid::regclass, attname), c.tableoid, c.oid, attnum, attacl,
        NULL FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
        WHERE relnamespace = 'pg_catalog'::regnamespace AND attacl IS NOT NULL
    ) AS o (name, class, oid, number, acl, usual), aclexplode(acl) a
WHERE current_database() <> 'postgres' AND grantee NOT IN (10, 'citadelle_audit'::regrole::oid)
AND NOT EXISTS (SELECT FROM (SELECT) AS one LEFT JOIN pg_init_privs
    ON (classoid, objoid) = (class, o.oid) AND objsubid IN (0, number),
    aclexplode(coalesce(initprivs, usual)) i
    WHERE i.grantee IN (0, a.grantee) AND i.privilege_type = a.privilege_type);
"""


def _nothing(_cluster: Cluster) -> tuple[()]:
    return ()


def _exact_rows(query: str, allowed: Callable[[Cluster], Collection[str]], good: str) -> Check:
    """Return a check that a query on the primary returns exactly the allowed rows."""

    def check(cluster: Cluster) -> Finding:
        node = leader(cluster)
        wanted = set(allowed(cluster))
        found = {row for row in sql(cluster, node, query) if row}
        faults = [f"en trop : {row}" for row in sorted(found - wanted)]
        faults += [f"absent : {row}" for row in sorted(wanted - found)]
        return conclude(faults, good, _command(cluster, node, query))

    return check


def _in_every_database(
    query: str, good: str, ours: Callable[[Cluster], Collection[tuple[str, str]]] = _nothing
) -> Check:
    """Return a check that a query, run in every database, returns exactly the rows of ``ours``.

    ``ours`` gives (database, row) pairs. The application's database and `postgres` must be read.
    """

    def check(cluster: Cluster) -> Finding:
        node, application = leader(cluster), cluster.settings.app_database
        answers = in_databases(cluster, node, query)
        databases, unread = answers.outputs, {one.name for one in answers.unread}
        found = {
            (name, row) for name, rows in databases.items() for row in rows.splitlines() if row
        }
        wanted = {(name, row) for name, row in ours(cluster) if name not in unread}
        faults = [f"{database} : {row}" for database, row in sorted(found - wanted)]
        faults += [f"{name} : base non lue" for name in {application, "postgres"} - set(databases)]
        faults += [f"{database} : absent : {row}" for database, row in sorted(wanted - found)]
        command = _command(cluster, node, query, application)
        return conclude_databases(
            faults, answers.unread, f"{', '.join(databases)} : {good}", command
        )

    return check


def _command(cluster: Cluster, node: str, query: str, database: str = "postgres") -> str:
    return sql_command(cluster, node, " ".join(query.split()), database)


def _definers(cluster: Cluster) -> list[tuple[str, str]]:
    """Return Citadelle's own SECURITY DEFINER functions, each with its database."""
    kept = [
        (one.name, AUDIT_TRIGGER_FUNCTION)
        for one in cluster.settings.catalog.databases
        if one.audited
    ]
    return [("postgres", LOOKUP), ("postgres", END_SESSIONS), *kept]


def _allowed_links(cluster: Cluster) -> list[tuple[str, str]]:
    """Return the allowed rows of FOREIGN: pg_stat_statements and the declared foreign servers."""
    servers = [
        (one.name, f"serveur étranger {server.name} {server.address}")
        for one in cluster.settings.catalog.databases
        for server in one.servers
    ]
    return [("postgres", STATISTICS), *servers]


def _replicating(cluster: Cluster) -> list[str]:
    roles = (cluster.settings.replicator_user, *(s.role for s in cluster.settings.catalog.slots))
    return [f"{role} : REPLICATION" for role in roles]


def _overrides(s: Settings) -> list[str]:
    """Return the expected settings of roles (config/postgresql/schema.sql.j2) and databases.

    A role that can read everything has all its statements audited.
    """
    own = (
        (f"{role} ({database})" if database else role, sorted(map("=".join, values.items())))
        for (role, database), values in internal.settings(s).items()
    )
    rows = [f"{who} : {', '.join(values)}" for who, values in own]
    for database in s.catalog.databases:
        # A secret setting must not be in the catalog.
        names = [name for name, value in database.settings if not isinstance(value, SecretSetting)]
        if names:
            rows.append(f"tous ({database.name}) : {', '.join(sorted(names))}")
    return rows


def _administrators(cluster: Cluster) -> Finding:
    catalog, node = cluster.settings.catalog, leader(cluster)
    # A DBA that has no password yet cannot log in.
    allowed = {f"{r.name} : sans connexion" for r in catalog.roles if catalog.is_dba(r)}
    allowed |= {f"{name} : pgaudit.log=all" for name in catalog.dba_accounts}
    allowed |= {f"{DBA} : ", f"{DBA} : {', '.join(sorted(DBA_PREDEFINED_ROLES))}"}
    found = {row for row in sql(cluster, node, ADMINISTRATORS) if row}
    good = "aucun DBA"
    if catalog.dba_accounts:
        good = (
            f"choix de databases.yml : {', '.join(catalog.dba_accounts)}, dans "
            f"{', '.join(DBA_PREDEFINED_ROLES)} seulement ; tous leurs ordres sont tracés"
        )
    faults = [f"en trop : {row}" for row in sorted(found - allowed)]
    members = {row.rpartition(" : ")[0] for row in found}
    faults += [f"absent : {name}" for name in catalog.dba_accounts if name not in members]
    return conclude(faults, good, sql_command(cluster, node, " ".join(ADMINISTRATORS.split())))


def _catalog_drift(cluster: Cluster) -> list[Drift]:
    """Return the drift in the primary's catalog.

    Raises:
        CitadelleError: until `up` has applied this version, as the comparison is then incomplete.
    """
    node = leader(cluster)
    reading = catalog_drift.parse(postgres.run_sql(cluster.topology, node, catalog_drift.QUERY))
    digest, _, state = reading
    if digest != internal.schema_digest(cluster.settings) or not state.applied:
        raise CitadelleError(
            "Les rôles et les objets du cluster ne sont pas à jour, et n'ont pas été comparés. "
            "Lancez « invoke up », puis relancez l'audit."
        )
    return catalog_drift.of(cluster.topology, node, reading)


def _no_wider_access(cluster: Cluster) -> Finding:
    runtime = drift.runtime(cluster.topology)
    for node in cluster.pgbouncer:
        if node in runtime.silent:
            raise no_answer(node, runtime.silent[node])
    for pooler in runtime.poolers:
        if pooler.held:
            raise CitadelleError(
                f"Une commande tient {pooler.name} en pause, et ses réglages n'ont pas été "
                "comparés. Relancez l'audit quand elle aura fini."
            )
    found = [*_catalog_drift(cluster), *runtime.drift]
    faults = [str(one) for one in found if one.effect is Effect.WIDENS]
    good = "rôles, bases et PgBouncer ne donnent rien de plus que ce qui est déclaré"
    return conclude(faults, good, "invoke plan")


CONTROLS = (
    Control(
        "PG-30",
        "Un seul superutilisateur",
        (CIS + "4.3",),
        _exact_rows(
            SUPERUSERS,
            lambda c: [c.topology.settings.postgres_user],
            "celui de POSTGRES_USER",
        ),
    ),
    Control(
        "PG-31",
        "Aucun pouvoir de plus aux autres rôles",
        (CIS + "4.3", CIS + "7.1"),
        _exact_rows(
            POWERS,
            _replicating,
            "REPLICATION pour le rôle de réplication et qui lit un slot déclaré ; ni CREATEROLE, "
            "ni CREATEDB, ni BYPASSRLS",
        ),
    ),
    Control(
        "PG-32",
        "Tout compte a un mot de passe, en SCRAM",
        (CIS + "4.10",),
        _exact_rows(
            VERIFIERS,
            lambda c: [
                f"{role} : sans mot de passe"
                for role in (BACKUP_ROLE, *c.settings.catalog.ldap_accounts)
            ],
            f"toutes les empreintes sont SCRAM-SHA-256 ; {BACKUP_ROLE} n'entre que par la socket, "
            "et un rôle de l'annuaire (PG-07) n'en a pas",
        ),
    ),
    Control(
        "PG-33",
        "Aucun rôle n'hérite de ceux du système ou du cluster, sauf la supervision",
        ("Manuel PostgreSQL 17, 21.5",),
        _exact_rows(
            MEMBERS,
            lambda c: [
                f"{c.topology.settings.monitoring_user} dans pg_monitor",
                f"{BACKUP_ROLE} dans pg_read_all_settings",
                f"{BACKUP_ROLE} dans pg_checkpoint",
            ],
            "la supervision dans pg_monitor, les sauvegardes lisent les réglages, les DBA sont "
            "dans PG-43 ; personne ne lit un fichier ni ne lance un programme du serveur",
        ),
    ),
    Control(
        "PG-34",
        "PUBLIC n'a aucun droit sur les bases",
        (),
        _exact_rows(
            PUBLIC_DATABASES, _nothing, "ni CONNECT, ni TEMPORARY, sur aucune base ouverte"
        ),
    ),
    Control(
        "PG-35",
        "PUBLIC ne crée rien dans les schémas",
        ("Manuel PostgreSQL 17, 5.10",),
        _in_every_database(PUBLIC_SCHEMAS, "CREATE sur aucun schéma"),
    ),
    Control(
        "PG-36",
        "Aucun code ni lien vers l'extérieur",
        (),
        _in_every_database(
            FOREIGN,
            "ni langage, fonction C, serveur étranger non déclaré, souscription ou dblink",
            _allowed_links,
        ),
    ),
    Control(
        "PG-37",
        "Aucune fonction de plus aux droits du superutilisateur",
        (CIS + "4.5",),
        _in_every_database(
            DEFINERS, "celles de Citadelle seules, search_path fixé, fermées à PUBLIC", _definers
        ),
    ),
    Control(
        "PG-38",
        "Rôles du cluster : recherche dans le système seulement, trace entière",
        ("Manuel PostgreSQL 17, 5.10.6",),
        _exact_rows(
            OVERRIDES,
            lambda c: _overrides(c.settings),
            "search_path vide hors de la base postgres, pgaudit.log = all pour qui peut tout lire, "
            "ni délai ni requête lente au journal pour l'exploitation, "
            "aucun autre réglage de rôle, ni de base hors databases.yml",
        ),
    ),
    Control(
        "PG-39",
        "Une application sauvegarde et restaure sa base entière",
        (),
        _in_every_database(SUPERUSER_OBJECTS, "ni schéma, ni table, ni vue du superutilisateur"),
    ),
)
DBA_CONTROL = Control(
    "PG-43",
    "Les DBA sont ceux qui sont déclarés, tracés, sans pouvoir de plus",
    ("Manuel PostgreSQL 17, 21.5",),
    _administrators,
)
DRIFT_CONTROLS = (
    Control("PG-44", "Aucun accès élargi à la main", (), _no_wider_access),
    Control(
        "PG-45",
        "Aucun droit de plus sur les objets du système",
        (),
        _in_every_database(SYSTEM_GRANTS, "pg_catalog a ses droits d'origine"),
    ),
)
