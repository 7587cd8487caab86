"""The `certs.*` tasks: issue, renew and check certificates, or have the site's CA sign them."""

from __future__ import annotations

from pathlib import Path

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import task

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.progress import console, plain, table, warn
from citadelle.base.workspace import home
from citadelle.commands.options import IntOption
from citadelle.commands.shared import (
    JSON,
    available_cluster,
    cluster_lock,
    complete_env,
    create_env,
    current_cluster,
    handle_errors,
    write_json,
)

PLANE = {"plane": "« server » (5000, 5001, 6432) ou « admin » (les pages) ; les deux sinon."}
APPLY = "« invoke plan » montre la suite, « invoke up » l'applique ; refaites ensuite le coffre."


@task(name="issue", default=True, help={"detail": "Une ligne par certificat."})
def certs(_c: Context, detail: bool = False) -> None:
    """Émettre les certificats absents ou bientôt expirés."""
    from citadelle import pki
    from citadelle.deploy import operator_files
    from citadelle.model import env
    from citadelle.model.validation import inventory_rules
    from citadelle.observe import show

    with handle_errors(), cluster_lock("certs"):
        if create_env():
            console.print(".env créé (mode 0600), secrets tirés au hasard.")
        if env.create_inventory(home()):
            console.print("machines.yml créé : tout sur cette machine.")
        complete_env()
        cluster = current_cluster()
        warn(*inventory_rules.warnings(cluster.topology))
        issued = pki.ensure(cluster)
        warn(*pki.renewal_warnings(cluster))
        for line in show.issued(issued, detail=detail):
            console.print(f"  {line}")
        console.print(f"{quantity(len(issued), 'certificat émis')}.")
        console.print(f"Autorité des clients : {pki.clients_file(cluster.home)}")
        console.print(f"Leurs entrées : {operator_files.write_pg_service(cluster)}")


@task(name="renew")
def certs_renew(_c: Context) -> None:
    """Renouveler les certificats en fin de vie, sans rien redémarrer.

    Rien d'autre n'est appliqué ; chaque port est vérifié par une poignée de main TLS.
    """
    from citadelle import pki
    from citadelle.apply import executor
    from citadelle.apply.nodes.node_restart import OperationContext
    from citadelle.apply.record import conflicts

    with handle_errors("la même commande reprend où elle en était"), cluster_lock("certs.renew"):
        cluster = available_cluster()
        pki.fingerprint(cluster.home)  # fails without an authority, rather than creating one
        conflicts.refuse_older(cluster)
        issued = pki.ensure(cluster)
        executor.apply_online(OperationContext(cluster), certificates=True)
        absence = cluster.topology.absence
        where = " sur les autres nœuds" if absence.names else ""
        console.print(f"{quantity(len(issued), 'certificat émis')} ; tous sont en service{where}.")
        warn(*pki.renewal_warnings(cluster))
        if silent := ", ".join(absence.silent):
            raise CitadelleError(
                f"Fait, sauf sur {silent}, qui ne répond pas : relancez à son retour."
            )


@task(
    name="timer",
    help={
        "to": "Dossier des unités ; /etc/systemd/system sinon.",
        "identity": "Clé privée du timer, quand les secrets sont chiffrés.",
        "ssh-key": "Clé SSH du timer, sans phrase de passe, pour joindre les serveurs.",
    },
)
def certs_timer(
    _c: Context, to: str = "/etc/systemd/system", identity: str = "", ssh_key: str = ""
) -> None:
    """Écrire le timer systemd qui lance « invoke certs.renew » chaque jour."""
    from citadelle.deploy import operator_files

    with handle_errors():
        cluster, key = current_cluster(), Path(identity).absolute() if identity else None
        login_key = Path(ssh_key).absolute() if ssh_key else None
        warnings = [
            operator_files.check_timer_identity(cluster.home, key),
            operator_files.check_timer_ssh_key(cluster, login_key),
        ]
        warn(*filter(None, dict.fromkeys(warnings)))
        service, timer = operator_files.write_renewal(cluster, Path(to), key, login_key)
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


@task(name="check", help={"days": "Signaler ce qui expire dans ce nombre de jours.", **JSON})
def certs_check(_c: Context, days: int = IntOption(15), json: bool = False) -> None:
    """Contrôler chaînes, noms, clés et dates ; code 1 si un défaut."""
    from citadelle import pki

    with handle_errors():
        cluster = current_cluster()
        found = pki.problems(cluster, days)
        if json:
            write_json({"problems": [str(one) for one in found]})
        elif found:
            for problem in found:
                console.print(f"[red]✘[/] {problem}")
        else:
            console.print(f"{len(pki.rows(cluster))} certificats en règle.")
        if found:
            raise Exit(f"{quantity(len(found), 'défaut')}.", code=1)


@task(
    name="request",
    help={
        "leaves": "Une demande par serveur, au lieu d'une autorité intermédiaire.",
        "subject": "Ce que le site exige dans le sujet, sans CN : « O=CHU Exemple,C=FR ».",
        "to": "Dossier des demandes ; build/demandes sinon.",
        **PLANE,
    },
)
def certs_request(
    _c: Context, leaves: bool = False, plane: str = "", subject: str = "", to: str = ""
) -> None:
    """Écrire les demandes de signature pour l'autorité du site.

    Rien ne change dans le cluster, et les clés restent dans build/pki. Voir docs/certificats.md.
    """
    from citadelle.pki.site import csr, folder

    with handle_errors("relancez la même commande"), cluster_lock("certs.request"):
        cluster = current_cluster()
        planes = _planes(plane)
        target = Path(to) if to else cluster.home.build / "demandes"
        for path in csr.write(cluster, planes, target, subject, leaves=leaves):
            console.print(plain(f"  {path}"), soft_wrap=True)
        for one in planes:
            specs = folder.endpoint_specs(cluster.topology, one)
            names = dict.fromkeys(name for spec in specs for name in (*spec.dns, *spec.ips))
            console.print(plain(f"Noms à permettre pour {one} : {', '.join(names)}"))
        console.print("Faites-les signer, puis « invoke certs.import --file RÉPONSE ».")


@task(
    name="import",
    iterable=["file"],
    help={"file": "Fichier PEM, DER ou PKCS#7, ou dossier ; à répéter, racine comprise."},
)
def certs_import(_c: Context, file: list[str]) -> None:
    """Contrôler et garder ce que l'autorité du site a signé.

    Dans n'importe quel ordre ; au moindre défaut, rien n'est écrit. « invoke up » les livre.
    """
    from citadelle import pki
    from citadelle.pki import policy
    from citadelle.pki.site import imports

    with handle_errors("relancez la même commande"), cluster_lock("certs.import"):
        if not file:
            raise CitadelleError("--file : donnez les certificats signés, et leur chaîne.")
        cluster = current_cluster()
        grid = table("Signés par le site", "Autorité", "Nom", "Racine", "Fin")
        for plane, signed in imports.run(cluster, [Path(one) for one in file]).items():
            for name, chain in signed.items():
                end = min(one.not_valid_after_utc for one in chain)
                grid.add_row(plane, name, plain(policy.subject(chain[-1])), f"{end:%d/%m/%Y}")
        pki.require(cluster)
        console.print(grid)
        warn(*pki.renewal_warnings(cluster))
        console.print(f"Autorité des clients : {pki.clients_file(cluster.home)}", soft_wrap=True)
        console.print(APPLY)


@task(name="revert", help=PLANE)
def certs_revert(_c: Context, plane: str = "") -> None:
    """Revenir à l'autorité de Citadelle, au prochain « invoke up ».

    Les clés restent : les mêmes certificats du site peuvent être importés de nouveau.
    """
    from citadelle import pki
    from citadelle.pki.site import activation, folder
    from citadelle.pki.site.folder import Folder

    with handle_errors("relancez la même commande"), cluster_lock("certs.revert"):
        cluster = current_cluster()
        every = (Folder(cluster.home, one) for one in _planes(plane))
        used = [one for one in every if one.read(folder.WANTED) or one.read(folder.SERVED)]
        for one in used:
            activation.set_wanted(cluster, one, {})
            authority = pki.clients_file(cluster.home, one.plane)
            warn(f"{one.plane} : ses clients devront connaître {authority}.")
        console.print(APPLY if used else "Rien à faire : le site n'a rien signé ici.")


def _planes(named: str) -> tuple[str, ...]:
    from citadelle.pki.site.folder import PLANES

    if named and named not in PLANES:
        raise CitadelleError(f"--plane {named} : seuls {' et '.join(PLANES)} sont vus du site.")
    return (named,) if named else PLANES
