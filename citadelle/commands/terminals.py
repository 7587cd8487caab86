"""The interactive tasks (psql, etcdctl, patronictl, sh), which use the operator's certificates."""

from __future__ import annotations

import shlex
import sys

from invoke.context import Context
from invoke.tasks import task

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import console
from citadelle.base.workspace import ROOT
from citadelle.commands.shared import (
    current_cluster,
    exit_with,
    handle_errors,
    require_container,
    run_in_toolbox,
)

# PostgreSQL evaluates index predicates, views and defaults with the caller's privileges
# (tests/security/test_borrowed_rights.py).
WARNING = (
    "Superutilisateur : pour administrer. Lire ici une table ou une vue de l'application exécute "
    "son code avec vos droits ; ses données se lisent par « invoke psql »."
)


@task(
    help={
        "path": "pooled, pooled_ro, pooled_session, rw, ro, ou superuser (primaire).",
        "base": "Une autre base que APP_DATABASE (que postgres, pour le superutilisateur).",
        "user": "Un autre rôle que le propriétaire de la base.",
    }
)
def psql(_c: Context, path: str = "pooled_session", base: str = "", user: str = "") -> None:
    """Ouvrir psql : pooler, 5000, 5001 ou superutilisateur.

    psql demande le mot de passe de tout autre rôle que APP_USER. La trace d'audit nomme
    l'exploitant d'une session de superutilisateur.
    """
    from citadelle.clients import postgres
    from citadelle.clients.patroni import Patroni
    from citadelle.model.env import keyring
    from citadelle.observe import show, trail

    with handle_errors():
        if user and path == "superuser":
            raise CitadelleError("--user ne va pas avec --path superuser : prenez --path rw.")
        cluster = current_cluster()
        if path == "superuser":
            leader = Patroni(cluster).require_leader()
            if sys.stdin.isatty():
                console.print(f"[yellow]⚠[/] {WARNING}")
            argv = postgres.psql_argv(cluster.topology, database=base or "postgres")
            # Pass the name in the environment, so that it survives `\connect`.
            _enter(
                cluster.topology.container(leader),
                *argv,
                PGAPPNAME=keyring.application_name(cluster.home, trail.operator_application_name()),
            )
        elif path.startswith("pooled") and user in cluster.settings.catalog.ldap_accounts:
            raise CitadelleError(
                f"« {user} » est un rôle de l'annuaire, que PgBouncer refuse : --path rw, ou ro."
            )
        else:
            run_in_toolbox("psql", *show.psql_arguments(cluster.topology, path, base, user))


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
        cluster = current_cluster()
        if node == "tools":
            run_in_toolbox("bash")
        require_container(cluster, node)
        _enter(cluster.topology.container(node), "bash")


@task(help={"check": "Dire seulement ce qui est présent ou manque.", "dry_run": "Ne rien faire."})
def tools(c: Context, check: bool = False, dry_run: bool = False) -> None:
    """Installer les outils de diagnostic hors conteneurs."""
    option = "--check" if check else "--dry-run" if dry_run else ""
    script = shlex.quote(str(ROOT / "scripts" / "install_local_tools.sh"))
    c.run(f"bash {script} {option}", pty=sys.stdin.isatty())


def _enter(container: str, *argv: str, **environment: str) -> None:
    from citadelle.clients import engine

    line = engine.exec_command(
        container, *argv, stdin=True, terminal=sys.stdin.isatty(), environment=environment
    )
    exit_with(engine.interactive(line))
