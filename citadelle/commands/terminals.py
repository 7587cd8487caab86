"""The interactive tasks (psql, etcdctl, patronictl, sh), which use the operator's certificates."""

from __future__ import annotations

import shlex
import sys

from invoke.context import Context
from invoke.tasks import task

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT
from citadelle.commands.shared import (
    available_cluster,
    exit_with,
    handle_errors,
    require_container,
    run_in_toolbox,
)


@task(
    iterable=["command"],
    help={
        "path": "pooled, pooled_ro, pooled_session, rw, ro, ou superuser (primaire).",
        "base": "Une autre base que APP_DATABASE (que postgres, pour le superutilisateur).",
        "user": "Un autre rôle que le propriétaire de la base.",
        "command": "Lancer cet ordre, puis sortir avec le code de psql ; se répète.",
        "file": "Lancer ce fichier du poste, jusqu'à sa première erreur ; - : l'entrée standard.",
        "node": "Pour le superutilisateur, un autre nœud que le primaire.",
    },
)
def psql(
    _c: Context,
    path: str = "pooled_session",
    base: str = "",
    user: str = "",
    command: list[str] | None = None,
    file: str = "",
    node: str = "",
) -> None:
    """Ouvrir psql : pooler, 5000, 5001 ou superutilisateur.

    psql demande le mot de passe de tout autre rôle que APP_USER. La trace d'audit nomme
    l'exploitant d'une session de superutilisateur.
    """
    from citadelle.commands import psql_session

    with handle_errors("l'ordre en cours peut continuer sur le serveur : voyez « invoke top »"):
        session = psql_session.Session(path, base, user, node, command or [], file)
        exit_with(session.run(available_cluster()))


@task(
    name="etcdctl",
    help={"arguments": "Arguments d'etcdctl, entre guillemets.", "user": "patroni ou root."},
)
def etcdctl(_c: Context, arguments: str = "endpoint status -w table", user: str = "root") -> None:
    """Lancer etcdctl avec le certificat de l'exploitant.

    Exemple : invoke etcdctl --arguments "get --prefix --keys-only /service/citadelle/"
    """
    with handle_errors():
        run_in_toolbox("citadelle-etcdctl", user, *split_arguments(arguments))


def split_arguments(text: str) -> list[str]:
    """Split arguments as a shell would; raise CitadelleError for an unclosed quote."""
    try:
        return shlex.split(text)
    except ValueError:
        raise CitadelleError(f"« {text} » : guillemet jamais refermé.") from None


@task(help={"arguments": "Arguments de patronictl, entre guillemets."})
def patronictl(_c: Context, arguments: str = "list") -> None:
    """Lancer patronictl avec le certificat de l'exploitant."""
    with handle_errors():
        run_in_toolbox(
            "patronictl", "-c", "/etc/citadelle/patronictl.yml", *split_arguments(arguments)
        )


@task(help={"node": "Conteneur : etcd1, pg1, pg1-gw, haproxy1, pgbouncer1, tools."})
def sh(_c: Context, node: str) -> None:
    """Ouvrir un shell dans un conteneur."""
    with handle_errors():
        cluster = available_cluster()
        if node == "tools":
            run_in_toolbox("bash")
        require_container(cluster, node)
        _enter(cluster.topology.container(node), "bash")


@task(
    help={
        "check": "Dire seulement ce qui est présent ou manque.",
        "dry_run": "Dire ce qui serait installé, sans rien changer.",
    }
)
def tools(c: Context, check: bool = False, dry_run: bool = False) -> None:
    """Installer les outils de diagnostic hors conteneurs."""
    option = "--check" if check else "--dry-run" if dry_run else ""
    script = shlex.quote(str(ROOT / "scripts" / "install_local_tools.sh"))
    c.run(f"bash {script} {option}", pty=sys.stdin.isatty())


def _enter(container: str, *argv: str) -> None:
    from citadelle.clients import engine

    line = engine.exec_command(container, *argv, stdin=True, terminal=sys.stdin.isatty())
    exit_with(engine.interactive(line))
