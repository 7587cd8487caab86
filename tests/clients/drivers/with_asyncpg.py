"""A typical workload for asyncpg, which implements the wire protocol itself."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial, wraps
from typing import Any

import asyncpg
from work import PASSWORD, SCHEMA, TEXT, do

Work = Callable[[asyncpg.Connection], Awaitable[object]]


def session(**options: Any) -> Callable[[Work], Callable[[], object]]:  # noqa: ANN401
    """Decorate a step so that it receives a connection opened with the documented example."""

    def prepare(work: Work) -> Callable[[], object]:
        async def run() -> object:
            connection = await asyncpg.connect(TEXT, password=PASSWORD, **options)
            try:
                return await work(connection)
            finally:
                await connection.close(timeout=5)

        return wraps(work)(lambda: asyncio.run(run()))

    return prepare


@session()
async def connected(connection: asyncpg.Connection) -> object:
    """Connect, and return the current user."""
    return await connection.fetchval("SELECT current_user")


@session()
async def prepared(connection: asyncpg.Connection) -> object:
    """Prepare more statements than the driver caches, then run them all again."""
    queries = [f"SELECT $1::int + {n}" for n in range(150)] * 2
    return sum([await connection.fetchval(query, 1) for query in queries])


@session()
async def transaction(connection: asyncpg.Connection) -> object:
    """Commit one row, and roll back another to a savepoint."""
    await connection.execute(f"CREATE TABLE {SCHEMA}.work (n int)")
    async with connection.transaction():
        await connection.execute(f"INSERT INTO {SCHEMA}.work VALUES (1)")
        savepoint = connection.transaction()
        await savepoint.start()
        await connection.execute(f"INSERT INTO {SCHEMA}.work VALUES (1)")
        await savepoint.rollback()
    return await connection.fetchval(f"SELECT count(*) FROM {SCHEMA}.work")


@session()
async def copied(connection: asyncpg.Connection) -> object:
    """COPY rows in."""
    await connection.execute(f"CREATE TABLE {SCHEMA}.copied (n int)")
    rows = [(n,) for n in range(10_000)]
    return await connection.copy_records_to_table("copied", schema_name=SCHEMA, records=rows)


@session()
async def cancelled(connection: asyncpg.Connection) -> object:
    """Let a query time out, and check that the driver cancels it and frees the connection."""
    await connection.fetchval("SELECT 1")  # the client now has its backend
    start = time.monotonic()
    try:
        await connection.fetchval("SELECT pg_sleep(4)", timeout=0.5)
    except TimeoutError:
        await connection.fetchval("SELECT 1")
    return "cancelled" if time.monotonic() - start < 3 else "ran on"


@session(server_settings={"statement_timeout": "300"})
async def bounded(connection: asyncpg.Connection) -> object:
    """Ask for a time-out when connecting."""
    return await connection.fetchval("SELECT pg_sleep(3)")


@session()
async def notified(connection: asyncpg.Connection) -> object:
    """Receive a notification from another session."""
    heard: asyncio.Future[str] = asyncio.get_running_loop().create_future()
    await connection.add_listener(SCHEMA, lambda *said: heard.set_result(said[-1]))
    other = await asyncpg.connect(TEXT, password=PASSWORD)
    await other.execute(f"NOTIFY {SCHEMA}, 'heard'")
    await other.close()
    await asyncio.wait([heard], timeout=2)
    return heard.result() if heard.done() else "nothing"


def migrated() -> object:
    """Read through a pool after a column changed type; one error is allowed."""

    async def run() -> object:
        async with asyncpg.create_pool(TEXT, password=PASSWORD, min_size=1, max_size=1) as pool:
            await pool.execute(f"CREATE TABLE {SCHEMA}.doses AS SELECT 5 AS dose")
            read = partial(pool.fetchval, f"TABLE {SCHEMA}.doses")
            await read()
            await pool.execute(f"ALTER TABLE {SCHEMA}.doses ALTER dose TYPE real")
            with suppress(asyncpg.PostgresConnectionError):
                return await read()
            return await read()

    return asyncio.run(run())


def pooled() -> object:
    """Read a setting given at connection through a pool, which sends RESET ALL at each release."""

    async def run() -> object:
        given = {"search_path": SCHEMA, "timezone": "Asia/Tokyo"}
        options = {"password": PASSWORD, "min_size": 1, "max_size": 1, "server_settings": given}
        query = "SELECT current_schema() = $1 AND current_setting('TimeZone') = 'Asia/Tokyo'"
        async with asyncpg.create_pool(TEXT, **options) as pool:
            return all([await pool.fetchval(query, SCHEMA) for _ in range(3)])

    return asyncio.run(run())


do(connected, prepared, transaction, copied, cancelled, bounded, notified, migrated, pooled)
