"""Run statements through a driver, connected as `invoke db.show --driver` says.

The arguments are the driver's name and its example. Standard input holds the password, then one
statement a line. Each is answered by "ok" or "error"; the next one connects again if need be.
Statements.java, statements.js, statements.php and statements.go do the same.
"""

from __future__ import annotations

import asyncio
import os
import sys

import psycopg
from asyncpg import create_pool
from django import db, setup
from django.conf import settings

DRIVER, TEXT = sys.argv[1:]
os.environ["APP_PASSWORD"] = sys.stdin.readline().rstrip("\n")


def definitions():
    """Return what the example defines."""
    names = {}
    exec(TEXT, names)  # noqa: S102  # the product's own example
    return names


def libpq():
    connection = None

    def execute(statement):
        nonlocal connection
        if connection is None or connection.closed:
            url, password = TEXT.split()[-1], os.environ["APP_PASSWORD"]
            connection = psycopg.connect(url, password=password, autocommit=True)
        connection.execute(statement, prepare=False)

    return execute


def sqlalchemy():
    engine = definitions()["engine"]

    def execute(statement):
        with engine.begin() as connection:
            connection.exec_driver_sql(statement)

    return execute


def django():
    settings.configure(DATABASES=definitions()["DATABASES"])
    setup()

    def execute(statement):
        db.close_old_connections()  # Django does this at each request
        with db.connection.cursor() as cursor:
            cursor.execute(statement)

    return execute


def asyncpg():
    loop = asyncio.new_event_loop()
    asyncio.set_event_loop(loop)
    pool = create_pool(connect=definitions()["connect"], min_size=0, max_size=1)
    loop.run_until_complete(pool)
    return lambda statement: loop.run_until_complete(pool.execute(statement))


execute = globals()[DRIVER]()
for line in sys.stdin:
    try:
        execute(line)
        print("ok", flush=True)
    except Exception as error:  # noqa: BLE001  # each driver has its own classes
        print("error", repr(error), flush=True)
