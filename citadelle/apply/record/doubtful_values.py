"""Refuse a value that is surely a mistake, unless the cluster already runs with it."""

from __future__ import annotations

from citadelle.apply.record import applied, applied_inputs, catalog_inputs
from citadelle.apply.record.applied import Record
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.clients.oneoff.confined import owned
from citadelle.model.cluster import Cluster
from citadelle.model.validation import doubts


def refuse_doubtful(cluster: Cluster, known: Record | None = None) -> None:
    """Raise CitadelleError for a doubtful value, unless the cluster runs with it already.

    Earlier releases accepted these, and read a role's empty limit as no limit. If the cluster is
    stopped, `record` checks them later.
    """
    found = [*cluster.settings.declared.unlimited()]
    addresses = [*doubts.of_addresses(cluster.settings)]
    names = [*doubts.of_names(cluster.settings)]
    numbers = [*doubts.of_numbers(cluster.settings)]
    if not (found or addresses or names or numbers):
        return
    if known is None and cluster.home.applied.is_file() and owned(cluster, "volume"):
        with ignoring(CitadelleError):
            known = applied.read(cluster)
        if known is None:
            return
    before = known.inputs if known else {}
    new = [
        why
        for role, why in found
        if before.get(f"rôle {role.name}") != catalog_inputs.role_digest(role)
    ]
    new += [why for name, why in names if name not in before]
    new += [why for key, why in numbers if before.get(key) != applied_inputs.inputs(cluster)[key]]
    for name, address, why in addresses:
        if address.lower() not in before.get(name, "").lower():
            new.append(why)
    if new:
        raise CitadelleError("\n".join(new))
