"""The tasks that inject faults under load, undo them, and impair the link between the sites."""

from __future__ import annotations

import secrets
from contextlib import ExitStack, closing

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import task

from citadelle.base import log_file
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.progress import console
from citadelle.commands import options
from citadelle.commands.options import FloatOption, IntOption
from citadelle.commands.shared import (
    FAULTS_ADVICE,
    UNLOGGED_HELP,
    YES,
    cluster_lock,
    confirm,
    confirm_on_terminal,
    current_cluster,
    handle_errors,
    require_one_machine,
    require_unchanged,
)


@task(name="list")
def chaos_list(_c: Context) -> None:
    """Montrer les pannes que l'on sait provoquer."""
    from citadelle.lab.report import chaos_report

    console.print(chaos_report.catalogue())


@task(
    name="run",
    help={
        "fault": "Pannes, séparées par des virgules ; le jeu court sinon.",
        "all": "Toutes les pannes.",
        "runs": "Nombre d'essais de chacune (médianes au-delà d'un).",
        "duration": "Durée de chaque panne, en secondes ; la sienne sinon.",
        "yes": "Ne pas demander de confirmation.",
        "profile": options.PROFILE_HELP,
        **UNLOGGED_HELP,
    },
)
def chaos_run(  # the command's options
    _c: Context,
    fault: str = "",
    all: bool = False,  # noqa: A002  # the option's name
    runs: int = IntOption(1),
    duration: float = FloatOption(0.0),
    yes: bool = False,
    profile: str = options.SIMPLE,
    discard_unlogged: bool = False,
) -> None:
    """Provoquer des pannes sous charge et dire ce qui a tenu.

    Interrompt le service du cluster. Exemple : invoke chaos.run --fault postgres-tue --runs 5
    """
    from citadelle.lab.faults import command

    with handle_errors():
        faults = command.select_faults(fault, everything=all)
        cluster = require_one_machine(current_cluster(), FAULTS_ADVICE)
        databases = options.profile_databases(profile, cluster, "chaos.run --profile")
        asked = f"{quantity(len(faults), 'panne')} sur « {cluster.name} ». Tapez son nom : "
        if not yes:
            confirm(asked, cluster.name, "Rien n'a été provoqué.")
        with cluster_lock("chaos.run"):
            require_unchanged(cluster)
            command.check_unlogged(cluster, faults, accepted=discard_unlogged)
            if not command.play(cluster, faults, runs, duration or None, databases):
                raise Exit("Une panne n'a pas été tenue (voir ci-dessus).", code=1)


@task(
    name="soak",
    help={
        "minutes": "Durée ; la dernière panne va à son terme.",
        "seed": "Graine du tirage, pour rejouer le même ordre ; au hasard sinon.",
        "fault": "Pannes à tirer, séparées par des virgules ; toutes celles sans humain sinon.",
        "yes": "Ne pas demander de confirmation.",
        "latency": "Retard du lien entre les centres, dans chaque sens : 10ms.",
        "rate": "Débit de ce lien : 100mbit.",
        **UNLOGGED_HELP,
    },
)
def chaos_soak(
    _c: Context,
    minutes: int = IntOption(60),
    seed: int = IntOption(0),
    fault: str = "",
    yes: bool = False,
    latency: str = "",
    rate: str = "",
    discard_unlogged: bool = False,
) -> None:
    """Tirer des pannes au hasard sous la charge mixte, une heure durant.

    Interrompt le service du cluster. Exemple : invoke chaos.soak --minutes 60 --seed 7
    """
    from citadelle.lab.faults import command, soak
    from citadelle.lab.wan import link

    with handle_errors():
        if minutes < 1:
            raise CitadelleError("--minutes : au moins 1.")
        faults = command.select_faults(fault, everything=False) if fault else soak.UNAIDED
        slow = link.parse(latency, rate=rate) if latency or rate else None
        if slow and not (faults := tuple(one for one in faults if one.name != soak.OWN_LINK)):
            raise CitadelleError("Cette panne pose son propre retard : ôtez --latency et --rate.")
        cluster = require_one_machine(current_cluster(), FAULTS_ADVICE)
        databases = options.profile_databases("mixte", cluster, "chaos.soak --profile")
        if not yes:
            asked = f"{minutes} min de pannes sur « {cluster.name} ». Tapez son nom : "
            confirm(asked, cluster.name, "Rien n'a été provoqué.")
        seed = seed or 1 + secrets.randbelow(10**6)
        console.print(f"Pour rejouer ce tirage : --seed {seed}")
        drawn = soak.draw(faults, seed, 60 * minutes, repository=bool(cluster.topology.backup))
        with cluster_lock("chaos.soak"), ExitStack() as stack:
            require_unchanged(cluster)
            command.check_unlogged(cluster, faults, accepted=discard_unlogged)
            if slow:
                drawn = stack.enter_context(closing(soak.over_link(cluster, slow, drawn)))
            if not command.play(cluster, drawn, 1, None, databases, soak.Soak(cluster)):
                raise Exit("Une panne n'a pas été tenue (voir ci-dessus).", code=1)


@task(name="restore")
def chaos_restore(_c: Context) -> None:
    """Défaire toute panne provoquée, après un arrêt brutal."""
    from citadelle.lab.faults import command

    with handle_errors(), cluster_lock("chaos.restore"):
        if not command.restore(current_cluster()):
            raise Exit("Tout n'a pas pu être défait (voir ci-dessus).", code=1)


@task(
    name="wan",
    help={
        "latency": "Retard de chaque paquet, dans chaque sens : 40ms.",
        "jitter": "Ce que le retard varie, en plus ou en moins : 10ms.",
        "loss": "Part des paquets perdus, dans chaque sens : 1%.",
        "rate": "Débit de chaque nœud vers l'autre centre : 100mbit.",
        "cut": "Couper : tout est jeté, sans un mot.",
        "off": "Tout rétablir.",
        "site": "Le centre à éloigner ; tous sauf le préféré sinon.",
        **YES,
    },
)
def wan(
    _c: Context,
    latency: str = "",
    jitter: str = "",
    loss: str = "",
    rate: str = "",
    cut: bool = False,
    off: bool = False,
    site: str = "",
    yes: bool = False,
) -> None:
    """Ralentir ou couper le lien entre les centres du laboratoire.

    Sans option, dit ce qui est en place. Le retard vaut dans chaque sens : 40 ms en ajoutent 80
    à un aller-retour. Exemple : invoke wan --latency 40ms --jitter 10ms --loss 1% --rate 100mbit
    """
    from citadelle.clients import engine
    from citadelle.lab.wan import emulation

    with handle_errors():
        wanted = emulation.parse_options(latency, jitter, loss, rate, cut=cut, off=off, site=site)
        cluster = require_one_machine(current_cluster(), "le lien entre vos centres est le vrai.")
        engine.require()
        if cut:
            confirm_on_terminal(
                "Le lien entre les centres sera coupé, jusqu'à « invoke wan --off ».", yes=yes
            )
        disturbs = wanted not in (emulation.Action.SHOW, emulation.Action.OFF)
        if wanted == emulation.Action.OFF:
            log_file.keep(cluster.home)
        with cluster_lock("wan", when=disturbs):
            emulation.run(cluster, wanted, site)
