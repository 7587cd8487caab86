"""Judge the PostgreSQL version of an image by one rule, for a new cluster and for `upgrade`."""

from __future__ import annotations

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import warn
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import Confined
from citadelle.deploy import images
from citadelle.deploy.images import freshness, indexes
from citadelle.model.cluster import Cluster
from citadelle.model.settings import Settings, majors
from citadelle.observe.operations import upgrade_state


def require_next(before: str, version: str) -> None:
    """Raise CitadelleError if an upgrade skips a version: its image lacks the former programs."""
    skipped = [int(one) for one in majors.MAJORS if int(before) < int(one) < int(version)]
    if skipped:
        raise CitadelleError(
            f"Les images de PostgreSQL {version} n'ouvrent pas les données de PostgreSQL {before} "
            f": lancez d'abord « invoke upgrade --to {min(skipped)} »."
        )


def missing_fixes(cluster: Cluster) -> str | None:
    """Say, in French, which fixes the image's PostgreSQL lacks, why, and what to do; or None."""
    settings = cluster.settings
    image = images.name(cluster.topology, "pg")
    # It prints « postgres (PostgreSQL) 18.7 (Debian 18.7-1) ».
    text = Confined(image).run(f"{settings.pg_bin}/postgres", "--version")
    if not (reason := upgrade_state.flawed(text.partition(") ")[2])):
        return None
    suite = _suite(settings)
    known = freshness.built_from(engine.images.get(image).id)
    index = next((candidate for candidate in known if candidate.suite == suite), None)
    if index is None:
        origin = f"{suite}, de date inconnue (« invoke update --check » la donne)"
        way = "Vérifiez que votre miroir est à jour"
    else:
        origin = str(index)
        way = "Faites mettre ce miroir à jour" if index.expired else "Attendez sa publication"
    if suite == indexes.TESTING:
        way += (
            ", ou donnez une copie datée de testing qui a ces corrections (DEBIAN_TESTING_MIRROR)"
        )
    if settings.pg_packages == "debian":
        way += ", ou prenez le dépôt de PostgreSQL (PG_PACKAGES=pgdg, puis « invoke up »)"
    return f"{reason}. Cette version vient de l'index {origin}. {way}"


def _suite(s: Settings) -> str:
    """Return the suite that brings the fixes of this major version."""
    if s.pg_packages == "pgdg":
        return indexes.PGDG
    return "trixie-security" if s.pg_major == images.DEBIAN_MAJOR else indexes.TESTING


def warn_new_cluster(cluster: Cluster) -> None:
    """Warn that a cluster is about to be created on a version that `upgrade` would refuse."""
    if reason := missing_fixes(cluster):
        after = "Le cluster est créé quand même : « invoke update » le corrigera."
        warn(f"{reason}. {after}")
