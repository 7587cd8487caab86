"""The `watch.*` tasks: send a test alert, silence an alert, export checks for Nagios."""

from __future__ import annotations

import sys

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import task

from citadelle.base.progress import Steps, console
from citadelle.commands.options import IntOption
from citadelle.commands.shared import current_cluster, handle_errors


@task(name="try")
def watch_try(_c: Context) -> None:
    """Envoyer une alerte d'essai ; code 1 si un destinataire ne l'a pas prise."""
    from citadelle.observe import alerts

    with handle_errors():
        cluster = current_cluster()
        with Steps().step("Alerte d'essai"):
            found = alerts.send_test(cluster)
        for receiver, delivered in found.items():
            refused = "refusé (« invoke logs --node watch1-alerts »)"
            console.print(f"{receiver} : {'parti' if delivered else refused}")
        if not all(found.values()):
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
        alerts.silence(current_cluster(), alert, hours, why)
        console.print(f"« {alert} » ne part plus pendant {hours} h ; la page la montre encore.")


@task(name="checks")
def watch_checks(_c: Context) -> None:
    """Écrire de quoi suivre les alertes depuis Nagios.

    Exemple : invoke watch.checks > citadelle.cfg
    """
    from citadelle.observe import alerts

    with handle_errors():
        sys.stdout.write(alerts.nagios_config(current_cluster()))
