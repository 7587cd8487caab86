"""Let a former primary rejoin without the repository, and keep the WAL not yet archived.

Before crash recovery, Patroni 4.1 archives the ready segments and clears archive_status. Before
pg_rewind, it therefore archives nearly every segment again, and continues if that fails. Here the
status files are kept, and only the ready segments go to archive_command, which keeps them on this
node (docker/backup/keep-wal).
"""

from __future__ import annotations

import logging
from contextlib import suppress
from pathlib import Path
from typing import Any

import psycopg
from monitor.node import Node
from monitor.rewind import common_wal_kept
from patroni.dcs import Leader
from patroni.postgresql.rewind import Rewind

from overrides import override, require


def _recover_with_marks(rewind: Rewind) -> object:
    """Mark all segments ready during crash recovery, or it would recycle what pg_rewind reads."""
    done = Path(rewind._postgresql.wal_dir).glob("archive_status/" + "[0-9A-F]" * 24 + ".done")
    marks = []
    for path in list(done):  # the listing must end before its files are renamed
        marks.append(path.replace(path.with_suffix(".ready")))
    try:
        return _patroni_recover(rewind)
    finally:
        for path in marks:
            with suppress(FileNotFoundError):
                path.replace(path.with_suffix(".done"))


def _execute_if_readable(rewind: Rewind, leader: Leader) -> object:
    """Skip a rewind that would fail halfway and ruin the data; Patroni retries later."""
    with suppress(psycopg.Error):  # Patroni looks at the connection itself
        if error := Node().unreadable(leader.name, relations=False):
            logging.error("pas de pg_rewind depuis %s : %s", leader.name, error)
            return None
    return _patroni_execute(rewind, leader)


def _keep_then_rewind(rewind: Rewind, source: dict[str, Any]) -> object:
    with common_wal_kept():
        _patroni_archive(rewind)
        done = _patroni_rewind(rewind, source)
    if done:
        _write_a_record(source["host"])
    return done


def _write_a_record(primary: str) -> None:
    """Write a WAL record on the primary: a rewound node must replay to its insert position.

    After a WAL switch, that position is past a page header, which an idle primary only sends with
    its next record.
    """
    try:
        with Node().remote(primary, "rewind", dbname="postgres") as connection:
            connection.execute("SET synchronous_commit = off")
            connection.execute("SELECT pg_catalog.pg_current_xact_id()")
    except psycopg.Error as error:
        logging.warning("ce nœud attendra peut-être une écriture sur %s : %s", primary, error)


require(Rewind, "_postgresql")
override(Rewind, "cleanup_archive_status", "8cd5209092a2", lambda _: None)
_patroni_archive = override(Rewind, "_archive_ready_wals", "357552330788", lambda _: None)
_patroni_recover = override(Rewind, "ensure_clean_shutdown", "7bdd7e0d4c2c", _recover_with_marks)
_patroni_execute = override(Rewind, "execute", "8b3b49cc8bd7", _execute_if_readable)
_patroni_rewind = override(Rewind, "pg_rewind", "6c10b1c2d609", _keep_then_rewind)
