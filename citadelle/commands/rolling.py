"""What passes from node to node while clients work: a switchover, changes, Debian's corrections."""

from __future__ import annotations

import contextlib

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import task

from citadelle import pki
from citadelle.apply import roll as roll_
from citadelle.apply import switchover as switchover_
from citadelle.apply import update as update_
from citadelle.apply.node_restart import DRAIN_SECONDS
from citadelle.base.progress import Steps, console
from citadelle.clients import engine
from citadelle.commands.numbers import Whole
from citadelle.commands.shared import alone, current_cluster, operator


@task(
    help={
        "to": "Réplica à promouvoir ; le réplica synchrone sinon.",
        "plan": "Vérifier et dire ce qui se passerait, sans rien changer.",
    }
)
def switchover(_c: Context, to: str = "", plan: bool = False) -> None:
    """Changer de primaire sans une erreur pour les clients.

    PgBouncer fait attendre ses clients le temps de la bascule ; rien ne change si une
    transaction dure plus de 2 s. Exemple : invoke switchover --to pg2
    """
    with operator("« invoke status » dit qui est primaire"), alone("switchover"):
        cluster = current_cluster()
        if plan:
            found = switchover_.prepare(cluster, to)
            console.print(f"Bascule possible : {found.leader} → {found.target}.")
            return
        outcome = switchover_.run(cluster, Steps(), to)
        switchover_.show(outcome)
        if outcome.problem:
            raise Exit("", code=1)


@task(
    help={
        "node": "Un seul nœud (etcd1, pg2, haproxy1...) ; tous sinon.",
        "drain": "Secondes laissées aux clients pour quitter un PgBouncer.",
        "pending": "Seulement les nœuds que quelque chose attend : pour une tâche planifiée.",
    }
)
def roll(
    _c: Context, node: str = "", drain: int = Whole(DRAIN_SECONDS), pending: bool = False
) -> None:
    """Mettre à jour nœud par nœud, sans erreur.

    Applique .env, fichiers et images en attente ; s'arrête au premier nœud qui ne
    revient pas, les autres intacts. Exemple : invoke roll --node pgbouncer1
    """
    with operator("« invoke roll » recommence, nœud par nœud"), alone("roll"):
        cluster = current_cluster()
        roll_.show(roll_.run(cluster, node, drain, changed=pending))


@task(
    help={
        "check": "Dire seulement ce qui est plus récent ; code 1 s'il y en a.",
        "drain": "Secondes laissées aux clients pour quitter un PgBouncer.",
    }
)
def update(_c: Context, check: bool = False, drain: int = Whole(DRAIN_SECONDS)) -> None:
    """Mettre à jour les paquets des images, sans erreur.

    Dit quels paquets ont une version plus récente, refait les images, puis remplace nœud par
    nœud, comme « invoke roll ». Sans Internet, prend celles d'un bundle plus récent.
    """
    resume = "« invoke update » reprend où il en était"
    with operator(resume), contextlib.nullcontext() if check else alone("update"):
        cluster = current_cluster()
        engine.require()
        pki.require(cluster)
        steps = Steps()
        news = update_.look(cluster, steps)
        update_.show(news)
        if news and check:
            raise Exit("", code=1)
        if news:
            update_.run(cluster, steps, news, drain)
