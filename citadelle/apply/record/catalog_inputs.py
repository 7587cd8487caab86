"""Describe the entries of ``databases.yml`` for the record of applied inputs.

The texts that are digested here are a stored format: every release has put their digests in etcd,
and derived ``build/applique`` from them. They do not follow the names of the model's classes or
fields, and must not change. A new key gets an input of its own, which is left out when it is unset.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

from citadelle.model.catalog import Catalog, Database, Profile, Role

_PROFILES = {
    Profile.CONNECT: "<Profile.CONNECT: 'connect'>",
    Profile.READ: "<Profile.READ: 'read-only'>",
    Profile.WRITE: "<Profile.WRITE: 'read-write'>",
    Profile.OWNER: "<Profile.OWNER: 'owner'>",
}


def inputs(declared: Catalog) -> dict[str, str]:
    """Return the inputs by name; an entry's place in the file does not affect them."""
    found = {}
    for one in declared.databases:
        found[f"base {one.name}"] = _database_digest(one)
        found |= {f"base {one.name}, {key}": value for key, value in _database_keys(one).items()}
    for role in declared.roles:
        found[f"rôle {role.name}"] = role_digest(role)
        if role.settings:
            found[f"rôle {role.name}, settings"] = _digest(repr(role.settings))
        if not role.login:
            found[f"rôle {role.name}, login"] = "non"
    if declared.archive_recipients:
        found["archive_recipients"] = _digest(repr(declared.archive_recipients))
    return found


def role_digest(one: Role) -> str:
    """Return the digest of a role, without the keys that have an input of their own."""
    databases = _tuple(f"({name!r}, {_PROFILES[profile]})" for name, profile in one.databases)
    return _digest(
        f"Role(name={one.name!r}, group={one.group}, databases={databases}, "
        f"groups={one.groups!r}, networks={one.networks!r}, "
        f"connection_limit={one.connection_limit}, expires={one.expires!r}, "
        f"list_databases={one.list_databases}, ldap={one.ldap}, dba={one.dba})"
    )


def _database_digest(one: Database) -> str:
    extensions = _tuple(f"Extension(name={e.name!r}, schema={e.schema!r})" for e in one.extensions)
    slots = _tuple(
        f"Slot(name={s.name!r}, role={s.role!r}, plugin={s.plugin!r}, all_tables={s.all_tables})"
        for s in one.slots
    )
    servers = _tuple(
        f"Server(name={s.name!r}, database={s.database!r}, address={s.address!r}, port={s.port})"
        for s in one.servers
    )
    return _digest(
        f"Database(name={one.name!r}, owner={one.owner!r}, encoding={one.encoding!r}, "
        f"locale={one.locale!r}, extensions={extensions}, settings={one.settings!r}, "
        f"pool_mode={one.pool_mode!r}, pool_size={one.pool_size}, audited={one.audited!r}, "
        f"slots={slots}, servers={servers})"
    )


def _database_keys(one: Database) -> dict[str, str]:
    """Return the keys that a database sets and that its digest omits."""
    keys = {
        # `access: closed` is a limit of 0.
        "connection_limit": str(one.connection_limit) if one.connection_limit >= 0 else "",
        "reuse_sessions": "oui" if one.reuse_sessions else "",
        "lc_collate": one.lc_collate,
        "lc_ctype": one.lc_ctype,
        "archives": "" if one.archives is None else str(one.archives),
    }
    return {key: value for key, value in keys.items() if value}


def _tuple(texts: Iterable[str]) -> str:
    """Join texts as Python writes a tuple."""
    items = list(texts)
    return f"({items[0]},)" if len(items) == 1 else f"({', '.join(items)})"


def _digest(text: str) -> str:
    # The plan of a restore finds the databases in the history by this prefix.
    return f"databases.yml ({hashlib.sha256(text.encode()).hexdigest()[:8]})"
