"""Name the applications that lack connections, or that use the wrong endpoint."""

from __future__ import annotations

from collections.abc import Iterator

from citadelle.base.numbers import duration, quantity
from citadelle.model.parsing.quoting import entry, identifier
from citadelle.observe.doctor_advice import WAITING_SECONDS, Advice, Facts, Urgency, full_pools
from citadelle.observe.remedies import as_superuser, terminate

USED_CONNECTIONS = 0.8


def connections(facts: Facts) -> Iterator[Advice]:
    """Say when PostgreSQL is short of connections."""
    (row,) = facts["connections"]
    if row["used"] > USED_CONNECTIONS * row["most"]:
        yield Advice(
            Urgency.SOON,
            f"{row['used']} connexions à PostgreSQL sur {row['most']}",
            "Les suivantes seront refusées.",
            f"PG_MAX_CONNECTIONS={row['most'] * 3 // 2} dans .env, puis « invoke up » ; ou "
            "passez des applications en mode transaction",
        )


def idle_transactions(facts: Facts) -> Iterator[Advice]:
    """Name the idle transactions, whatever their age, once clients wait for their connections."""
    waiting = full_pools(facts)
    (server,) = facts["connections"]
    full = server["used"] > USED_CONNECTIONS * server["most"]
    for row in facts["holders"]:
        if not row["locked"] and (full or row["base"] in waiting):
            yield Advice(
                Urgency.NOW,
                f"Base {row['base']}, rôle {row['name']} : "
                f"{quantity(row['sessions'], 'transaction ouverte')} sans rien faire (idle in "
                f"transaction), depuis {duration(row['seconds'])} au plus ; application "
                f"{row['application'] or '(sans nom)'}",
                "Chacune garde une connexion, alors que d'autres clients en manquent.",
                "faites-lui finir ses transactions ; pour annuler les plus anciennes, "
                + terminate(row["pids"]),
            )


def pools(facts: Facts) -> Iterator[Advice]:
    """Name the pools whose clients wait."""
    # Where sessions hold connections for nothing, a larger pool is no remedy.
    explained = {row["base"] for row in facts["holders"]}
    for row in facts["pools"]:
        if int(row["maxwait"]) >= WAITING_SECONDS and row["base"] in explained:
            clients = quantity(int(row["cl_waiting"]), "client")
            yield Advice(
                Urgency.SOON,
                f"{row['name']} : {clients} en attente, depuis {row['maxwait']} s",
                "Des sessions inactives ou bloquées tiennent les connexions du pool.",
                "traitez d'abord celles qui sont nommées ici",
            )
        elif int(row["maxwait"]) >= WAITING_SECONDS:
            yield Advice(
                Urgency.SOON,
                f"{row['name']} : {quantity(int(row['cl_waiting']), 'client')} en attente, depuis "
                f"{row['maxwait']} s",
                "Toutes les connexions du pool servent : requêtes lentes, ou pool trop petit.",
                "réduisez le pool de l'application, ou augmentez PG_MAX_CONNECTIONS"
                if row.get("shares_sessions")
                else "« invoke top » montre les requêtes lentes ; sinon, augmentez "
                "PGBOUNCER_POOL_SIZE",
            )


def session_shortage(facts: Facts) -> Iterator[Advice]:
    """Say when the session pools have too few connections for their clients."""
    for row in facts["shortage"]:
        yield Advice(
            Urgency.SOON,
            row["text"],
            "Au-delà, un client attend le départ d'un autre, puis échoue (query_wait_timeout).",
            f"PG_MAX_CONNECTIONS={row['needed']} dans .env, puis « invoke up » ; ou réduisez les "
            "pools des applications",
        )


def frequent_logins(facts: Facts) -> Iterator[Advice]:
    """Name the databases that get many logins in session mode."""
    for row in facts["logins"]:
        yield Advice(
            Urgency.LATER,
            f"Base {row['base']} : {row['rate']} connexions par seconde en mode session",
            "Chacune démarre un processus de PostgreSQL, et PgBouncer les ouvre une à une.",
            "donnez un pool à l'application, ou « reuse_sessions: oui » à la base (databases.yml)",
        )


def session_needs(facts: Facts) -> Iterator[Advice]:
    """Name the applications that need session mode."""
    for row in facts["needs"]:
        yield Advice(
            Urgency.SOON,
            f"Base {row['base']}, rôle {row['role']}, application "
            f"{row['application'] or '(sans nom)'} : {', '.join(row['kinds'])}",
            "Le mode transaction de PgBouncer refuse ou perd cet état de session ; la dernière "
            f"fois il y a {duration(row['seconds'])}.",
            f"dans l'adresse de cette application, nommez la base {entry(row['base'], '_session')}",
        )


def serializable(facts: Facts) -> Iterator[Advice]:
    """Name the settings that make every read on a replica fail."""
    for row in facts["serializable"]:
        role, base = row["role"], row["base"]
        who = f"Rôle {role}" if role else "Tous les rôles"
        target = f"ROLE {identifier(role)}" if role else "ROLE ALL"
        if base:
            who += f", base {base}"
            target += f" IN DATABASE {identifier(base)}"
        yield Advice(
            Urgency.SOON,
            f"{who} : default_transaction_isolation vaut serializable",
            "Un réplica refuse ce niveau : toute lecture par le port des lectures, ou par une base "
            "_ro de PgBouncer, échoue.",
            "lisez-y par un autre compte, ou après BEGIN ISOLATION LEVEL REPEATABLE READ ; sinon, "
            + as_superuser(f"ALTER {target} RESET default_transaction_isolation"),
        )
