"""Apply masks to the databases of a standalone PostgreSQL."""

import secrets
from dataclasses import replace
from pathlib import Path

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.databases import sealed_writer
from citadelle.databases.masking import job, mask_file, skeleton, tables
from citadelle.databases.masking.plan import Plan
from citadelle.shared.data_paths import PGDATA

KEY = "k3y" * 16


def database(server, sql, options=""):
    """Return a new database, without its secrets."""
    copy = replace(server, database=f"DPI é={secrets.token_hex(3)}")
    server.ask(f'CREATE DATABASE "{copy.database}" {options};')
    ask(copy, sql)
    sealed_writer.remove_secrets(copy, {"app.code"})
    return copy


def ask(copy, sql):
    """Return the rows of some queries, one in each line."""
    return copy.ask(f"SET search_path = public; {sql}").splitlines()


def plan(copy, text):
    return Plan(mask_file.parse(Path("m.yml"), text), copy.database, tables.read(copy))


def accepted_draft(copy, text="", persons=""):
    """Return the text of a mask that is completed with every suggestion."""
    start = plan(copy, text)
    mask = skeleton.with_persons(start.mask, start.tables, persons) if persons else start.mask
    draft, _ = skeleton.completed(mask, start.tables)
    return skeleton.accepted(draft, "*")[0].text


def apply(copy, text):
    """Mask a database, and return the warnings about its rows."""
    return job.run(copy, plan(copy, text), KEY, PGDATA, len, zone="Europe/Paris")


def refusal(copy, text):
    """Return the message with which a mask is refused."""
    with pytest.raises(CitadelleError) as error:
        apply(copy, text)
    return str(error.value)
