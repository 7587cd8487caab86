"""The `airgap.*` tasks, which gather packages and bundles for a network without Internet access."""

from __future__ import annotations

from invoke.context import Context
from invoke.tasks import task

from citadelle.base.progress import Steps
from citadelle.commands.shared import current_cluster, handle_errors

RESUME = "relancez la même commande, qui reprend où elle en était"


@task(
    name="rpms",
    help={
        "el": "Version majeure de la famille RHEL : 8, 9 ou 10.",
        "arch": "x86_64 ou aarch64.",
        "pg": "Version majeure de PostgreSQL.",
        "download": "Télécharger, vérifier, et faire un dépôt pour dnf.",
        "depots": "Autre fichier de dépôts que config/airgap/depots.yml.",
        "to": "Dossier où écrire, à la place de dist/rpms.",
    },
)
def airgap_rpms(
    _c: Context,
    el: str = "9",
    arch: str = "x86_64",
    pg: str = "17",
    download: bool = False,
    depots: str = "",
    to: str = "",
) -> None:
    """Choisir et prendre les RPM d'une machine RHEL."""
    from citadelle.airgap import rpms
    from citadelle.airgap.rpms import dnf
    from citadelle.clients import engine
    from citadelle.deploy.images import image_build

    with handle_errors(RESUME):
        request = rpms.parse_request(el, arch, pg, depots, to)
        settings = current_cluster().settings
        engine.require()
        with Steps().step("Image de dnf"):
            image = image_build.build_standalone(settings, dnf.SOURCES)
        rpms.report(request, rpms.run(request, image, fetch=download))


@task(name="wheels", help={"to": "Dossier où écrire, à la place de dist/wheels."})
def airgap_wheels(_c: Context, to: str = "") -> None:
    """Prendre les paquets Python (wheels) pour des machines sans Internet."""
    from citadelle import pki
    from citadelle.airgap import wheels
    from citadelle.clients import engine

    with handle_errors(RESUME):
        cluster = current_cluster()
        engine.require()
        pki.require(cluster)
        wheels.report(wheels.run(cluster, to, Steps()))


@task(
    name="export",
    help={
        "to": "Dossier où écrire le bundle, à la place de dist.",
        "only": "Parts à mettre : repository,manual,wheels,images,debian,rpms,sbom.",
        "tar": "Écrire aussi le bundle en un seul fichier .tar.",
        "key": "Clé de signature (Ed25519, PEM), à la place de build/airgap/citadelle.key.",
    },
)
def airgap_export(
    _c: Context, to: str = "", only: str = "", tar: bool = False, key: str = ""
) -> None:
    """Faire le bundle signé qui part sur la machine sans Internet."""
    from citadelle import pki
    from citadelle.airgap import export
    from citadelle.clients import engine

    with handle_errors(RESUME):
        cluster = current_cluster()
        engine.require()
        pki.require(cluster)
        steps = Steps()
        request = export.parse_request(cluster, to, only, tar, key)
        export.report(export.run(request, steps), steps)
