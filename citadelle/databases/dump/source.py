"""Query and dump a database of one of our PostgreSQL servers, as its superuser."""

from __future__ import annotations

import secrets
from collections.abc import Generator
from dataclasses import dataclass, field
from typing import IO

from psycopg.conninfo import make_conninfo

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, streams
from citadelle.clients.postgres import OPTIONS
from citadelle.model.topology import Topology

# Docker keeps a command running after its client is gone, and pg_dump locks every table.
ABANDONED = """
SELECT pg_terminate_backend(pid) FROM pg_stat_activity
WHERE application_name = '{}' AND usename = current_user AND pid <> pg_backend_pid();
"""
SECONDS = 600
PSQL = ("-XAtq", "--set=ON_ERROR_STOP=1", "--file=-")
FIXED = (
    "-ctimezone=UTC -cbytea_output=hex -cextra_float_digits=3 -cquote_all_identifiers=off "
    "-cstandard_conforming_strings=on"
)


@dataclass(frozen=True)
class Source:
    """A database in a container of the pg image, and how the superuser connects from inside it.

    ``container`` is a ``LocatedName`` if it is on another machine. ``account`` is the system user
    that runs the clients; if empty, it is the container's default user.
    """

    container: str
    database: str
    user: str = "postgres"
    host: str = "/run/postgresql"
    port: int = 5432
    account: str = ""
    # The application_name of the sessions. It is unique because several dumps may run at once.
    mark: str = field(default_factory=lambda: f"citadelle_copy_{secrets.token_hex(4)}")
    # If set, values are written in this lc_monetary, and whatever the database's other settings.
    monetary: str = ""

    @classmethod
    def node(cls, topology: Topology, node: str, database: str) -> Source:
        """Return a database of one of the cluster's nodes."""
        s = topology.settings
        return cls(topology.container(node), database, s.postgres_user, port=s.pg_port)

    def argv(self, program: str, *options: str) -> list[str]:
        """Return the command line that runs a PostgreSQL client program on this database."""
        fixed = f" -clc_monetary={self.monetary} {FIXED}" if self.monetary else ""
        dsn = make_conninfo(
            dbname=self.database,
            client_encoding="UTF8",
            options=OPTIONS + fixed,
            application_name=self.mark,
        )
        where = (f"--host={self.host}", f"--port={self.port}", f"--username={self.user}")
        return [program, *where, f"--dbname={dsn}", *options]

    def ask(self, sql: str) -> str:
        """Run a catalog query and return its rows."""
        argv = self.argv("psql", *PSQL)
        return engine.execute(
            self.container, *argv, stdin=sql.encode(), seconds=SECONDS, user=self.account
        ).strip()

    def dump(self, *options: str, stdin: bytes = b"") -> Generator[bytes, None, None]:
        """Yield pg_dump's output by blocks, in the database's own encoding."""
        encoding = f"--encoding={self.ask('SHOW server_encoding;')}"
        yield from self._stream(self.argv("pg_dump", encoding, *options), stdin)

    def written(self, query: str) -> Generator[bytes, None, None]:
        """Yield the SQL that a catalog query writes, in the database's own encoding."""
        own = "SELECT getdatabaseencoding() AS own \\gset\n\\encoding :own\n"
        yield from self._stream(self.argv("psql", *PSQL), f"{own}{query}".encode())

    def _stream(self, argv: list[str], stdin: bytes) -> Generator[bytes, None, None]:
        def feed(pipe: IO[bytes]) -> None:
            pipe.write(stdin)

        program = argv[0]
        argv = engine.stream_command(self.container, *argv, user=self.account)
        try:
            with streams.pipe_through(program, argv, feed, by_block=True) as sql:
                yield from sql
        except BaseException:
            with ignoring(CitadelleError):  # the source may be what failed
                self.ask(ABANDONED.format(self.mark))
            raise
