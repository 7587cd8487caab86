"""Put today's declarations, locks and passwords in force on data that no client can reach yet.

Each step can run again after an interruption.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import partial

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients.postgres import run_sql
from citadelle.databases import accounts, declared, kept_databases, state
from citadelle.databases.state import DATABASE, ROLE, SLOT, Key, Spec
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import identifier, literal
from citadelle.model.parsing.variables import SECOND_SUFFIX
from citadelle.model.topology import Topology
from citadelle.recovery import resumption
from citadelle.recovery.access import report, snapshot, undone
from citadelle.recovery.access.comparison import Comparison
from citadelle.recovery.access.snapshot import Account, Stored

# PostgreSQL keeps one membership for each role that has granted it.
REVOKE = r"""
SELECT format('REVOKE %s FROM %s GRANTED BY %s CASCADE', roleid::regrole, member::regrole,
  grantor::regrole)
FROM pg_auth_members WHERE (pg_get_userbyid(roleid), pg_get_userbyid(member)) = ({}, {}) \gexec
"""


def run(
    cluster: Cluster,
    server: str,
    keeper: str,
    *,
    old_passwords: bool = False,
    rollback: bool = False,
) -> None:
    """Enforce, in the container ``server``, the snapshot that the node ``keeper`` stores.

    The report is stored with it. ``rollback`` means that the snapshot is of a later major version.
    """
    topology = cluster.topology
    sql = partial(run_sql, topology, server)
    # Patroni could not log in with outdated passwords, and older data may lack our tables.
    accounts.ensure_roles(topology, sql)
    accounts.ensure_schema(topology, server)
    stored = snapshot.load(cluster, keeper)
    then = snapshot.read(topology, server)
    today = stored.today
    if today and rollback:
        today = replace(today, timeline=state.NO_TIMELINE)
    elif today and today.system != then.system:
        today = None  # it is a new, empty cluster that was started after a total loss
    uninterrupted = undone.without_last_restore(today) if today else None
    # Data that hold the same record date from after that restore, which has undone none of them.
    if today and today.undone != then.undone:
        today = uninterrupted
    observed = declared.observe(topology, server)
    change = Comparison(cluster.settings, then, observed, today, old_passwords)
    specs = state.wanted(topology, observed)
    lines = stored.report or [*report.outcome(change), *report.withdrawn(change, specs)]
    snapshot.store(cluster, keeper, Stored(stored.today, lines))
    first = (*_databases_sql(topology, server, change, specs), *_revocations_sql(change, specs))
    sql(f"BEGIN;\n{''.join(first)}COMMIT;")
    # The roles are applied all the same, and the start of the cluster reports the rest.
    with ignoring(declared.RefusedError):
        accepted = _without_refused_settings(cluster, server)
        declared.ensure(accepted, server, despite_conflicts=True, starting=True)
    _create_extra_accounts(topology, server, change)
    _set_accounts(topology, server, change, specs)
    if today and uninterrupted:
        after = snapshot.read(topology, server)
        record = undone.record(uninterrupted, after, cluster.settings.databases)
        sql(f"{accounts.HIDE_FROM_LOGS}BEGIN;{undone.record_sql(record)}COMMIT;")
        more = [line for line in report.lost(today, after) if line not in lines]
        snapshot.store(cluster, keeper, Stored(stored.today, [*lines, *more]))


def start_cluster(cluster: Cluster, steps: Steps) -> list[str]:
    """Start the rest of the cluster; return, in French, what databases.yml could not apply."""
    try:
        resumption.resume_service(cluster, steps)
    except declared.RefusedError as error:
        return ["Ceci reste à corriger, avant « invoke up » :", *str(error).splitlines()]
    return []


def _without_refused_settings(cluster: Cluster, server: str) -> Topology:
    """Leave out the settings that would keep all the roles from being applied."""
    catalog = cluster.settings.declared
    roles = tuple(
        role
        if declared.accepts(cluster.topology, server, role.settings)
        else replace(role, settings=())
        for role in catalog.roles
    )
    return cluster.with_settings(declared=replace(catalog, roles=roles)).topology


def _databases_sql(
    topology: Topology, server: str, change: Comparison, specs: Mapping[Key, Spec]
) -> Iterator[str]:
    """Yield the SQL after which no database is created empty, adopted or refused."""
    for name, timeline in change.absent.items():
        way_back = {
            "timeline": timeline,
            "major": change.s.pg_major,
            "reader": change.reader_of(name),
        }
        yield declared.record_sql((DATABASE, name), specs[DATABASE, name] | way_back)
    # A slot that was created since is as lost as the others: its consumer must start again.
    yield from (declared.record_sql(key, spec) for key, spec in specs.items() if key[0] == SLOT)
    kept = kept_databases.read(topology, server)
    for name in change.returned:
        if name not in kept and change.found.databases[name]["open"]:
            yield kept_databases.record_sql(change.then.databases[name], name, name)
            yield f"ALTER DATABASE {identifier(name)} CONNECTION LIMIT 0;\n"
    for name, keys in change.different.items():
        key = (DATABASE, name)
        yield declared.record_sql(key, state.accepting(change.found, key, specs[key], keys))
        if specs[key].get("connection_limit") == "0" and change.found.databases[name]["open"]:
            yield f"ALTER DATABASE {identifier(name)} CONNECTION LIMIT 0;\n"


def _revocations_sql(change: Comparison, specs: Mapping[Key, Spec]) -> Iterator[str]:
    """Yield every revocation before any grant, since two groups may have changed places."""
    for name in change.then.accounts:
        groups = {*change.found.applied.get((ROLE, name), {}).get("member_of", ())}
        groups |= {*change.revoked_groups(name)}
        for group in sorted(groups - {*specs.get((ROLE, name), {}).get("member_of", ())}):
            yield REVOKE.format(literal(group), literal(name))


def _create_extra_accounts(topology: Topology, server: str, change: Comparison) -> None:
    for name in change.created_accounts:
        owner = change.declared[name].name
        if name.endswith(SECOND_SUFFIX):
            accounts.create_second_account(topology, server, owner)
            continue
        # If its name was taken then, or a database refuses the grants, `plan` shows that account.
        with ignoring(CitadelleError):
            accounts.create_reader_role(topology, server, owner)
            for database in change.readable_databases(name):
                with ignoring(CitadelleError):
                    accounts.create_reader_account(topology, server, database)


def _set_accounts(
    topology: Topology, server: str, change: Comparison, specs: Mapping[Key, Spec]
) -> None:
    """Set each role's password, lock and limits, and read them back."""
    restored = snapshot.read(topology, server).accounts
    wanted = {name: change.wanted(name, one) for name, one in restored.items()}
    orders = "".join(
        _alter_sql(name, restored[name], one, specs.get((ROLE, name), {}))
        for name, one in wanted.items()
    )
    run_sql(topology, server, f"{accounts.HIDE_FROM_LOGS}BEGIN;\n{orders}COMMIT;")
    for name, one in snapshot.read(topology, server).accounts.items():
        if (one.verifier, one.login) != (wanted[name].verifier, wanted[name].login):
            raise CitadelleError(
                f"Le compte « {name} » n'a pas reçu son mot de passe ou son verrou : aucune "
                "application n'est admise. Relancez la même commande."
            )


def _alter_sql(name: str, restored: Account, wanted: Account, spec: Spec) -> str:
    """Return the SQL that changes a role; a limit that the files declare takes precedence."""
    kept_powers = [*wanted.powers, "REPLICATION"] if spec.get("replication") else wanted.powers
    options = [f"NO{power}" for power in restored.powers if power not in kept_powers]
    if wanted.login != restored.login:
        options.append("LOGIN" if wanted.login else "NOLOGIN")
    if (expires := spec.get("expires", wanted.expires)) != restored.expires:
        options.append(f"VALID UNTIL {literal(expires)}")
    limit = int(spec.get("connection_limit", wanted.connection_limit))
    if limit != restored.connection_limit:
        options.append(f"CONNECTION LIMIT {limit}")
    if wanted.verifier != restored.verifier:
        options.append(f"PASSWORD {literal(wanted.verifier) if wanted.verifier else 'NULL'}")
    return f"ALTER ROLE {identifier(name)} {' '.join(options)};\n" if options else ""
