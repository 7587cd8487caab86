"""Two workstations drive one cluster: what was changed from the other one is not undone here."""

from __future__ import annotations

from citadelle.base.errors import CitadelleError
from citadelle.clients import etcd_users
from citadelle.clients.patroni import Patroni
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from citadelle.model.settings import MAJOR
from citadelle.observe import major


def refuse_older(cluster: Cluster) -> None:
    """Raise CitadelleError when somebody has changed the cluster since this .env: from elsewhere.

    What does not run has nothing to say.
    """
    found = containers.look(cluster)[0].values()
    if all(container["State"]["Status"] != "running" for container in found):
        return
    advice = (
        "Quelqu'un l'a changé depuis un autre poste : prenez ses fichiers (« invoke vault.export » "
        "là-bas, « invoke vault.import » ici)."
    )
    if etcd_users.refuses_root(cluster):
        raise CitadelleError(f"etcd refuse ETCD_ROOT_PASSWORD de .env. {advice}")
    version = Patroni(cluster).major()
    if version and version != cluster.settings.pg_major and major.load(cluster.home) is None:
        raise CitadelleError(
            f"{MAJOR} = {cluster.settings.pg_major}, et PostgreSQL {version} sert. {advice}"
        )
