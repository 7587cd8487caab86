"""The server tasks: check and prepare machines, list their flows, drain, reboot and resume them."""

from __future__ import annotations

import sys
from itertools import groupby

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import task

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, plain
from citadelle.commands.shared import ask_secret, current_cluster, handle_errors


@task(name="check")
def machines_check(_c: Context) -> None:
    """Dire si chaque machine peut porter le cluster ; code 1 sinon.

    SSH, droits, Docker, horloge, mémoire, disque, ports libres, et chemins d'une machine à
    l'autre. Rien n'y est installé ni changé.
    """
    from citadelle.machines import fitness

    with handle_errors("rien n'a été changé"):
        found = fitness.check(current_cluster(), Steps())
        console.print(fitness.as_table(found))
        if any(one.problems for one in found.values()):
            raise Exit("", code=1)


@task(name="prepare", help={"yes": "Ne pas demander de confirmation."})
def machines_prepare(_c: Context, yes: bool = False) -> None:
    """Installer Docker, et l'arrêt ordonné des nœuds par systemd.

    Si sudo demande un mot de passe, il est lu au clavier, ou sur l'entrée standard.
    """
    from citadelle.clients import sudo
    from citadelle.machines import prepare

    with handle_errors("relancez la même commande, qui reprend où elle en était"):
        missing = prepare.plans([*current_cluster().topology.machines])
        if not missing:
            console.print("Rien à faire : chaque machine a un Docker qui répond.")
            return
        for machine, plan in missing.items():
            console.print(f"[bold]{machine.name}[/]\n{plain(plan)}")
        if not yes and input("Continuer ? [o/N] ").strip().lower()[:1] not in ("o", "y"):
            raise Exit("Rien n'a été changé.", code=2)
        prepare.install(sudo.obtain_sudo(missing, ask_secret), Steps())


@task(help={"form": "csv, nftables ou firewalld ; un tableau sinon."})
def flows(_c: Context, form: str = "") -> None:
    """Dire quels ports ouvrir, sur quelle machine, à qui.

    Exemple : invoke flows --form csv > flux.csv
    """
    from citadelle.machines import matrix
    from citadelle.model.network.firewall import open_ports_with_vip

    firewalls = {"nftables": matrix.nftables, "firewalld": matrix.firewalld}
    with handle_errors():
        found = open_ports_with_vip(current_cluster().topology)
        if not form:
            console.print(matrix.as_table(found))
        elif form == "csv":
            sys.stdout.write(matrix.as_csv(found))
        elif form in firewalls:
            ruled = (endpoint for endpoint in found if endpoint.ruled)
            for _, rows in groupby(ruled, key=lambda endpoint: endpoint.machine):
                sys.stdout.write(firewalls[form]([*rows]))
        else:
            raise CitadelleError(f"« {form} » : attendu csv, {', '.join(firewalls)}.")
