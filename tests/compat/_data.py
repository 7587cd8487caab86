"""Helpers to write application data before an upgrade and to find them again afterwards."""

import re

from dotenv import dotenv_values

from citadelle.clients import connect
from citadelle.model.cluster import Cluster
from citadelle.model.env.env_secrets import SECRETS
from citadelle.model.parsing.variables import Secret

WRITE = "CREATE TABLE patients AS SELECT n, 'é' || n AS nom FROM generate_series(1, 50000) AS n"
READ = "SELECT count(*), md5(string_agg(nom, ',' ORDER BY n)) FROM patients"


def sql(home, query, service="pooled", **account):
    """Run a statement as the application; return its first row, if any."""
    cluster = Cluster.load(home).with_settings(**account)
    with connect.connection(cluster, service) as connection:
        cursor = connection.execute(query)
        return cursor.fetchone() if cursor.description else None


def account(checkout, role, database="DPI-Prod"):
    """Return the login settings of a role, with a password that this checkout sets."""
    password = re.search(r"seule fois : (\w+)", checkout.invoke("db.password", role))[1]
    return {"app_database": database, "app_user": role, "app_password": Secret(password)}


def secrets(home):
    """Return the secrets that ``.env`` has."""
    return {name: value for name, value in dotenv_values(home.env_file).items() if name in SECRETS}


def restore_table(checkout, to):
    """Drop the table, bring it back from the repository, and return what it holds."""
    sql(checkout.home, "DROP TABLE patients")
    checkout.invoke("restore", "--aside", "--table", "public.patients", "--to", to)
    return sql(checkout.home, READ)


def now(home):
    """Return a whole second after all that was written, as an operator types it."""
    moment = "to_char(clock_timestamp() AT TIME ZONE 'Europe/Paris', 'YYYY-MM-DD HH24:MI:SS')"
    return sql(home, f"SELECT {moment} FROM pg_sleep(1)")[0]  # noqa: S608  # a constant
