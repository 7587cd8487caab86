"""The tasks that request, import and revert certificates signed by the site's authority."""

from __future__ import annotations

from pathlib import Path

from invoke.context import Context
from invoke.tasks import task

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import console, plain, table
from citadelle.commands.shared import cluster_lock, current_cluster, handle_errors, warn

PLANE = {"plane": "« server » (5000, 5001, 6432) ou « admin » (les pages) ; les deux sinon."}
APPLY = "« invoke plan » montre la suite, « invoke up » l'applique ; refaites ensuite le coffre."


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

    Rien ne change dans le cluster, et les clés restent dans build/pki. Voir docs/autorite.md.
    """
    from citadelle.pki.site import folder, requests

    with handle_errors("relancez la même commande"), cluster_lock("certs"):
        cluster, planes = current_cluster(), _planes(plane)
        target = Path(to) if to else cluster.home.build / "demandes"
        for path in requests.write(cluster, planes, target, subject, leaves=leaves):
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

    with handle_errors("relancez la même commande"), cluster_lock("certs"):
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
        warn(pki.renewal_warnings(cluster))
        console.print(f"Autorité des clients : {pki.clients_file(cluster.home)}", soft_wrap=True)
        console.print(APPLY)


@task(name="revert", help=PLANE)
def certs_revert(_c: Context, plane: str = "") -> None:
    """Revenir à l'autorité de Citadelle, au prochain « invoke up ».

    Les clés restent : les mêmes certificats du site peuvent être importés de nouveau.
    """
    from citadelle import pki
    from citadelle.pki.site import folder, service
    from citadelle.pki.site.folder import Folder

    with handle_errors("relancez la même commande"), cluster_lock("certs"):
        cluster = current_cluster()
        every = (Folder(cluster.home, one) for one in _planes(plane))
        used = [one for one in every if one.read(folder.WANTED) or one.read(folder.SERVED)]
        for one in used:
            service.set_wanted(cluster, one, {})
            authority = pki.clients_file(cluster.home, one.plane)
            warn([f"{one.plane} : ses clients devront connaître {authority}."])
        console.print(APPLY if used else "Rien à faire : le site n'a rien signé ici.")


def _planes(named: str) -> tuple[str, ...]:
    from citadelle.pki.site.folder import PLANES

    if named and named not in PLANES:
        raise CitadelleError(f"--plane {named} : seuls {' et '.join(PLANES)} sont vus du site.")
    return (named,) if named else PLANES
