"""The task that changes a role's password."""

from __future__ import annotations

from typing import TYPE_CHECKING

from invoke.context import Context
from invoke.tasks import task

from citadelle.base.errors import CitadelleError
from citadelle.commands.db.manage import give_password, valid_name
from citadelle.commands.shared import (
    YES,
    available_cluster,
    cluster_lock,
    confirm_on_terminal,
    handle_errors,
)

if TYPE_CHECKING:
    from citadelle.model.cluster import Cluster


@task(
    name="password",
    positional=["name"],
    help={
        "name": "Sa base, ou un rôle de databases.yml.",
        "second": "À un second compte, qui a les mêmes droits : l'autre reste valable.",
        "reader": "À un compte qui lit toute la base et n'y écrit rien.",
        **YES,
    },
)
def db_password(
    _c: Context, name: str, second: bool = False, reader: bool = False, yes: bool = False
) -> None:
    """Donner un nouveau mot de passe à un rôle, à celui d'une base, ou à un autre compte.

    Sans coupure : --second, puis l'application change de compte, puis sans --second.
    """
    from citadelle.apply.degraded import withdrawn_access
    from citadelle.clients.patroni import Patroni
    from citadelle.databases import accounts, declared
    from citadelle.model.parsing.quoting import suffixed
    from citadelle.model.parsing.variables import READER_SUFFIX, SECOND_SUFFIX

    # A reader gets its rights inside the database, which a load would replace.
    databases = [name] if reader else []
    with handle_errors(), cluster_lock("db.password", *map(valid_name, databases)):
        cluster = available_cluster()
        if second and reader:
            raise CitadelleError("--second ou --reader : un compte à la fois.")
        base, role = _account(cluster, valid_name(name), of_base=second or reader)
        leader = Patroni(cluster).require_writable_leader()
        roles = declared.observe(cluster.topology, leader).roles
        if role not in roles:
            raise CitadelleError(f"« {role} » n'existe pas encore : « invoke up » le crée.")
        if second or reader:
            _require_free_name(cluster, role, second=second)
        account = (
            suffixed(role, SECOND_SUFFIX if second else READER_SUFFIX) if second or reader else role
        )
        if account in roles and accounts.was_opened(cluster.topology, leader, account):
            confirm_on_terminal(f"Le mot de passe actuel de « {account} » sera refusé.", yes=yes)
        if second:
            role = accounts.create_second_account(cluster.topology, leader, role)
        elif reader:
            role = accounts.create_reader_account(cluster.topology, leader, base)
        # A read-only account is given the replicas' URLs.
        give_password(cluster, base, role, "_ro" if reader else "")
        withdrawn_access.outdate_replicas(cluster.topology, leader)


def _require_free_name(cluster: Cluster, owner: str, *, second: bool) -> None:
    """Raise CitadelleError if a declared role has the name of this extra account of an owner."""
    from citadelle.model.catalog import FILE
    from citadelle.model.parsing.quoting import suffixed
    from citadelle.model.parsing.variables import READER_SUFFIX, SECOND_SUFFIX

    name = suffixed(owner, SECOND_SUFFIX if second else READER_SUFFIX)
    if any(role.name == name for role in cluster.settings.catalog.roles):
        raise CitadelleError(
            f"« {name} » est un rôle à part, déclaré dans {FILE} : « invoke db.password » lui "
            "donne un mot de passe. Pour libérer ce nom, renommez ce rôle (ALTER ROLE … RENAME TO "
            f"…, puis dans {FILE})."
        )


def _account(cluster: Cluster, name: str, *, of_base: bool) -> tuple[str, str]:
    """Resolve a database or role name; return a database that the role may use, and the role."""
    from citadelle.model.catalog import FILE

    s = cluster.settings
    roles = {role.name: role for role in s.catalog.roles if not (role.group or of_base)}
    if name in roles and s.databases.get(name, name) != name:
        raise CitadelleError(f"« {name} » est une base et un autre rôle : renommez ce rôle.")
    if name not in s.databases | roles:
        known = ", ".join(s.databases | roles)
        raise CitadelleError(f"Pas une base, ni un compte : {name} (connus : {known}).")
    role = s.databases.get(name, name)
    if role == s.app_user and not of_base:
        raise CitadelleError(f"Le mot de passe de {role} se change dans .env (APP_PASSWORD).")
    if role in roles and not roles[role].login:
        raise CitadelleError(f"« {role} » est verrouillé : ôtez « login: non » de {FILE} d'abord.")
    if role in s.catalog.ldap_accounts:
        raise CitadelleError(f"Le mot de passe de « {role} » est celui de l'annuaire (ldap: oui).")
    entered = [name] if name in s.databases else [*s.catalog.profiles(roles[name])]
    entered += [s.app_database] if role in s.catalog.dba_accounts else []
    if not entered:
        raise CitadelleError(
            f"« {name} » n'entre dans aucune base : donnez-lui un profil ({FILE})."
        )
    return entered[0], role
