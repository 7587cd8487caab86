"""The task that writes the review of privileges."""

from __future__ import annotations

from invoke.context import Context
from invoke.tasks import task

from citadelle.base.progress import Steps, console, plain
from citadelle.base.workspace import SITE
from citadelle.commands.shared import current_cluster, handle_errors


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

    with handle_errors():
        # Delete the previous review first, so that it cannot pass for the result of a failed run.
        pages.forget(pages.REPORTS, rights_report.STEM)
        (pages.REPORTS / f"{rights_report.STEM}.csv").unlink(missing_ok=True)
        cluster = current_cluster()
        leader = Patroni(cluster).require_leader()
        with Steps().step("Lecture des droits") as report:
            accounts = rights.review(cluster, leader, report)
        written = rights_report.write(pages.REPORTS, cluster.name, leader, accounts)
        names = ", ".join(str(path.relative_to(SITE)) for path in written)
        console.print(plain(f"Rapport : {names}"))
