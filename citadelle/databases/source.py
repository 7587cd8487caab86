"""A database of a PostgreSQL of ours, read by its superuser."""

from __future__ import annotations

import secrets
from collections.abc import Generator
from contextlib import suppress
from dataclasses import dataclass, field

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, pipes
from citadelle.clients.postgres import OPTIONS
from citadelle.model.parsing.quoting import conninfo
from citadelle.model.topology import Topology

# Docker lets a command go on without its client, and pg_dump holds a lock on each table.
ABANDONED = """
SELECT pg_terminate_backend(pid) FROM pg_stat_activity
WHERE application_name = '{}' AND usename = current_user AND pid <> pg_backend_pid();
"""
SECONDS = 600


@dataclass(frozen=True)
class Source:
    """A database in a container of the pg image, and how its superuser enters from inside it.

    ``container`` is a ``Located`` name when on another machine; ``account`` is the system's user
    there, the container's own when empty.
    """

    container: str
    database: str
    user: str = "postgres"
    host: str = "/run/postgresql"
    port: int = 5432
    account: str = ""
    # Several dumps may run at once.
    mark: str = field(default_factory=lambda: f"citadelle_copy_{secrets.token_hex(4)}")

    @classmethod
    def node(cls, topology: Topology, node: str, database: str) -> Source:
        """Return a database of one of the cluster's nodes."""
        s = topology.settings
        return cls(topology.container(node), database, s.postgres_user, port=s.pg_port)

    def argv(self, program: str, *options: str) -> list[str]:
        """Return the arguments that run one of PostgreSQL's clients on it."""
        place = f"dbname={conninfo(self.database)} client_encoding=UTF8 options='{OPTIONS}'"
        place += f" application_name={self.mark}"
        where = (f"--host={self.host}", f"--port={self.port}", f"--username={self.user}")
        return [program, *where, f"--dbname={place}", *options]

    def ask(self, sql: str) -> str:
        """Return the rows of a query of the catalogue."""
        argv = self.argv("psql", "-XAtq", "--set=ON_ERROR_STOP=1", "--file=-")
        return engine.execute(
            self.container, *argv, stdin=sql.encode(), seconds=SECONDS, user=self.account
        ).strip()

    def dump(self, *options: str) -> Generator[bytes, None, None]:
        """Yield the lines of its dump, in its own encoding."""
        argv = self.argv("pg_dump", f"--encoding={self.ask('SHOW server_encoding;')}", *options)
        argv = engine.exec_command(self.container, *argv, user=self.account, stdin=True)
        try:
            with pipes.through("pg_dump", argv, lambda _: None) as lines:
                yield from lines
        except BaseException:
            with suppress(CitadelleError):  # the source may be what failed
                self.ask(ABANDONED.format(self.mark))
            raise
