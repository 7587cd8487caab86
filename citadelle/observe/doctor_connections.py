"""Name the applications that lack connections, or that use the wrong endpoint."""

from __future__ import annotations

from collections.abc import Iterator

from citadelle.base.numbers import duration, quantity
from citadelle.model.finding import Code, Finding
from citadelle.model.parsing.quoting import entry, identifier
from citadelle.observe.doctor_advice import Facts, full_pools, waiting_pools
from citadelle.observe.remedies import as_superuser, terminate
from citadelle.shared import thresholds


def _lacks_connections(facts: Facts) -> bool:
    (row,) = facts["connections"]
    return bool(100 * row["used"] > thresholds.CONNECTIONS_PERCENT.warning * row["most"])


def connections(facts: Facts) -> Iterator[Finding]:
    """Say when PostgreSQL is short of connections."""
    (row,) = facts["connections"]
    if _lacks_connections(facts):
        yield Finding(
            Code.CONNECTIONS,
            f"{row['used']} connexions à PostgreSQL sur {row['most']}",
            reason="Les suivantes seront refusées.",
            remedy=f"PG_MAX_CONNECTIONS={row['most'] * 3 // 2} dans .env, puis « invoke up » ; ou "
            "passez des applications en mode transaction",
        )


def idle_transactions(facts: Facts) -> Iterator[Finding]:
    """Name the idle transactions, whatever their age, once clients wait for their connections."""
    waiting = full_pools(facts)
    full = _lacks_connections(facts)
    for row in facts["holders"]:
        if not row["locked"] and (full or row["base"] in waiting):
            yield Finding(
                Code.IDLE_TRANSACTIONS,
                f"Base {row['base']}, rôle {row['name']} : "
                f"{quantity(row['sessions'], 'transaction ouverte')} sans rien faire (idle in "
                f"transaction), depuis {duration(row['seconds'])} au plus ; application "
                f"{row['application'] or '(sans nom)'}",
                row["base"],
                "Chacune garde une connexion, alors que d'autres clients en manquent.",
                "faites-lui finir ses transactions ; pour annuler les plus anciennes, "
                + terminate(row["pids"]),
            )


def pools(facts: Facts) -> Iterator[Finding]:
    """Name the pools whose clients wait."""
    # Where sessions hold connections for nothing, a larger pool is no remedy.
    explained = {row["base"] for row in facts["holders"]}
    for row in waiting_pools(facts):
        reason = "Toutes les connexions du pool servent : requêtes lentes, ou pool trop petit."
        if row["base"] in explained:
            reason = "Des sessions inactives ou bloquées tiennent les connexions du pool."
            remedy = "traitez d'abord celles qui sont nommées ici"
        elif row.get("shares_sessions"):
            remedy = "réduisez le pool de l'application, ou augmentez PG_MAX_CONNECTIONS"
        else:
            remedy = "« invoke top » montre les requêtes lentes ; "
            remedy += "sinon, augmentez PGBOUNCER_POOL_SIZE"
        clients = quantity(int(row["cl_waiting"]), "client")
        text = f"{row['name']} : {clients} en attente, depuis {row['maxwait']} s"
        yield Finding(Code.WAITING_CLIENTS, text, row["name"], reason, remedy)


def session_shortage(facts: Facts) -> Iterator[Finding]:
    """Say when the session pools have too few connections for their clients."""
    for row in facts["shortage"]:
        yield Finding(
            Code.CONNECTIONS,
            row["text"],
            reason="Au-delà, un client attend le départ d'un autre, puis échoue "
            "(query_wait_timeout).",
            remedy=f"PG_MAX_CONNECTIONS={row['needed']} dans .env, puis « invoke up » ; ou "
            "réduisez les pools des applications",
        )


def frequent_logins(facts: Facts) -> Iterator[Finding]:
    """Name the databases that get many logins in session mode."""
    for row in facts["logins"]:
        yield Finding(
            Code.FREQUENT_LOGINS,
            f"Base {row['base']} : {row['rate']} connexions par seconde en mode session",
            row["base"],
            "Chacune démarre un processus de PostgreSQL, et PgBouncer les ouvre une à une.",
            "donnez un pool à l'application, ou « reuse_sessions: oui » à la base (databases.yml)",
        )


def session_needs(facts: Facts) -> Iterator[Finding]:
    """Name the applications that need session mode."""
    for row in facts["needs"]:
        yield Finding(
            Code.SESSION_NEEDS,
            f"Base {row['base']}, rôle {row['role']}, application "
            f"{row['application'] or '(sans nom)'} : {', '.join(row['kinds'])}",
            row["base"],
            "Le mode transaction de PgBouncer refuse ou perd cet état de session ; la dernière "
            f"fois il y a {duration(row['seconds'])}.",
            f"dans l'adresse de cette application, nommez la base {entry(row['base'], '_session')}",
        )


def serializable(facts: Facts) -> Iterator[Finding]:
    """Name the settings that make every read on a replica fail."""
    for row in facts["serializable"]:
        role, base = row["role"], row["base"]
        who = f"Rôle {role}" if role else "Tous les rôles"
        target = f"ROLE {identifier(role)}" if role else "ROLE ALL"
        if base:
            who += f", base {base}"
            target += f" IN DATABASE {identifier(base)}"
        yield Finding(
            Code.SERIALIZABLE,
            f"{who} : default_transaction_isolation vaut serializable",
            base or "",
            "Un réplica refuse ce niveau : toute lecture par le port des lectures, ou par une base "
            "_ro de PgBouncer, échoue.",
            "lisez-y par un autre compte, ou après BEGIN ISOLATION LEVEL REPEATABLE READ ; sinon, "
            + as_superuser(f"ALTER {target} RESET default_transaction_isolation"),
        )
