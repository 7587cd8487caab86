"""More databases than the first, each for an application of its own."""

from __future__ import annotations

from invoke.context import Context
from invoke.tasks import task

from citadelle.apply import executor, planning
from citadelle.apply.node_restart import Roll
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console
from citadelle.clients.patroni import Patroni
from citadelle.commands.shared import alone, current_cluster, hidden, operator
from citadelle.databases import accounts, extensions, imports
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.variables import SQL_NAME, WORKLOAD_DATABASES


@task(name="add", positional=["name"], help={"name": "Son nom : aussi celui de son rôle."})
def db_add(_c: Context, name: str) -> None:
    """Ajouter une base et son rôle, sans rien redémarrer.

    Exemple : invoke db.add dossiers
    """
    with operator("la même commande reprend où elle en était"), alone("db.add"):
        cluster = current_cluster()
        if name in WORKLOAD_DATABASES:
            raise CitadelleError(f"« {name} » est réservé à la charge mixte : prenez un autre nom.")
        known = cluster.settings.extra_databases
        if name not in known:
            _refuse_taken(cluster, name)
            # Nobody asked for them: they might restart every node.
            planning.refuse_pending(cluster)
            env.change(cluster.home, {"EXTRA_DATABASES": ",".join((*known, name))})
        cluster = Cluster.load(cluster.home)
        executor.online(Roll(cluster))
        if accounts.may_enter(cluster.topology, Patroni(cluster).require_leader(), name):
            new = f"« invoke db.password {name} » en donne un autre"
            console.print(f"« {name} » existe déjà, et garde son mot de passe ; {new}.")
        else:
            _give_password(cluster, name, cluster.settings.databases[name])


@task(
    name="password",
    positional=["name"],
    help={
        "name": "Sa base.",
        "second": "À un second compte, qui a les mêmes droits : l'autre reste valable.",
        "reader": "À un compte qui lit toute la base et n'y écrit rien.",
    },
)
def db_password(_c: Context, name: str, second: bool = False, reader: bool = False) -> None:
    """Donner un nouveau mot de passe au rôle d'une base, ou à un autre compte.

    Sans coupure : --second, puis l'application change de compte, puis sans --second.
    """
    with operator():
        cluster = current_cluster()
        s = cluster.settings
        if second and reader:
            raise CitadelleError("--second ou --reader : un compte à la fois.")
        known = s.databases if second or reader else s.extra_databases
        if name not in known:
            advice = "" if second or reader else f" ; celui de {s.app_user} se change dans .env"
            names = ", ".join(known) or "aucune"
            raise CitadelleError(f"Pas une base : {name} (connues : {names}{advice}).")
        leader, role = Patroni(cluster).require_leader(), s.databases[name]
        if second:
            role = accounts.make_second(cluster.topology, leader, role)
        elif reader:
            role = accounts.make_reader(cluster.topology, leader, name)
        # Who only reads does so on the replicas.
        _give_password(cluster, name, role, f"{name}_ro" if reader else name)


@task(
    name="extension",
    positional=["name"],
    help={"name": "Son nom, par exemple vector.", "base": "La base ; sans elle, ce qu'il y a."},
)
def db_extension(_c: Context, name: str, base: str = "") -> None:
    """Ajouter à une base une extension qui demande un superutilisateur.

    Exemple : invoke db.extension vector --base app
    """
    with operator():
        cluster = current_cluster()
        leader, s = Patroni(cluster).require_leader(), cluster.settings
        known = extensions.available(cluster.topology, leader)
        if not base:
            console.print(f"À créer par cette commande : {', '.join(known)}.")
            return
        if base not in s.databases:
            raise CitadelleError(f"Pas une base : {base} (connues : {', '.join(s.databases)}).")
        if name not in known:
            raise CitadelleError(
                f"{name} n'est pas de celles-là : {', '.join(known)}. L'application crée elle-même "
                "les autres, si l'image les a (PG_EXTENSIONS)."
            )
        schema = extensions.create(cluster.topology, leader, name, base)
        console.print(
            f"{name} est dans le schéma « {schema} » : {schema}.…, ou SET search_path = public, "
            f"{schema}",
            soft_wrap=True,
        )


@task(
    name="import",
    positional=["name"],
    help={
        "name": "La base, ici : « invoke db.add » la crée.",
        "source": "Son nom là-bas, s'il est autre.",
        "finish": "L'application est arrêtée : prendre ses dernières écritures, et finir.",
        "abandon": "Ne plus suivre l'autre serveur ; ce qui est copié reste.",
    },
)
def db_import(
    _c: Context, name: str, source: str = "", finish: bool = False, abandon: bool = False
) -> None:
    """Reprendre une base d'un autre PostgreSQL, qui sert jusqu'au dernier instant.

    Elle est copiée, puis suit chaque écriture. docs/applications.md dit comment la préparer.
    """
    with operator("une copie commencée continue, et la même commande la suit"):
        cluster = current_cluster()
        if name not in cluster.settings.databases:
            known = ", ".join(cluster.settings.databases)
            raise CitadelleError(f"Pas une base : {name} (connues : {known}).")
        found = imports.Import(cluster, Patroni(cluster).require_leader(), name)
        if not found.known():
            if abandon or finish:
                raise CitadelleError(f"« {name} » ne suit aucun autre serveur.")
            if not cluster.settings.import_address:
                raise CitadelleError(
                    "Aucun chemin vers l'autre serveur : IMPORT_ADDRESS dans .env, puis "
                    "« invoke up »."
                )
            password = hidden(f"Mot de passe de « {imports.THERE} », là-bas : ")
            found.begin(source or name, password)
        if abandon:
            found.leave()
            console.print(f"« {name} » ne suit plus l'autre serveur ; ses tables restent.")
            return
        steps = Steps()
        with steps.step(f"Copie de « {name} »") as tell:
            found.follow(tell)
        if not finish:
            console.print(
                "Chaque écriture suit désormais. Le moment venu : arrêtez l'application, puis "
                f"« invoke db.import {name} --finish ».",
                soft_wrap=True,
            )
            return
        with steps.step("Dernières écritures et séquences") as tell:
            found.finish(tell)
        console.print(f"« {name} » est ici : son application peut y écrire.")


def _refuse_taken(cluster: Cluster, name: str) -> None:
    """Raise CitadelleError for what is no name, or a role that somebody made for another use."""
    if not SQL_NAME.fullmatch(name):
        rule = "une minuscule, puis minuscules, chiffres ou « _ »"
        raise CitadelleError(f"« {name} » refusé : {rule}.")
    if name in accounts.others(cluster.topology, Patroni(cluster).require_leader()):
        raise CitadelleError(f"PostgreSQL a déjà un rôle « {name} » : choisissez un autre nom.")


def _give_password(cluster: Cluster, name: str, role: str, entry: str = "") -> None:
    """Draw one, and show it once: PostgreSQL alone keeps what it needs to check it.

    ``entry`` is the poolers' name for the database, when it is another.
    """
    password = env.draw()
    accounts.give_password(cluster.topology, Patroni(cluster).require_leader(), role, password)
    points = [point for point in cluster.topology.endpoints if point.service == "pooled"]
    hosts = ",".join(f"{point.host}:{point.port}" for point in points)
    authority = cluster.home.pki / "server" / "ca.crt"
    console.print(
        f"Base : {name}, utilisateur : {role}\n"
        f"Mot de passe, montré cette seule fois : {password}\n"
        f"postgresql://{role}@{hosts}/{entry or name}?sslmode=verify-full&sslrootcert={authority}",
        soft_wrap=True,
        highlight=False,
    )
