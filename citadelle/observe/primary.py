"""Ask the primary why a replica waits, a copy fails or a login is refused."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

from citadelle.backup.repository import format_time
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import duration
from citadelle.base.progress import printable
from citadelle.clients import engine, postgres
from citadelle.databases.dump.loader import LOADER
from citadelle.model.topology import Topology

QUERY_SECONDS, MAX_SHOWN = 6, 5
# This finds transactions with over 64 writing subtransactions: a standby that starts gets no
# snapshot until they end.
OVERFLOWED = """
SELECT coalesce(json_agg(json_build_array(pid, extract(epoch FROM xact_start)::text, datname,
  usename, extract(epoch FROM clock_timestamp() - xact_start)) ORDER BY xact_start), '[]')
FROM pg_stat_get_backend_idset() AS id, pg_stat_get_backend_subxact(id), pg_stat_activity
WHERE subxact_overflowed AND pid = pg_stat_get_backend_pid(id) AND xact_start IS NOT NULL;
"""
EXPIRING = f"""
SELECT coalesce(json_agg(json_build_array(rolname, extract(epoch FROM rolvaliduntil))
  ORDER BY rolvaliduntil), '[]')
FROM pg_roles WHERE rolcanlogin AND rolvaliduntil < now() + interval '14 days'
  AND rolname <> '{LOADER}';
"""  # noqa: S608  # a constant
UNREADABLE = (
    "find -L /var/lib/citadelle/pgdata -ignore_readdir_race ! -readable -prune -printf '%s %P\\n'"
)


def _primary_rows(topology: Topology, leader: str, sql: str) -> list[Any]:
    try:
        return [*json.loads(postgres.run_sql(topology, leader, sql, seconds=QUERY_SECONDS))]
    except CitadelleError:  # a primary that does not answer is reported elsewhere
        return []


def blocking_transactions(
    topology: Topology, leader: str, starting: Sequence[str]
) -> Iterator[str]:
    """Yield, in French, the transactions that these replicas wait for."""
    for pid, _, database, role, seconds in _primary_rows(topology, leader, OVERFLOWED)[:MAX_SHOWN]:
        yield printable(
            f"{', '.join(starting)} attend, pour s'ouvrir, la fin d'une transaction de plus de 64 "
            f"savepoints sur {leader} : base {database}, rôle {role}, depuis {duration(seconds)}, "
            f"pid {pid}. Attendez-la, ou terminez-la (« invoke top »)"
        )


def expiring_passwords(topology: Topology, leader: str) -> list[str]:
    """Return, in French, the roles whose password has expired, or soon will."""
    found, now = [], datetime.now(UTC)
    for role, seconds in _primary_rows(topology, leader, EXPIRING):
        end = datetime.fromtimestamp(max(float(seconds), 0), UTC)
        day = format_time(end, topology.settings)
        state = f"expire le {day}"
        if end <= now:
            state = f"a expiré le {day}, d'où « SASL authentication failed »"
        advice = (
            "changez expires dans databases.yml puis « invoke up », ou ALTER ROLE … VALID UNTIL"
        )
        found.append(printable(f"le rôle {role} {state} : {advice}"))
    return found


def unreadable_files(topology: Topology, leader: str) -> list[str]:
    """Return, in French, the unreadable files that would fail a copy or a backup of the primary."""
    with suppress(CitadelleError):
        script = f"timeout {QUERY_SECONDS / 2} {UNREADABLE} | head -n {MAX_SHOWN}"
        output = engine.execute(
            topology.container(leader), "sh", "-c", script, seconds=QUERY_SECONDS
        )
        return [
            f"{leader} ne peut pas lire {printable(line.partition(' ')[2])}, dans ses données : ni "
            "sauvegarde, ni copie, ni pg_rewind. Sortez-en ce fichier, ou corrigez ses droits"
            for line in output.splitlines()
        ]
    return []
