"""The `secrets.*` tasks: encrypt the secrets for a team, read or set one, manage the operators."""

from __future__ import annotations

import sys

from invoke.context import Context
from invoke.tasks import task

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.progress import console, plain, table, warn
from citadelle.base.workspace import ROOT, home
from citadelle.commands.shared import (
    JSON,
    ask_secret,
    cluster_lock,
    current_cluster,
    handle_errors,
    write_json,
)

RESUME = "le dossier reste lisible, et la même commande termine"
KEY = "Clé publique age ou SSH suivie d'un nom, ou son fichier ; une par exploitant."
NAME = "Variable de .env, ou fichier sous build/."
IN_HISTORY = (
    "git a déjà gardé .env ou build/, peut-être en clair : partez d'un dépôt neuf, et remplacez "
    "les secrets si l'ancien a été partagé (docs/secrets.md)."
)
VAULT = "Refaites le coffre : « invoke vault.export »."


@task(name="list", default=True, help=JSON)
def secrets_list(_c: Context, json: bool = False) -> None:
    """Montrer qui peut lire les secrets, et vérifier que chacun se déchiffre."""
    from citadelle.model.env import encryption, keyring
    from citadelle.model.env.keyring import Form

    with handle_errors(RESUME):
        ring = keyring.load(home())
        forms = encryption.read(home(), ring).forms(home())
        exposed = [name for name, form in forms.items() if form is not Form.CURRENT]
        if json:
            people = ring.recipients if ring else ()
            listed = [{"name": p.name, "key": p.key, "fingerprint": p.fingerprint} for p in people]
            write_json({"encrypted": bool(ring), "recipients": listed, "exposed": exposed})
            return
        if ring is None:
            console.print(f"{len(forms)} secrets et clés en clair : « invoke secrets.encrypt ».")
            return
        grid = table("Exploitants", "Nom", "Empreinte", "")
        for one in ring.recipients:
            mark = "vous" if one == keyring.operator(home()) else ""
            grid.add_row(plain(one.name), one.short, mark)
        console.print(grid)
        console.print(f"{len(forms) - len(exposed)} secrets et clés chiffrés, tous relus.")
        if ring.pending:
            warn(f"{ring.resume} a été interrompu : relancez-le.")
        for name in exposed:
            remedy = ring.resume if ring.pending else encryption.remedy(name, forms[name])
            warn(f"{name} est {forms[name]} : {remedy}.")
        warn(*encryption.leftovers(home()), *encryption.clear_settings(home()))


@task(name="encrypt", iterable=["recipient"], help={"recipient": KEY})
def secrets_encrypt(_c: Context, recipient: list[str]) -> None:
    """Chiffrer sur place les secrets de .env et les clés privées.

    CITADELLE_IDENTITY nomme votre clé privée. Sans option, dans un dossier déjà chiffré : chiffrer
    ce qui a été ajouté en clair. Exemple : invoke secrets.encrypt --recipient ~/.ssh/id_ed25519.pub
    """
    from citadelle.apply.record import workstation
    from citadelle.model.env import encryption, identity, keyring, repository
    from citadelle.model.env.keyring import Form

    with handle_errors(RESUME), cluster_lock("secrets.encrypt"):
        first = not keyring.exists(home())
        done = encryption.encrypt(home(), [identity.recipient(one) for one in recipient])
        names = ", ".join(map(str, keyring.require(home()).recipients))
        console.print(plain(f"{quantity(len(done), 'secret chiffré')}, pour {names}."))
        if done and not first:
            console.print(plain(f"  {', '.join(done)}"))
        warn(
            *(
                f"{name} était lisible par un exploitant retiré : remplacez-le (docs/secrets.md)."
                for name, form in done.items()
                if form is Form.RETIRED
            )
        )
        warn(*encryption.leftovers(home()), *encryption.clear_settings(home()))
        if first:
            workstation.note_local(home())
            if repository.has_history(home()):
                warn(IN_HISTORY)
            console.print("Si un timer est installé, refaites-le : « invoke certs.timer ».")
            if home().path == ROOT:
                console.print("Pour git, il faut un dossier distinct du projet : docs/secrets.md.")
        if done:
            console.print(VAULT)


@task(name="decrypt")
def secrets_decrypt(_c: Context) -> None:
    """Remettre en clair les secrets et les clés privées, en mode 0600."""
    from citadelle.model.env import encryption

    with handle_errors(RESUME), cluster_lock("secrets.decrypt"):
        console.print(f"{encryption.decrypt(home())} secrets et clés sont de nouveau en clair.")
        console.print(VAULT)


@task(name="show", help={"name": NAME})
def secrets_show(_c: Context, name: str) -> None:
    """Écrire un secret en clair sur la sortie standard.

    Exemple : invoke secrets.show APP_PASSWORD
    """
    from citadelle.model.env import one_secret

    with handle_errors("rien n'a changé"):
        sys.stdout.buffer.write(one_secret.show(home(), name))
        sys.stdout.buffer.flush()


@task(
    name="set",
    help={
        "name": NAME,
        "random": "Tirer la valeur au hasard.",
        "force": "Remplacer même BACKUP_KEY ou ETCD_ROOT_PASSWORD, pour remettre la bonne valeur.",
    },
)
def secrets_set(_c: Context, name: str, random: bool = False, force: bool = False) -> None:
    """Changer un secret ; « invoke up » l'applique ensuite.

    La valeur est demandée deux fois ; sans terminal, c'est la première ligne reçue. Un fichier de
    build/copie ou de build/reglages se donne en entier sur l'entrée standard.
    """
    from citadelle.model import env
    from citadelle.model.env import env_secrets, keyring, one_secret
    from citadelle.model.topology.credentials import IRREPLACEABLE

    with handle_errors("relancez la même commande"), cluster_lock("secrets.set"):
        path = one_secret.file_of(home(), name)
        if random and (name not in env_secrets.SECRETS or name in IRREPLACEABLE):
            why = IRREPLACEABLE.get(name, "un autre serveur doit connaître ce secret")
            raise CitadelleError(f"--random est refusé ici : {why}.")
        keyring.load(home())  # a wrong identity is refused before the value is typed
        if path:
            one_secret.set_file(home(), path, sys.stdin.buffer.read())
        else:
            value = env.generate_secret() if random else _typed(name)
            one_secret.set_value(home(), name, value, force=force)
        console.print(plain(f"{name} est écrit et relu ; « invoke up » l'applique."))


def _typed(name: str) -> str:
    if not sys.stdin.isatty():
        # No line at all is a failed pipeline, not the empty line that clears a secret.
        if not (line := sys.stdin.readline()):
            raise CitadelleError("L'entrée standard est vide : rien n'a été écrit.")
        return line.rstrip("\r\n")
    value = ask_secret(f"{name} : ")
    if ask_secret("Encore une fois : ") != value:
        raise CitadelleError("Les deux valeurs diffèrent : rien n'a été écrit.")
    return value


@task(name="add", iterable=["recipient"], help={"recipient": KEY})
def secrets_add(_c: Context, recipient: list[str]) -> None:
    """Ajouter un exploitant, qui pourra lire tous les secrets."""
    from citadelle.model.env import encryption, identity

    with handle_errors(RESUME), cluster_lock("secrets.add"):
        if not recipient:
            raise CitadelleError("--recipient : donnez la clé publique de cet exploitant.")
        new = encryption.add(home(), [identity.recipient(one) for one in recipient])
        for one in new:
            console.print(plain(f"Ajouté : {one.name} {one.fingerprint}"), soft_wrap=True)
        if not new:
            console.print("Rien à faire : cette clé lit déjà les secrets.")


@task(name="remove", help={"recipient": "Son nom, son empreinte ou sa clé publique."})
def secrets_remove(_c: Context, recipient: str) -> None:
    """Retirer un exploitant, et tout chiffrer avec une nouvelle clé.

    Les valeurs ne changent pas : « invoke rotate --departure » les remplace ensuite.
    """
    from citadelle.apply.procedures import departure
    from citadelle.model.env import encryption

    with handle_errors(RESUME), cluster_lock("secrets.remove"):
        current_cluster()
        gone = encryption.remove(home(), recipient)
        home().departure.unlink(missing_ok=True)  # this person knows what it has replaced so far
        console.print(plain(f"Retiré : {gone}. Tout est chiffré avec une nouvelle clé, et relu."))
        console.print(
            "Cette personne a pu lire tous les secrets, dont BACKUP_KEY, et ils restent valables. "
            "Retirez-lui l'accès au dépôt git, aux serveurs (SSH) et aux sauvegardes, puis lancez :"
        )
        console.print("  invoke rotate --departure")
        console.print(departure.DURATION)
