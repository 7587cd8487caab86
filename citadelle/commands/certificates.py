"""The `certs.*` tasks: issue, renew and check certificates, or have the site's CA sign them."""

from __future__ import annotations

from pathlib import Path

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import task

from citadelle.base.numbers import quantity
from citadelle.base.progress import console
from citadelle.base.workspace import home
from citadelle.commands.numbers import IntOption
from citadelle.commands.shared import (
    JSON,
    cluster_lock,
    complete_env,
    create_env,
    current_cluster,
    handle_errors,
    warn,
    write_json,
)


@task(name="issue", default=True, help={"detail": "Une ligne par certificat."})
def certs(_c: Context, detail: bool = False) -> None:
    """Émettre les certificats absents ou bientôt expirés."""
    from citadelle import pki
    from citadelle.deploy import services
    from citadelle.model import env
    from citadelle.model.env import env_file
    from citadelle.model.validation import inventory_rules
    from citadelle.observe import show

    with handle_errors(), cluster_lock("certs"):
        if create_env():
            console.print(".env créé (mode 0600), secrets tirés au hasard.")
        if env_file.outdated(home().env_file)[1]:
            current_cluster()  # validate first, while the earlier release can still read the file
        if env.create_inventory(home()):
            console.print("machines.yml créé : tout sur cette machine.")
        if env.needs_migration(home()):
            complete_env()
        cluster = current_cluster()
        warn(inventory_rules.warnings(cluster.topology))
        issued = pki.ensure(cluster)
        warn(pki.renewal_warnings(cluster))
        for line in show.issued(issued, detail=detail):
            console.print(f"  {line}")
        console.print(f"{quantity(len(issued), 'certificat émis')}.")
        console.print(f"Autorité des clients : {pki.clients_file(cluster.home)}")
        console.print(f"Leurs entrées : {services.write_pg_service(cluster)}")


@task(name="renew")
def certs_renew(_c: Context) -> None:
    """Renouveler les certificats en fin de vie, sans rien redémarrer.

    Rien d'autre n'est appliqué ; chaque port est vérifié par une poignée de main TLS.
    """
    from citadelle import pki
    from citadelle.apply import applied, executor
    from citadelle.apply.nodes.node_restart import OperationContext

    with handle_errors("la même commande reprend où elle en était"), cluster_lock("certs.renew"):
        cluster = current_cluster()
        pki.fingerprint(cluster.home)  # fails without an authority, rather than creating one
        applied.refuse_older(cluster)
        issued = pki.ensure(cluster)
        executor.apply_online(OperationContext(cluster), certificates=True)
        console.print(f"{quantity(len(issued), 'certificat émis')} ; tous sont en service.")
        warn(pki.renewal_warnings(cluster))


@task(name="timer", help={"to": "Dossier des unités ; /etc/systemd/system sinon."})
def certs_timer(_c: Context, to: str = "/etc/systemd/system") -> None:
    """Écrire le timer systemd qui lance « invoke certs.renew » chaque jour."""
    from citadelle.deploy import systemd

    with handle_errors():
        service, timer = systemd.write_renewal(current_cluster(), Path(to))
        console.print(
            f"Écrits : {service}, {timer}.\nPour l'activer : systemctl daemon-reload && "
            f"systemctl enable --now {timer.name}",
            soft_wrap=True,
        )


@task(name="list", help={"detail": "Aussi les usages et l'empreinte.", **JSON})
def certs_list(_c: Context, detail: bool = False, json: bool = False) -> None:
    """Montrer chaque certificat : autorité, noms, fin."""
    from citadelle import pki
    from citadelle.observe import show

    with handle_errors():
        rows = pki.rows(current_cluster())
        if json:
            write_json({"certificates": [vars(row) for row in rows]})
        else:
            console.print(show.certificates(rows, detail=detail))


@task(name="check", help={"days": "Signaler ce qui expire dans ce nombre de jours."})
def certs_check(_c: Context, days: int = IntOption(15)) -> None:
    """Contrôler chaînes, noms, clés et dates ; code 1 si un défaut."""
    from citadelle import pki

    with handle_errors():
        cluster = current_cluster()
        found = pki.problems(cluster, days)
        for problem in found:
            console.print(f"[red]✘[/] {problem}")
        if found:
            raise Exit(f"{quantity(len(found), 'défaut')}.", code=1)
        console.print(f"{len(pki.rows(cluster))} certificats en règle.")
