"""Sessions Nox de Citadelle : ce qui se vérifie sans Docker, chaque couche, puis l'ensemble.

`nox` seul : lint, types, unit (sans Docker). `nox -s etcd patroni haproxy pgbouncer` : les couches
du cluster en marche. `nox -s verify` : le cœur de tout, sur le cluster de ce dossier.
"""

from __future__ import annotations

import os
import platform
import shlex
import shutil
import sys
from pathlib import Path

import nox

nox.needs_version = ">=2025.2.9"
nox.options.sessions = ["lint", "types", "unit"]
# ./bootstrap has made the one environment from the hashed lock: a session adds nothing to it,
# so that what is tested is what is used, with or without a network.
nox.options.default_venv_backend = "none"

LOCK_FILES = (
    "requirements.lock",
    "docker/patroni/requirements.lock",
    "tests/applications/image/requirements.lock",
)


def _python(session: nox.Session, *argv: str) -> None:
    # After Ctrl-C, Nox would kill pytest before its fixtures remove their cluster.
    session.run(sys.executable, "-m", *argv, interrupt_timeout=None)


def _layer(session: nox.Session, name: str, *options: str) -> None:
    _python(session, "pytest", f"tests/{name}", *options, *session.posargs)


@nox.session(tags=["static"])
def lint(session: nox.Session) -> None:
    """Style : ruff (règles et mise en forme), sens des imports, shellcheck."""
    _python(session, "ruff", "check", ".")
    _python(session, "ruff", "format", "--check", ".")
    session.run("lint-imports", "--no-logo", "--no-cache", external=True)
    found = (*Path("docker").rglob("*"), *Path("scripts/server").iterdir())
    programs = (path for path in found if path.is_file() and not path.suffix)
    scripts = ["bootstrap", ".ci/run", ".ci/unit", *map(str, sorted(Path("scripts").glob("*.sh")))]
    scripts += sorted(str(path) for path in programs if path.read_bytes().startswith(b"#!/bin/"))
    scripts += sorted(map(str, Path("citadelle").rglob("*.sh")))
    # The lock file has shellcheck for x86_64 only.
    if platform.machine() != "x86_64" and not shutil.which("shellcheck"):
        session.warn(
            "Les scripts ne sont pas vérifiés, car shellcheck manque : « apt-get install "
            "shellcheck », ou « dnf install ShellCheck »."
        )
        return
    session.run("shellcheck", *scripts, external=True)


@nox.session(tags=["static"])
def types(session: nox.Session) -> None:
    """Types : mypy strict sur les sources, sauf les quatre fichiers qu'exclut pyproject.toml."""
    _python(session, "mypy")


@nox.session
def unit(session: nox.Session) -> None:
    """Tests unitaires, sans Docker, sur tous les processeurs."""
    if runner := os.environ.get("CITADELLE_UNIT_RUNNER"):  # .ci/run changes account this way
        session.run(runner, *session.posargs, external=True, interrupt_timeout=None)
        return
    # Kept, the tests' folders would take 300 MB, which a later run spends ten seconds deleting.
    retention = "--override-ini=tmp_path_retention_policy=failed"
    _layer(session, "unit", "--numprocesses=logical", "--dist=worksteal", retention)


@nox.session(default=False, tags=["cluster"])
def etcd(session: nox.Session) -> None:
    """Couche etcd : quorum, mTLS, droits."""
    _layer(session, "etcd")


@nox.session(default=False, tags=["cluster"])
def patroni(session: nox.Session) -> None:
    """Couche PostgreSQL et Patroni : rôles, API REST, pg_hba, réglages."""
    _layer(session, "patroni")


@nox.session(default=False, tags=["cluster"])
def haproxy(session: nox.Session) -> None:
    """Couche HAProxy : entrées, passerelles, tunnel, vraie adresse du client."""
    _layer(session, "haproxy")


@nox.session(default=False, tags=["cluster"])
def pgbouncer(session: nox.Session) -> None:
    """Couche PgBouncer : TLS, authentification, partage des connexions."""
    _layer(session, "pgbouncer")


@nox.session(default=False, tags=["cluster"])
def e2e(session: nox.Session) -> None:
    """Bout en bout : une application réelle, et ce que voit l'exploitant."""
    _layer(session, "e2e", "-m", "not slow")


@nox.session(default=False, tags=["cluster"])
def clients(session: nox.Session) -> None:
    """Vrais pilotes, comparés à un PostgreSQL ordinaire ; « -- -m essential » : le cœur."""
    _layer(session, "clients")


@nox.session(default=False, tags=["cluster"])
def watch(session: nox.Session) -> None:
    """Supervision : sources, alertes, et la page dans un vrai navigateur."""
    _layer(session, "watch")


@nox.session(default=False, tags=["cluster"])
def security(session: nox.Session) -> None:
    """Sécurité : chaque port, les conteneurs, les secrets ; rien n'est cassé."""
    _layer(session, "security", "-m", "not disruptive")


@nox.session(default=False, tags=["cluster"])
def attacks(session: nox.Session) -> None:
    """Attaques, sur une copie : ce qui circule, les flots, chaque promesse cassée pour voir."""
    _layer(session, "security", "-m", "disruptive")


@nox.session(default=False, tags=["cluster"])
def chaos(session: nox.Session) -> None:
    """Charge, bascule, pannes, sur un cluster à part ; « -- -m disruptive » : toutes."""
    _layer(session, "resilience", "-m", "not slow")


@nox.session(default=False, tags=["cluster"])
def multidc(session: nox.Session) -> None:
    """Deux centres de données, sur un cluster à part ; « -- -m disruptive » : tout."""
    _layer(session, "multidc", "-m", "not slow")


@nox.session(default=False, tags=["cluster"])
def backup(session: nox.Session) -> None:
    """Sauvegardes, sur un cluster à part : restaurer, pannes du dépôt, voleurs."""
    _layer(session, "backup")


@nox.session(default=False, tags=["cluster"])
def current(session: nox.Session) -> None:
    """Secrets et autorités remplacés sous charge, sur un cluster à part."""
    _layer(session, "current")


@nox.session(default=False, tags=["cluster"])
def databases(session: nox.Session) -> None:
    """databases.yml, sur un cluster à part : rôles, extensions, cinquante bases, CDC, copies."""
    _layer(session, "databases")


@nox.session(default=False, tags=["cluster"])
def site(session: nox.Session) -> None:
    """Ce qu'a le site, sur un cluster à part : disques, autorité, annuaire, DNS, TLS 1.2."""
    _layer(session, "site")


@nox.session(default=False, tags=["cluster"])
def busy(session: nox.Session) -> None:
    """Sous charge mixte, sur un cluster à part : failover, roll, PITR, perte d'un centre."""
    _layer(session, "busy", "-m", "not slow", "--durations=8")


@nox.session(default=False, tags=["cluster"])
def compat(session: nox.Session) -> None:
    """Mise à niveau : deux clusters passent à ce commit, et chaque ancien format s'ouvre."""
    _layer(session, "compat")


@nox.session(default=False, tags=["cluster"])
def applications(session: nox.Session) -> None:
    """Orthanc, Synapse, Tryton et Django, sur un cluster à part : installés, puis une bascule."""
    _layer(session, "applications")


@nox.session(default=False, tags=["cluster"])
def sanitizers(session: nox.Session) -> None:
    """Notre code C sous ASan et UBSan : tests du pooler sur un cluster à part, messages altérés."""
    _layer(session, "sanitizers")


@nox.session(default=False)
def airgap_rpms(session: nox.Session) -> None:
    """RPM, roues, paquets Debian, images, bundle : vrais paquets faits sur place."""
    _layer(session, "airgap")


@nox.session(default=False, tags=["cluster"])
def airgap(session: nox.Session) -> None:
    """Sans Internet : du bundle à un cluster isolé ; « -- -m slow » : verify, trois serveurs."""
    _layer(session, "offline", "-m", "not slow", "--durations=12")


@nox.session(default=False, tags=["cluster"])
def engine(session: nox.Session) -> None:
    """Docker de Debian testing, puis Podman seul : up, failover, audit, bundles aller-retour."""
    _layer(session, "engine", "--durations=8")


@nox.session(default=False, tags=["cluster"])
def machines(session: nox.Session) -> None:
    """Serveurs durcis, démarrés sur place : installation, pannes, maintenance, redémarrages."""
    _layer(session, "machines", "-m", "not slow")


@nox.session(default=False, tags=["cluster"])
def options(session: nox.Session) -> None:
    """Toutes les options sur un cluster : update, rotate, node.rebuild, PITR, PRA et retour."""
    _layer(session, "options", "--exitfirst")


@nox.session(default=False, tags=["cluster"])
def lifecycle(session: nox.Session) -> None:
    """Cycle de vie, sur un cluster à part : refus, interruptions, changement de tous les ports."""
    _layer(session, "lifecycle")


@nox.session(default=False, tags=["cluster"])
def life(session: nox.Session) -> None:
    """La vie d'un site, sur un cluster à part : des commandes tirées au hasard, puis tout perdu."""
    _layer(session, "life", "--capture=tee-sys")


@nox.session(default=False)
def verify(session: nox.Session) -> None:
    """Le cœur de tout ; après « -- » : --ci, --changed COMMIT ou --complet, --sandbox, --resume."""
    _python(session, "citadelle.lab.verify.runner", *session.posargs)


@nox.session(default=False)
def coverage(session: nox.Session) -> None:
    """Couverture des branches, sans seuil : de unit, ou de « -- -s unit backup »."""
    _python(session, "coverage", "erase")
    try:
        _python(session, "coverage", "run", "-m", "nox", *(session.posargs or ("-s", "unit")))
    finally:
        _python(session, "coverage", "combine", "--quiet")
        _python(session, "coverage", "report")
        _python(session, "coverage", "html")


@nox.session(default=False)
def locks(session: nox.Session) -> None:
    """Fichiers requirements.lock refaits par uv ; « -- -P NOM » ne met à jour qu'un paquet."""
    if not shutil.which("uv"):
        session.error("uv manque : installez-le (« pipx install uv »), puis relancez.")
    for lock in LOCK_FILES:
        # uv writes its own command in the second line, without the options that upgrade.
        recorded = Path(lock).read_text(encoding="utf-8").splitlines()[1]
        command = shlex.split(recorded.removeprefix("#"))
        session.run(*command, "--quiet", *(session.posargs or ("--upgrade",)), external=True)
