"""Count Patroni's own transactions, which the monitor must not take for a client's writes.

Patroni commits one whenever the synchronous standbys change. Without this count, a replica that
loses its stream would stop serving even on a quiet cluster (docker/monitor/stale.py).
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from patroni.postgresql import Postgresql
from patroni.postgresql.sync import SyncHandler

from citadelle.shared import markers
from overrides import method, override

# This file gets one byte for each transaction.
COUNT = Path(markers.TRANSACTIONS)


def _counted_query(server: Postgresql, sql: str, *args: object, **kwargs: object) -> object:
    if "txid_current()" in sql:
        with suppress(OSError), COUNT.open("ab") as file:
            file.write(b".")
    return _patroni_query(server, sql, *args, **kwargs)


_patroni_query = override(Postgresql, "query", "070d4d3808b5", _counted_query)
method(SyncHandler, "_handle_synchronous_standby_names_change", "c2eb6ef4d77f")
