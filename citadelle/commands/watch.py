"""The `watch.*` tasks: send a test alert, silence an alert, export checks for Nagios."""

from __future__ import annotations

import sys

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import task

from citadelle.base.progress import Steps, console, plain
from citadelle.commands.options import IntOption
from citadelle.commands.shared import available_cluster, current_cluster, handle_errors


@task(name="try")
def watch_try(_c: Context) -> None:
    """Envoyer une alerte d'essai ; code 1 si un destinataire ne l'a pas prise."""
    from citadelle.observe import alerts

    with handle_errors():
        cluster = available_cluster()
        with Steps().step("Alerte d'essai"):
            deliveries = alerts.send_test(cluster)
        for delivery in deliveries:
            line = f"{delivery.channel} : {'parti' if delivery.accepted else 'refusé'}"
            if delivery.recipient:
                line += f" pour {delivery.recipient}"
            if not delivery.accepted:
                line += f" (« invoke logs --node {delivery.node}-alerts »)"
            elif cluster.topology.watch_peers(delivery.node):
                line += f" ({delivery.node})"
            console.print(plain(line), soft_wrap=True)
        if not all(delivery.accepted for delivery in deliveries):
            raise Exit("", code=1)


@task(
    name="silence",
    positional=["alert"],
    help={
        "alert": "Son nom, comme sur la page.",
        "hours": "Pendant combien d'heures.",
        "why": "Ce que lira un collègue.",
    },
)
def watch_silence(
    _c: Context, alert: str, hours: int = IntOption(4), why: str = "travaux en cours"
) -> None:
    """Ne plus envoyer une alerte pendant quelques heures.

    Exemple : invoke watch.silence NoeudMuet --hours 8 --why "onduleur en panne"
    """
    from citadelle.observe import alerts

    with handle_errors():
        alerts.silence(available_cluster(), alert, hours, why)
        console.print(f"« {alert} » ne part plus pendant {hours} h ; la page la montre encore.")


@task(name="checks")
def watch_checks(_c: Context) -> None:
    """Écrire de quoi suivre les alertes depuis Nagios.

    Exemple : invoke watch.checks > citadelle.cfg
    """
    from citadelle.observe import alerts

    with handle_errors():
        sys.stdout.write(alerts.nagios_config(current_cluster()))
