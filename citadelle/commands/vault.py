"""The `vault.*` tasks, which export and import the files that cannot be recreated."""

from __future__ import annotations

import sys
from contextlib import suppress
from pathlib import Path

from invoke.context import Context
from invoke.tasks import task

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.progress import console
from citadelle.base.workspace import home
from citadelle.commands.shared import ask_secret, cluster_lock, current_cluster, handle_errors


@task(name="export", help={"to": "Fichier à écrire ; dans dist/ sinon."})
def vault_export(_c: Context, to: str = "") -> None:
    """Garder .env, machines.yml et les autorités dans un fichier chiffré.

    La phrase de passe est demandée deux fois ; sans terminal, c'est la première ligne reçue. Le
    fichier s'ouvre aussi sans Citadelle : « age --decrypt FICHIER | tar --extract ».
    """
    from citadelle.backup import vault
    from citadelle.deploy.freshness import today

    with handle_errors(), cluster_lock("vault.export"):
        name = f"citadelle-{current_cluster().name}-{today()}.age"
        target = Path(to) if to else home().path / "dist" / name
        kept = vault.export(home(), _passphrase(new=True), target)
        console.print(f"{quantity(len(kept), 'fichier')} dans {target}, relu.")
        console.print("Copiez-le hors de cette machine, et gardez la phrase de passe ailleurs.")


@task(name="import", help={"file": "Fichier qu'« invoke vault.export » a écrit."})
def vault_import(_c: Context, file: str) -> None:
    """Remettre ce qu'un coffre garde, sur une machine neuve.

    Refusé, sans rien écrire, si .env ou des certificats différents sont déjà là.
    """
    from citadelle.apply import applied
    from citadelle.backup import vault

    with handle_errors(), cluster_lock("vault.import"):
        written = vault.restore(home(), _passphrase(), Path(file))
        # Files from another version may be unreadable until `invoke certs` has run.
        with suppress(CitadelleError):
            if written:
                applied.adopt(current_cluster())
        console.print(
            f"{quantity(len(written), 'fichier écrit')}. Suite : « invoke certs up » ; si les "
            "données sont perdues aussi, d'abord docs/sauvegardes.md, « Perte totale »."
        )


def _passphrase(*, new: bool = False) -> str:
    """Ask for the passphrase; a new one is asked twice on a terminal."""
    given = ask_secret("Phrase de passe : ")
    if new and sys.stdin.isatty() and ask_secret("Encore une fois : ") != given:
        raise CitadelleError("Les deux phrases diffèrent : rien n'a été écrit.")
    return given
