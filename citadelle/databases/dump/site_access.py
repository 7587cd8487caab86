"""Give a loaded database the grants and user mappings of the database that it will replace."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator
from contextlib import closing

from citadelle.databases import role_settings
from citadelle.databases.dump import dump_text
from citadelle.databases.dump.load_job import LoadJob
from citadelle.databases.dump.recognise import PUBLIC, Privilege
from citadelle.databases.dump.source import Source
from citadelle.databases.dump.statement import Statement
from citadelle.deploy import render
from citadelle.model.parsing.quoting import identifier, literal

OWNED = """
SELECT to_json(ARRAY(
  SELECT 'TABLE ' || oid::regclass FROM pg_class WHERE pg_has_role({0}, relowner, 'USAGE')
    AND relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND relpersistence <> 't'
  UNION ALL SELECT format('SCHEMA %I', nspname) FROM pg_namespace
    WHERE pg_has_role({0}, nspowner, 'USAGE')));
"""
MAPPINGS = """
SELECT format('CREATE USER MAPPING FOR %I SERVER %I %s;', usename, srvname,
  (SELECT 'OPTIONS (' || string_agg(format('%I %L', option_name, option_value), ', ') || ')'
   FROM pg_options_to_table(umoptions)))
FROM pg_user_mappings WHERE srvname IN ({});
"""
# These are the SQLSTATEs of a success, and of an object that the dump no longer has.
EXPECTED = ("00000", "3F000", "42P01", "42703", "42704", "42883")
# A mapping holds a password, which neither the log nor an error may quote.
QUIET = f"{role_settings.UNLOGGED}SET log_min_error_statement = panic;\n\\set VERBOSITY terse\n"


def copy_grants(job: LoadJob, profiles: Collection[str]) -> Iterator[str]:
    """Replay the grants to the roles that got none from the dump; yield a note for each failure.

    The ``profiles`` roles have just been granted every object. On the objects that both databases
    have, they get back exactly what they had, so that a REVOKE made here still holds.
    """
    former, owner = Source.node(job.topology, job.leader, job.target.name), job.target.owner
    role = f"SET synchronous_commit = off; SET ROLE {identifier(owner)};\n"
    if names := ", ".join(map(identifier, profiles)):
        owned = OWNED.format(literal(owner))
        both = {*json.loads(former.ask(owned))} & {*json.loads(job.sql(owned))}
        job.sql(role + "".join(f"REVOKE ALL ON {one} FROM {names};\n" for one in both))
    others = {PUBLIC, owner, "citadelle_audit", *job.granted}
    with closing(former.dump("--schema-only")) as sql:
        grants = [
            one.text
            for one in dump_text.read(sql)
            if isinstance(one, Statement) and (found := Privilege.of(one))
            if found.grants and found.role not in others
        ]
    # With the owner's rights, a name that is now an extension's object gives nothing.
    script = "".join(f"{one}\n\\echo :SQLSTATE\n" for one in grants)
    states = job.sql(f"{role}\\set ON_ERROR_STOP off\n{script}").split()
    for one, state in zip(grants, states, strict=True):
        if state not in EXPECTED:
            yield f"Ce droit de l'ancienne base n'est pas repris (SQLSTATE {state}) : {one}"


def copy_mappings(job: LoadJob) -> None:
    """Create the declared foreign servers, with the user mappings that they have here."""
    if not (names := ", ".join(literal(one.name) for one in job.target.servers)):
        return
    relay = job.topology.address("import", "pg")
    job.sql(render.template("postgresql/acces.sql.j2", d=job.target, relay=relay))
    mappings = job.sql(MAPPINGS.format(names), job.target.name)
    job.sql(QUIET + mappings)
