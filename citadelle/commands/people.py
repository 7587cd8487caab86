"""Who may do what."""

from __future__ import annotations

from invoke.context import Context
from invoke.tasks import task

from citadelle.base.progress import Steps, console, plain
from citadelle.base.workspace import SITE
from citadelle.commands.shared import current_cluster, operator


@task(name="rights")
def db_rights(_c: Context) -> None:
    """Écrire la revue des droits : qui peut quoi, où, d'où.

    Lue sur le cluster, droits donnés à la main compris : reports/droits.html, droits.csv et
    droits.json.
    """
    from citadelle.base import pages
    from citadelle.clients.patroni import Patroni
    from citadelle.observe import rights
    from citadelle.observe.rights import rights_report

    with operator():
        # A refused run must not leave an older review behind as if it were its own.
        pages.forget(pages.REPORTS, rights_report.STEM)
        (pages.REPORTS / f"{rights_report.STEM}.csv").unlink(missing_ok=True)
        cluster = current_cluster()
        leader = Patroni(cluster).require_leader()
        with Steps().step("Lecture des droits") as tell:
            accounts = rights.review(cluster, leader, tell)
        written = rights_report.write(pages.REPORTS, cluster.name, leader, accounts)
        names = ", ".join(str(path.relative_to(SITE)) for path in written)
        console.print(plain(f"Rapport : {names}"))
