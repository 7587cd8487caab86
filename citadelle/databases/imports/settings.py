"""Work out which settings give the copy's sessions the results that they had at the source."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.databases import role_settings
from citadelle.databases.comparison import EVERYBODY, Inventory
from citadelle.databases.imports.obstacles import RunSql
from citadelle.model.catalog import FILE, READ_ONLY, Catalog, Pairs, catalog_file
from citadelle.model.catalog.secret_settings import protected, revealed
from citadelle.model.parsing.quoting import (
    LISTS,
    format_list,
    identifier,
    literal,
    parse_list,
    suffixed,
)
from citadelle.model.parsing.variables import READER_SUFFIX, SECOND_SUFFIX

# The settings of a server that change what a query reads, stores or returns (manual, 19.11, 19.13).
AFFECT_RESULTS = (
    # Dates and times.
    "timezone",
    "timezone_abbreviations",
    "datestyle",
    "intervalstyle",
    # Other formats.
    "lc_monetary",
    "lc_numeric",
    "lc_time",
    "extra_float_digits",
    "bytea_output",
    "xmlbinary",
    "xmloption",
    "client_encoding",
    # The meaning of a statement.
    "search_path",
    "standard_conforming_strings",
    "backslash_quote",
    "array_nulls",
    "transform_null_equals",
    "quote_all_identifiers",
    "plpgsql.variable_conflict",
    "default_transaction_isolation",
    "default_transaction_deferrable",
    "row_security",
    # Searches.
    "default_text_search_config",
    "gin_fuzzy_search_limit",
    "pg_trgm.similarity_threshold",
    "pg_trgm.word_similarity_threshold",
    "pg_trgm.strict_word_similarity_threshold",
)
# These are declared only after the last row, like lc_monetary if amounts are sent in another one.
READ_BY_WORKER = ("array_nulls", "xmloption")
OWN_MONETARY = """
SELECT name FROM pg_settings WHERE name = 'lc_monetary' AND source IN ('user', 'database user');
"""
# Only a superuser can list the custom settings of a server, so ancien_serveur.sql records their
# names. A value is NULL where this role or this database hides the server's.
SERVER = f"""
WITH wanted AS (
  SELECT unnest({literal("{" + ",".join(AFFECT_RESULTS) + "}")}::text[]
    || string_to_array(current_setting('citadelle.custom_settings', true), ' ')) AS name),
hidden AS (
  SELECT lower(split_part(unnest(setconfig), '=', 1)) AS name FROM pg_db_role_setting
  WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
    AND setrole IN (0, (SELECT oid FROM pg_roles WHERE rolname = CURRENT_USER))
    AND (setdatabase, setrole) <> (0, 0))
SELECT json_object_agg(wanted.name, CASE
  WHEN wanted.name IN (TABLE hidden) THEN NULL
  WHEN wanted.name = 'client_encoding' AND value = getdatabaseencoding() THEN ''
  ELSE value END)
FROM wanted LEFT JOIN pg_settings s ON lower(s.name) = wanted.name,
  coalesce(reset_val, current_setting(wanted.name, true)) AS value
WHERE value IS NOT NULL;
"""  # noqa: S608  # ours
UNLISTED = "SELECT 'reglages' WHERE current_setting('citadelle.custom_settings', true) IS NULL;"
PRIVILEGED = "SELECT lower(name) FROM pg_settings WHERE context <> 'user';"
IF_ROLE = "SELECT to_regrole({}) IS NOT NULL AS known \\gset\n\\if :known\n{}\\endif\n"
# The cluster's superuser has a search path of its own, and PG_SETTINGS gives none to the others.
DEFAULT_SEARCH_PATH = '"$user", public'


@dataclass(frozen=True)
class Carried:
    """The settings that the copy lacks, by where they go."""

    # These two are declared in databases.yml, for the database and for its owner.
    database: Mapping[str, str]
    role: Mapping[str, str]
    # The file cannot declare these, which are given to the owner's accounts in this database.
    accounts: Mapping[str, str]


def read_cluster(run: RunSql) -> dict[str, str]:
    """Return the cluster's own settings; ``run`` must use the database `postgres`."""
    values = json.loads(run(SERVER)) | {"search_path": DEFAULT_SEARCH_PATH}
    return {name: _normalized(name, value) for name, value in values.items() if value is not None}


def read_source(there: RunSql, source: Inventory) -> dict[str, str]:
    """Return the source server's settings.

    Raises:
        CitadelleError: if the import's role cannot see the value of one of them.
    """
    values = json.loads(there(SERVER))
    hidden = {name for name, value in values.items() if value is None}
    unknown = hidden - source.settings_of(EVERYBODY).keys()
    if unknown:
        # The remedy for amounts gives that role its own lc_monetary, in this database only.
        with ignoring(CitadelleError):
            elsewhere = json.loads(there(f"\\connect postgres\nSET search_path = '';{SERVER}"))
            values |= {name: elsewhere.get(name) for name in unknown}
    if still_unknown := sorted(name for name in unknown if values[name] is None):
        name = still_unknown[0]
        raise CitadelleError(
            f"Le rôle citadelle a son propre {name}, qui cache celui de l'ancien serveur ; lancez "
            f"là-bas ALTER DATABASE NOM SET {identifier(name)} FROM CURRENT;"
        )
    return {name: _normalized(name, value) for name, value in values.items() if value is not None}


def postponed(there: RunSql) -> set[str]:
    """Return the settings with which the apply worker would misread the source's rows."""
    return {*READ_BY_WORKER, *there(OWN_MONETARY).split()}


def _normalized(name: str, value: str) -> str:
    """Return a value in one spelling, so that the same behaviour is no difference."""
    if name in LISTS:
        return format_list(parse_list(value))
    if name == "timezone" and value == "Etc/UTC":
        return "UTC"
    if name.startswith("lc_") and value.startswith(("C.", "POSIX")):
        return "C"
    return value


def usable(
    settings: Mapping[str, str], privileged: Collection[str], encoding: str
) -> dict[str, str]:
    """Return the settings that change results, and the others that any role may set here."""
    needed = {name: value for name, value in settings.items() if name in AFFECT_RESULTS}
    portable = role_settings.portable(settings, encoding)
    # A source is made read-only to stop its writes, which the copy is about to take over.
    portable.pop(READ_ONLY, None)
    return needed | {name: value for name, value in portable.items() if name not in privileged}


def missing(
    source: Inventory,
    former: str,
    *,
    cluster: Mapping[str, str],
    privileged: Collection[str],
    catalog: Catalog,
    name: str,
) -> Carried:
    """Return what the database ``name`` lacks; a value that is declared is the operator's choice.

    ``source`` has the settings of its server among those of `EVERYBODY`, and ``former`` is the
    application's role there. ``cluster`` is the result of `read_cluster`.
    """
    database = catalog.database(name)
    owner = catalog.roles_by_name[database.owner]
    declared = dict(database.settings)
    encoding = source.options["ENCODING"]

    shared = {
        key: value
        for key, value in usable(source.settings_of(EVERYBODY), privileged, encoding).items()
        if key not in declared and value != cluster.get(key)
    }
    for_database = {key: value for key, value in shared.items() if catalog_file.is_setting(key)}
    settled = source.settings_of(EVERYBODY).keys() - (shared.keys() - for_database.keys())
    own = usable(role_settings.carried(source, former, owner.name, settled), privileged, encoding)
    of_role = {key: revealed(value) for key, value in catalog.settings(owner)}
    # The settings of a role apply in each of its databases.
    has_one_database = len(catalog.profiles(owner)) == 1
    for_role = {
        key: value
        for key, value in own.items()
        if has_one_database and key not in of_role and catalog_file.is_setting(key)
    }
    in_role = of_role | for_role
    return Carried(
        protected("base", name, for_database),
        protected("role", owner.name, for_role),
        {key: value for key, value in own.items() if value != in_role.get(key)},
    )


def accepted(found: Carried, accepts: Callable[[Pairs], bool]) -> Carried:
    """Leave out the settings that PostgreSQL refuses here, which the comparison then reports.

    Raises:
        CitadelleError: if one of them changes results.
    """

    def kept(settings: Mapping[str, str]) -> dict[str, str]:
        result = {}
        for name, value in settings.items():
            # `localtime` is the zone of whichever machine runs the server.
            if (name, value) != ("timezone", "localtime") and accepts(((name, value),)):
                result[name] = value
            elif name in AFFECT_RESULTS:
                raise CitadelleError(
                    f"Le réglage {name} de l'ancien serveur vaut « {value} », que Citadelle ne "
                    f"peut pas reprendre. Déclarez son équivalent dans les « settings » de la base "
                    f"({FILE}), lancez « invoke up », puis relancez cette commande."
                )
        return result

    return Carried(kept(found.database), kept(found.role), kept(found.accounts))


def accounts_sql(owner: str, database: str, settings: Mapping[str, str]) -> str:
    """Return SQL that gives settings, in one database, to the owner's accounts that exist."""
    sql = ""
    for account in (owner, suffixed(owner, SECOND_SUFFIX), suffixed(owner, READER_SUFFIX)):
        target = f"ROLE {identifier(account)} IN DATABASE {identifier(database)}"
        orders = "".join(role_settings.alter_sql(target, *pair) for pair in settings.items())
        sql += IF_ROLE.format(literal(identifier(account)), orders)
    return sql
