"""The tasks that measure and check a cluster: bench, stress, audit, prove.wan and prove.wire."""

from __future__ import annotations

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import task

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.progress import console
from citadelle.base.workspace import SITE
from citadelle.commands import options
from citadelle.commands.options import FloatOption, IntOption
from citadelle.commands.shared import (
    cluster_lock,
    confirm,
    current_cluster,
    handle_errors,
    require_one_machine,
)
from citadelle.lab.load import load_plan


@task(
    help={
        "clients": "Clients simultanés.",
        "seconds": "Tranches d'une seconde par tour ; avec --many, transactions de chaque client.",
        "rounds": "Tours ; plus il y en a, plus l'intervalle de confiance est étroit.",
        "many": "2 000 clients de PgBouncer contre 100 connexions.",
        "backup": "Sauvegarde et restauration contre pgBackRest seul, avec tant de Mo de plus.",
        "yes": "Sur plusieurs machines, ne pas demander de confirmation.",
        "workloads": "Ces charges seulement : lectures, préparées, écritures, copie, connexions.",
    }
)
def bench(
    _c: Context,
    clients: int = IntOption(16),
    seconds: int = IntOption(5),
    rounds: int = IntOption(3),
    many: bool = False,
    backup: int = IntOption(0),
    yes: bool = False,
    workloads: str = "",
) -> None:
    """Mesurer chaque chemin par rapport au TLS direct.

    La commande mesure tour à tour le TLS direct, un HAProxy nu, l'architecture d'autobase et de
    Pigsty, 5000 et PgBouncer. Elle écrit le débit et le temps processeur de chaque composant dans
    reports/bench.html et bench.json (bench_many avec --many, bench_backup avec --backup).
    """
    from citadelle.lab.bench import backup_bench, benchmark
    from citadelle.lab.report import bench_report

    with handle_errors(), cluster_lock("bench --backup", when=bool(backup)):
        if backup and workloads:
            raise CitadelleError("--workloads ne s'applique pas à --backup : ôtez l'un des deux.")
        cluster = current_cluster()
        if cluster.topology.several and not (yes or backup):
            asked = f"« {cluster.name} » sera saturé plusieurs minutes. Tapez son nom : "
            confirm(asked, cluster.name, "Rien n'a été mesuré.")
        if backup:
            require_one_machine(cluster, "ici, « invoke drill.restore » mesure une restauration.")
            found, stem = backup_bench.run(cluster, backup, rounds), "bench_backup"
        elif many:
            found, stem = benchmark.many(cluster, seconds, rounds, workloads), "bench_many"
        else:
            found, stem = benchmark.usual(cluster, clients, seconds, rounds, workloads), "bench"
        bench_report.write(*found, cluster.topology, stem)


@task(
    help={
        "threads": "Clients simultanés.",
        "pause": "Secondes entre deux requêtes d'un client.",
        "duration": "Secondes au plus (0 : jusqu'à Ctrl-C).",
        "requests": "Requêtes au plus (0 : sans limite).",
        "mode": "rw, ro ou mixed.",
        "path": "pooled, rw ou ro.",
        "rate": "Requêtes par seconde imposées (0 : au plus vite).",
        "reconnect": "Une connexion par requête.",
        "lifetime": "Âge auquel le pool du client remplace une connexion (s).",
        "fail_on": "Seuils : gap=3,errors=0,p99=200 (s, nombre, ms).",
        "profile": options.PROFILE_HELP,
    }
)
def stress(
    _c: Context,
    threads: int = IntOption(8),
    pause: float = FloatOption(0.0),
    duration: float = FloatOption(60.0),
    requests: int = IntOption(0),
    mode: str = "rw",
    path: str = "pooled",
    rate: float = FloatOption(0.0),
    reconnect: bool = False,
    lifetime: float = FloatOption(load_plan.LIFETIME_SECONDS),
    fail_on: str = "",
    profile: str = options.SIMPLE,
) -> None:
    """Charger le cluster et compter chaque écriture acquittée.

    Chaque écriture acquittée est notée, puis cherchée sur le primaire. Code 1 si l'une manque ou
    si un seuil est dépassé ; reports/stress.html et stress.json.
    """
    from citadelle.lab.load import run as load_run

    with handle_errors():
        plan = load_plan.from_options(
            threads=threads,
            pause=pause,
            duration=duration,
            requests=requests,
            mode=mode,
            path=path,
            rate=rate,
            reconnect=reconnect,
            lifetime=lifetime,
            fail_on=fail_on,
        )
        cluster = current_cluster()
        if load_run.main(
            cluster, plan, profile=options.profile_databases(profile, cluster, "stress --profile")
        ):
            raise Exit("La charge a échoué (voir ci-dessus).", code=1)


@task
def audit(_c: Context) -> None:
    """Contrôler la sécurité du cluster et écrire le rapport.

    Chaque contrôle, sa référence, ce qui a été vu et la commande pour le revoir :
    reports/audit.html (imprimable, sans réseau) et audit.json. Code 1 si un point demande une
    décision ; inscrivez les écarts que vous acceptez dans config/audit/ecarts.yml.
    """
    from citadelle.audit import report as audit_report
    from citadelle.audit import runner
    from citadelle.base import pages
    from citadelle.base.pages import REPORTS

    with handle_errors():
        # A refused run must not leave another one's report behind as if it were its own.
        pages.forget(REPORTS, audit_report.STEM)
        found = runner.run(current_cluster())
        written = audit_report.write(found)
        runner.show(found)
        console.print(f"Rapport : {written.relative_to(SITE)}")
        if found.failed:
            raise Exit("L'audit demande une décision (voir ci-dessus).", code=1)


@task(
    name="wan",
    help={
        "latency": "Retard dans chaque sens.",
        "jitter": "Ce que le retard varie.",
        "loss": "Part des paquets perdus, dans chaque sens.",
        "duration": "Secondes.",
        "rate": "Débit de chaque nœud vers l'autre centre : 20mbit. Sans limite sinon.",
    },
)
def prove_wan(
    _c: Context,
    latency: str = "80ms",
    jitter: str = "20ms",
    loss: str = "2%",
    duration: float = FloatOption(600.0),
    rate: str = "",
) -> None:
    """Montrer que les délais tiennent sur un lien lent.

    Éloigne les centres, charge légèrement, compte élections, primaires et retards, puis rétablit le
    lien : reports/wan.json. Code 1 si quelque chose n'a pas tenu.
    """
    from citadelle.base.pages import REPORTS
    from citadelle.lab.wan import link, stability

    with handle_errors():
        line = link.parse(latency, jitter, loss, rate)
        if duration <= 0:
            raise CitadelleError(f"--duration : {duration:g} doit être positif.")
        cluster = require_one_machine(current_cluster(), "le lien entre vos centres est le vrai.")
        with cluster_lock("prove.wan"):
            found = stability.run(cluster, line, duration)
        stability.show(found)
        console.print(f"Rapport : {stability.write(found, REPORTS).relative_to(SITE)}")
        if found.problems():
            raise Exit("Quelque chose n'a pas tenu (voir ci-dessus).", code=1)


@task(name="wire")
def prove_wire(_c: Context) -> None:
    """Capturer tout ce qui circule, sur un cluster à part, et le juger.

    Monte un cluster, lui fait tout faire (bascule, réplica reconstruit, annulations, mots de
    passe faux...), juge chaque octet de chaque réseau : reports/wire.html et wire.json.
    """
    from citadelle.base import pages
    from citadelle.base.pages import REPORTS
    from citadelle.clients import engine
    from citadelle.lab.report import wire_report, writer
    from citadelle.lab.wire import prove

    with handle_errors():
        pages.forget(REPORTS, wire_report.STEM)
        engine.require()
        result = prove.run_in_sandbox(REPORTS)
        console.print(wire_report.table(result))
        writer.show_lines(result.problems)
        console.print("Rapport : reports/wire.html")
        if result.problems:
            raise Exit(f"{quantity(len(result.problems), 'problème')}.", code=1)
