"""PostgreSQL's roles, rights and code, as the catalogue of the primary says them."""

from __future__ import annotations

from collections.abc import Callable, Collection

from citadelle.audit.control import Control, Finding
from citadelle.audit.reads import judged, leader, sql, sql_command
from citadelle.model.catalog import DBA
from citadelle.model.cluster import Cluster
from citadelle.model.settings import Settings
from citadelle.model.topology.credentials import BACKUP_ROLE

Check = Callable[[Cluster], Finding]
CIS = "CIS PostgreSQL 17 v1.1.0, "
LOOKUP = "citadelle.pgbouncer_lookup search_path=pg_catalog, pg_temp"
STATISTICS = "extension pg_stat_statements"
# Only where tables are named for the audit trail (config/postgresql/base.sql.j2).
KEEPER = "citadelle_keep_audited search_path=pg_catalog, pg_temp"

DATABASES = "SELECT datname FROM pg_database WHERE datallowconn ORDER BY 1;"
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
# The role of `dba` and those that are in it: PG-43 judges them.
DBAS = f"""(SELECT a.oid FROM pg_roles a, pg_roles b
    WHERE b.rolname = '{DBA}' AND NOT a.rolsuper AND pg_has_role(a.oid, b.oid, 'MEMBER'))"""  # noqa: S608  # a constant
# Of PostgreSQL's own roles (made with the cluster, see FOREIGN) and of Citadelle's: people's roles
# in a group of theirs are ordinary. A place among the reserved connections is no right to anything.
MEMBERS = f"""
SELECT m.rolname || ' dans ' || g.rolname
FROM pg_auth_members a JOIN pg_roles g ON g.oid = a.roleid JOIN pg_roles m ON m.oid = a.member
WHERE m.rolname NOT LIKE 'pg\\_%' AND g.rolname <> 'pg_use_reserved_connections'
AND m.rolname <> '{DBA}' AND (g.oid < 16384 OR g.rolname = 'citadelle_audit'
    OR has_database_privilege(g.oid, 'postgres', 'CONNECT') AND g.oid NOT IN {DBAS});
"""  # noqa: S608  # constants
# Databases that nobody enters (template0) keep PostgreSQL's own rights.
PUBLIC_DATABASES = """
SELECT d.datname || ' : ' || a.privilege_type
FROM pg_database d, aclexplode(coalesce(d.datacl, acldefault('d', d.datdba))) a
WHERE a.grantee = 0 AND d.datallowconn;
"""
PUBLIC_SCHEMAS = """
SELECT n.nspname || ' : CREATE' FROM pg_namespace n, aclexplode(n.nspacl) a
WHERE a.grantee = 0 AND a.privilege_type = 'CREATE';
"""
# C functions, foreign servers and subscriptions reach outside of the database. Those C functions
# that are PostgreSQL's own were made with the cluster (FirstNormalObjectId, access/transam.h); by
# their number, not by their schema: a superuser's may lie in pg_catalog too. Trusted extensions are
# harmless by PostgreSQL's own judgement: applications create them. A superuser creates the others
# for them (docs/connexion.md); what these open to the outside is a server or a language, seen
# here, but for dblink: it lets anybody connect to anywhere. `invoke db.import` has a subscription.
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
# Nobody calls a trigger's function, whatever his rights.
DEFINERS = """
SELECT p.oid::regproc || ' ' || coalesce(array_to_string(p.proconfig, ' '), 'sans search_path')
    || CASE WHEN has_function_privilege('public', p.oid, 'EXECUTE')
        AND p.prorettype <> 'event_trigger'::regtype THEN ' (PUBLIC)' ELSE '' END
FROM pg_proc p JOIN pg_roles r ON r.oid = p.proowner WHERE p.prosecdef AND r.rolsuper;
"""
# Of whole databases, by name, and of the cluster's own roles: only DBAs enter `postgres` too.
# Sorted: PostgreSQL keeps them in the order in which they were first set.
OVERRIDES = f"""
SELECT coalesce(r.rolname, 'tous') || coalesce(' (' || d.datname || ')', '') || ' : '
    || CASE WHEN r.oid IS NULL THEN (SELECT string_agg(name, ', ' ORDER BY name COLLATE "C")
        FROM unnest(s.setconfig) AS one, lower(split_part(one, '=', 1)) AS name)
    ELSE (SELECT string_agg(one, ', ' ORDER BY one COLLATE "C") FROM unnest(s.setconfig) AS one) END
FROM pg_db_role_setting s LEFT JOIN pg_roles r ON r.oid = s.setrole
    LEFT JOIN pg_database d ON d.oid = s.setdatabase
WHERE r.oid IS NULL OR has_database_privilege(r.oid, 'postgres', 'CONNECT') AND r.oid NOT IN {DBAS};
"""  # noqa: S608  # a constant
# What is in an application's way when it saves its database, extensions excepted.
SUPERUSER_S = """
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


def _nothing(_cluster: Cluster) -> tuple[()]:
    return ()


def _only(query: str, allowed: Callable[[Cluster], Collection[str]], good: str) -> Check:
    """Return a check that one query on the primary gives these rows and no other."""

    def check(cluster: Cluster) -> Finding:
        node = leader(cluster)
        wanted = set(allowed(cluster))
        found = {row for row in sql(cluster, node, query) if row}
        faults = [f"en trop : {row}" for row in sorted(found - wanted)]
        faults += [f"absent : {row}" for row in sorted(wanted - found)]
        return judged(faults, good, _command(cluster, node, query))

    return check


def _nowhere(
    query: str, good: str, ours: Callable[[Cluster], Collection[tuple[str, str]]] = _nothing
) -> Check:
    """Return a check that in no database one query gives rows, but ours: (database, row).

    The application's must be among those that were read, and ours must be there.
    """

    def check(cluster: Cluster) -> Finding:
        node, application = leader(cluster), cluster.settings.app_database
        databases = [name for name in sql(cluster, node, DATABASES) if name]
        found = {
            (name, row) for name in databases for row in sql(cluster, node, query, name) if row
        }
        wanted = set(ours(cluster))
        faults = [f"{database} : {row}" for database, row in sorted(found - wanted)]
        faults += [f"{name} : base non lue" for name in {application, "postgres"} - set(databases)]
        faults += [f"{database} : absent : {row}" for database, row in sorted(wanted - found)]
        command = _command(cluster, node, query, application)
        return judged(faults, f"{', '.join(databases)} : {good}", command)

    return check


def _command(cluster: Cluster, node: str, query: str, database: str = "postgres") -> str:
    return sql_command(cluster, node, " ".join(query.split()), database)


def _definers(cluster: Cluster) -> list[tuple[str, str]]:
    """Return Citadelle's own functions; one of them only where tables are audited."""
    kept = [(one.name, KEEPER) for one in cluster.settings.catalog.databases if one.audited]
    return [("postgres", LOOKUP), *kept]


def _links(cluster: Cluster) -> list[tuple[str, str]]:
    """Return the statistics, and the foreign servers of databases.yml."""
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
    """Return what config/postgresql/schema.sql.j2 sets: who can read everything hides nothing."""
    readers = (s.postgres_user, s.monitoring_user)
    plain = (s.monitoring_user, s.replicator_user, s.pgbouncer_auth_user)
    empty, traced = 'search_path=""', "pgaudit.log=all"
    patient = [f"{name}_timeout=0" for name in ("statement", "lock", "transaction", "idle_session")]
    own = {
        s.postgres_user: [empty, traced, *patient, "log_min_duration_statement=-1"],
        s.rewind_user: [empty, traced],
        **{user: [empty] for user in plain},
        BACKUP_ROLE: [empty, *patient],
    }
    return [
        *(f"{user} : {', '.join(sorted(settings))}" for user, settings in own.items()),
        *(f"{user} (postgres) : search_path=public" for user in readers),
        *(
            f"tous ({one.name}) : {', '.join(sorted(dict(one.settings)))}"
            for one in s.catalog.databases
            if one.settings
        ),
    ]


CONTROLS = (
    Control(
        "PG-30",
        "Un seul superutilisateur",
        (CIS + "4.3",),
        _only(
            SUPERUSERS,
            lambda c: [c.topology.settings.postgres_user],
            "celui de POSTGRES_USER",
        ),
    ),
    Control(
        "PG-31",
        "Aucun pouvoir de plus aux autres rôles",
        (CIS + "4.3", CIS + "7.1"),
        _only(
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
        _only(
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
        _only(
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
        _only(PUBLIC_DATABASES, _nothing, "ni CONNECT, ni TEMPORARY, sur aucune base ouverte"),
    ),
    Control(
        "PG-35",
        "PUBLIC ne crée rien dans les schémas",
        ("Manuel PostgreSQL 17, 5.10",),
        _nowhere(PUBLIC_SCHEMAS, "CREATE sur aucun schéma"),
    ),
    Control(
        "PG-36",
        "Aucun code ni lien vers l'extérieur",
        (),
        _nowhere(
            FOREIGN,
            "ni langage, fonction C, serveur étranger non déclaré, souscription ou dblink",
            _links,
        ),
    ),
    Control(
        "PG-37",
        "Aucune fonction de plus aux droits du superutilisateur",
        (CIS + "4.5",),
        _nowhere(
            DEFINERS, "celles de Citadelle seules, search_path fixé, fermées à PUBLIC", _definers
        ),
    ),
    Control(
        "PG-38",
        "Rôles du cluster : recherche dans le système seulement, trace entière",
        ("Manuel PostgreSQL 17, 5.10.6",),
        _only(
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
        _nowhere(SUPERUSER_S, "ni schéma, ni table, ni vue du superutilisateur"),
    ),
)
