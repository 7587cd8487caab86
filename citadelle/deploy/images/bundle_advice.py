"""Tell a site without Internet what to export, when its bundle lacks an image that it needs."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from itertools import product

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.deploy import images
from citadelle.deploy.images import availability, indexes
from citadelle.model.settings import Settings
from citadelle.model.settings.majors import MAJORS


def require_mirror(settings: Settings, stages: Sequence[str]) -> None:
    """Refuse to build these stages on a site that has a bundle and reaches no Debian mirror."""
    verified = availability.verified_ids()
    if not verified or settings.debian_mirror:
        return
    if verified.keys() - availability.known():
        raise CitadelleError(
            "Des images du bundle ont été supprimées de ce poste. Relancez airgap-install "
            "(docs/airgap.md), ou nommez un miroir par DEBIAN_MIRROR dans .env."
        )
    brought = {images.stage_of(name): name for name in verified}
    try:
        indexes.read(brought["etcd"])
    except CitadelleError:
        raise CitadelleError(_advice(settings, stages, brought["pg"])) from None


def _advice(settings: Settings, stages: Sequence[str], pg_image: str) -> str:
    wanted = _image_variables(settings)
    exported = _exporter_variables(settings, pg_image)
    lines = [
        f"Le bundle n'a pas les images que demande ce cluster ({', '.join(stages)}), et aucun "
        "miroir Debian ne répond pour les construire."
    ]
    if differing := [line for line in exported if line not in wanted]:
        lines.append(
            f"Pour employer celles qu'il a, écrivez {' et '.join(differing)} dans .env, puis "
            "relancez."
        )
    lines.append(
        "Pour obtenir les bonnes, mettez ces lignes dans le .env de la machine connectée, lancez-y "
        "« invoke certs airgap.export », puis installez ce bundle ici (docs/airgap.md) :"
    )
    return "\n".join([*lines, *(f"  {line}" for line in wanted)])


def _image_variables(settings: Settings) -> list[str]:
    """Return the lines of .env that decide which images of a bundle a cluster takes."""
    return [
        f"PG_MAJOR={settings.pg_major}",
        f"PG_EXTENSIONS={','.join(settings.pg_extensions)}",
        f"PG_PACKAGES={settings.pg_packages}",
    ]


def _exporter_variables(settings: Settings, pg_image: str) -> list[str]:
    """Return the lines of .env that give this image's name; none if its sources are not ours."""
    label = engine.images.get(pg_image).labels.get(images.EXTENSIONS_LABEL)
    extensions = tuple(label.split(",")) if label else ()
    for major, source in product(MAJORS, ("debian", "pgdg")):
        exporter = replace(settings, pg_major=major, pg_packages=source, pg_extensions=extensions)
        if images.bundle_name("pg", images.edition_of(pg_image), exporter) == pg_image:
            return _image_variables(exporter)
    return []
