"""Run psql in a container, for an operator at a terminal or for a script."""

from __future__ import annotations

import shutil
import subprocess
import sys
from contextlib import suppress
from dataclasses import dataclass
from io import BytesIO
from pathlib import Path
from typing import IO, cast

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import warn
from citadelle.clients import engine, postgres
from citadelle.clients.patroni import Patroni
from citadelle.commands.shared import ask_secret
from citadelle.deploy import compose
from citadelle.model.cluster import Cluster
from citadelle.model.env import keyring
from citadelle.observe import show, trail

# PostgreSQL evaluates index predicates, views and defaults with the caller's privileges
# (tests/security/test_borrowed_rights.py).
WARNING = (
    "Superutilisateur : pour administrer. Lire ici une table ou une vue de l'application exécute "
    "son code avec vos droits ; ses données se lisent par « invoke psql »."
)


@dataclass(frozen=True)
class Session:
    """The options of `invoke psql`."""

    path: str
    base: str
    user: str
    node: str
    commands: list[str]
    file: str

    def __post_init__(self) -> None:
        """Refuse the options that do not go together."""
        if self.user and self.path == "superuser":
            raise CitadelleError("--user ne va pas avec --path superuser : prenez --path rw.")
        if self.node and self.path != "superuser":
            raise CitadelleError("--node ne va qu'avec --path superuser ; sinon prenez --path ro.")
        if self.commands and self.file:
            raise CitadelleError("Donnez --command ou --file, mais pas les deux.")

    def run(self, cluster: Cluster) -> int:
        """Run psql, and return its exit code."""
        if self.file not in ("", "-"):
            try:
                script = Path(self.file).expanduser().open("rb")
            except OSError as error:
                raise CitadelleError(f"{self.file} ne se lit pas ({error.strerror}).") from None
            with script:
                return self._run_with_input(cluster, script)
        # A terminal in the container would put its pager and its line ends in redirected output.
        if self.commands and sys.stdin.isatty() and not sys.stdout.isatty():
            return self._run_with_input(cluster, BytesIO())
        return engine.interactive(self._command_line(cluster, terminal=sys.stdin.isatty()))

    def _run_with_input(self, cluster: Cluster, script: IO[bytes]) -> int:
        s, first_line = cluster.settings, ""
        if self.path != "superuser":
            role = self.user or s.databases[show.declared_database(s, self.base)]
            if role != s.app_user:
                first_line = ask_secret(f"Mot de passe de « {role} » : ") + "\n"
        line = self._command_line(cluster, terminal=False, reads_password=bool(first_line))
        with subprocess.Popen(line, stdin=subprocess.PIPE) as process:
            # psql stops reading at the first error.
            with suppress(BrokenPipeError), cast("IO[bytes]", process.stdin) as pipe:
                pipe.write(first_line.encode())
                shutil.copyfileobj(script, pipe)
            return process.wait()

    def _command_line(
        self, cluster: Cluster, *, terminal: bool, reads_password: bool = False
    ) -> list[str]:
        options = ["--file=-"] if self.file else [f"--command={one}" for one in self.commands]
        if options:
            options.append("--set=ON_ERROR_STOP=1")
        if self.path == "superuser":
            return self._superuser_line(cluster, options, terminal=terminal)
        if self.path.startswith("pooled") and self.user in cluster.settings.catalog.ldap_accounts:
            raise CitadelleError(
                f"« {self.user} » est un rôle de l'annuaire, que PgBouncer refuse : --path rw, "
                "ou ro."
            )
        argv = ["psql", *show.psql_arguments(cluster.topology, self.path, self.base, self.user)]
        if reads_password:
            argv = [*postgres.WITH_PASSWORD, *argv, "--no-password"]
        return compose.tools_command(cluster, *argv, *options, terminal=terminal)

    def _superuser_line(self, cluster: Cluster, options: list[str], *, terminal: bool) -> list[str]:
        if self.node and self.node not in cluster.pg:
            raise CitadelleError(f"Pas un nœud PostgreSQL : {self.node} ({', '.join(cluster.pg)}).")
        container = cluster.topology.container(self.node or Patroni(cluster).require_leader())
        if terminal and not options:
            warn(WARNING)
        argv = [*postgres.psql_argv(cluster.topology, database=self.base or "postgres"), *options]
        # The name goes in the environment, so that it survives `\connect`.
        name = keyring.application_name(cluster.home, trail.operator_application_name())
        return engine.exec_command(
            container, *argv, stdin=True, terminal=terminal, environment={"PGAPPNAME": name}
        )
