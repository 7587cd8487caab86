"""Write the connection strings of a database, each with the time-outs that its driver has."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from urllib.parse import quote, urlencode

from psycopg.conninfo import make_conninfo

from citadelle.model.network import timeouts
from citadelle.model.network.timeouts import ClientTimeouts
from citadelle.model.parsing import quoting
from citadelle.model.topology import Topology

# For each entry: its service, and the suffix of the database's name in PgBouncer.
ENTRIES = {
    "session": ("pooled", "_session"),
    "pooled": ("pooled", ""),
    "pooled_ro": ("pooled", "_ro"),
    "rw": ("rw", ""),
    "ro": ("ro", ""),
    "bulk": ("rw", ""),
}
BULK = "bulk"


def offered_entries(topology: Topology) -> list[str]:
    """Return the entries that an application may use."""
    is_strict = topology.settings.pooling == "strict"
    return [name for name, (service, _) in ENTRIES.items() if service == "pooled" or not is_strict]


@dataclass(frozen=True)
class Target:
    """What a client needs to reach a database through one entry, except its password."""

    # Each host with its port, in the order in which a client tries them.
    hosts: tuple[tuple[str, int], ...]
    database: str
    user: str
    # The path of the authority's certificate.
    authority: str
    timeouts: ClientTimeouts
    virtual_address: str = ""

    @classmethod
    def of(cls, topology: Topology, entry: str, database: str, user: str, authority: str) -> Target:
        """Return the target of one of the ``ENTRIES``."""
        service, suffix = ENTRIES[entry]
        return cls(
            tuple((point.host, point.port) for point in topology.client_endpoints(service)),
            quoting.entry(database, suffix) if service == "pooled" else database,
            user,
            authority,
            timeouts.of_clients(topology.settings, bulk=entry == BULK),
            topology.vip,
        )

    @property
    def one_host(self) -> Target:
        """The same target at the virtual address, or else at its first host."""
        host, port = self.hosts[0]
        return replace(self, hosts=((self.virtual_address or host, port),))

    @property
    def each_host(self) -> list[Target]:
        """The same target at each of its hosts."""
        return [replace(self, hosts=(host,)) for host in self.hosts]

    @property
    def keywords(self) -> dict[str, str | int]:
        """The connection parameters of libpq."""
        return {
            "host": ",".join(host for host, _ in self.hosts),
            "port": ",".join(str(port) for _, port in self.hosts),
            "dbname": self.database,
            "user": self.user,
            **self.tls,
            **self.timeouts.libpq,
        }

    @property
    def tls(self) -> dict[str, str]:
        """The parameters that verify the server, which every driver's URL spells alike."""
        return {"sslmode": "verify-full", "sslrootcert": self.authority}

    @property
    def url(self) -> str:
        """The URL without time-outs: asyncpg and lib/pq send unknown parameters to the server."""
        return self._url({})

    @property
    def libpq(self) -> str:
        """The URL for psql, psycopg and whatever else is built on libpq."""
        return self._url(self.timeouts.libpq)

    @property
    def pgx(self) -> str:
        """The URL for pgx, which has only the first of libpq's time-outs."""
        return self._url({"connect_timeout": self.timeouts.connect_seconds})

    @property
    def jdbc(self) -> str:
        """The JDBC URL. It has no socketTimeout, which would also end long queries.

        pgjdbc 42.7.11 to 42.7.15 share connectTimeout among the hosts (pgjdbc#4514), so it has a
        part for each. The sysctl file limits a silent host to its part, and sslResponseTimeout a
        frozen one.
        """
        own = {
            "connectTimeout": self.timeouts.connect_seconds * len(self.hosts),
            "sslResponseTimeout": 1000 * self.timeouts.connect_seconds,
            "tcpKeepAlive": "true",
        }
        query = _query({**self.tls, "user": self.user, **own})
        return f"jdbc:postgresql://{self._hosts}/{_escaped(self.database)}?{query}"

    @property
    def npgsql(self) -> str:
        """The connection string of Npgsql, whose Timeout applies to each host."""
        given = {
            "Host": self._hosts,
            "Database": _ado_value(self.database),
            "Username": _ado_value(self.user),
            "SSL Mode": "VerifyFull",
            "Root Certificate": _ado_value(self.authority),
            # Otherwise it tries twice to cancel its query on a lost host, and takes over 20 s.
            "GSS Encryption Mode": "Disable",
            "Timeout": self.timeouts.connect_seconds,
            "Host Recheck Seconds": timeouts.NPGSQL_RECHECK_SECONDS,
            "Tcp Keepalive Time": self.timeouts.idle_seconds,
            "Tcp Keepalive Interval": self.timeouts.interval_seconds,
        }
        if self.timeouts.bulk:
            given["Command Timeout"] = 0
        return ";".join(f"{key}={value}" for key, value in given.items())

    @property
    def sqlalchemy(self) -> str:
        """The URL for SQLAlchemy, which takes the hosts and any database's name as parameters."""
        hosts = "&".join(f"host={host}:{port}" for host, port in self.hosts)
        query = _query({"dbname": self.database, **self.tls, **self.timeouts.libpq})
        return f"postgresql+psycopg://{_escaped(self.user)}@/?{hosts}&{query}"

    @property
    def pdo(self) -> str:
        """PDO's DSN. PDO appends a user and a connect_timeout of its own to it."""
        appended = ("user", "connect_timeout")
        given = {key: value for key, value in self.keywords.items() if key not in appended}
        return "pgsql:" + ";".join(make_conninfo("", **{key: given[key]}) for key in given)

    @property
    def _hosts(self) -> str:
        return ",".join(f"{host}:{port}" for host, port in self.hosts)

    def _url(self, parameters: Mapping[str, int]) -> str:
        place = f"{_escaped(self.user)}@{self._hosts}/{_escaped(self.database)}"
        return f"postgresql://{place}?{_query({**self.tls, **parameters})}"


def _escaped(name: str) -> str:
    return quote(name, safe="")


def _ado_value(value: str) -> str:
    """Quote a value, if necessary, for an ADO.NET connection string."""
    if re.fullmatch(r"[\w./-]+", value):
        return value
    return '"' + value.replace('"', '""') + '"'


def _query(parameters: Mapping[str, object]) -> str:
    return urlencode(parameters, safe="/", quote_via=quote)
