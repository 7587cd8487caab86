"""Dump a database as it was at a past time, from a disposable copy that has no network."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, plain, warn
from citadelle.base.signals import uninterrupted
from citadelle.clients import engine
from citadelle.clients.patroni import Patroni
from citadelle.databases import collations, sealed_writer
from citadelle.databases.dump.source import Source
from citadelle.databases.masking import checks, job, tables
from citadelle.databases.masking.mask_file import Mask
from citadelle.databases.masking.plan import Plan
from citadelle.deploy.images import image_build
from citadelle.model.catalog.secret_settings import SecretSetting
from citadelle.model.cluster import Cluster
from citadelle.recovery.restore import copies, side_copy
from citadelle.recovery.restore.copies import Copy, Request
from citadelle.shared.data_paths import REPLAY_FOLDER


def copy_of(cluster: Cluster) -> Copy:
    """Return the handle of the copy, which shares no name with that of `restore --aside`."""
    topology = cluster.topology
    name = f"{topology.backup[0]}-dump"
    return Copy(cluster, topology.container(name), topology.there(f"{cluster.name}_{name}", name))


def dump(
    cluster: Cluster, request: Request, path: Path, recipients: Sequence[str], mask: Mask | None
) -> None:
    """Write the encrypted dump of ``request.base``. The caller holds the operator's lock."""
    s, name, steps = cluster.settings, request.base, Steps()
    copy = copy_of(cluster)
    copy.remove()  # a killed command leaves one, perhaps half masked
    warned: list[str] = []
    # A restore may take hours, and its tables will be those that the primary has now.
    if mask and not request.to and (leader := Patroni(cluster).leader()):
        plan = _checked_plan(mask, Source.node(cluster.topology, leader, name), steps)
        warned = checks.risks(plan) + checks.warnings(plan)
        warn(*warned)
    key = ""
    if mask:
        key = job.site_key(cluster.home)
        copy = replace(copy, stage="mask")
        image_build.provide(cluster, copy.stage, engine.where(copy.name))
    with _restored(copy, Request(request.to, reads=name), steps):
        copy.require_database(name)
        source = Source(copy.name, name, s.postgres_user, port=s.pg_port)
        if removed := _leave_secrets_out(cluster, source):
            console.print(plain(f"Réglages secrets non repris : {', '.join(removed)}."))
        if mask:
            plan = _checked_plan(mask, source, steps)
            warn(*[warning for warning in checks.warnings(plan) if warning not in warned])
            # The rules run without a superuser's rights, and may search these indexes.
            collations.ensure(partial(copy.sql, seconds=collations.SECONDS), steps)
            with steps.step("Pseudonymisation") as report:
                found = job.run(source, plan, key, REPLAY_FOLDER, report, zone=s.time_zone)
            console.print(job.COMPARED)
            warn(*found)
        writer = sealed_writer.SealedWriter(source, recipients, copy.plan()["moment"], bool(mask))
        with steps.step(f"Dump chiffré de « {plain(name)} »") as report:
            writer.write(path, report)


def _checked_plan(mask: Mask, source: Source, steps: Steps) -> Plan:
    with steps.step("Le masque convient-il au schéma ?"):
        plan = Plan(mask, source.database, tables.read(source))
        checks.require(plan)
    return plan


@contextmanager
def _restored(copy: Copy, request: Request, steps: Steps) -> Iterator[None]:
    try:
        try:
            side_copy.start(copy, request, steps)
            copy.wait(steps)
            copies.undo_replayed_drop(copy, steps)
        except CitadelleError as error:  # its advice names the option of `restore`
            raise CitadelleError(str(error).replace('--to "', '--at "')) from None
        copy.report_last_write()
        yield
    finally:
        with uninterrupted():
            copy.remove()


def _leave_secrets_out(cluster: Cluster, copy: Source) -> list[str]:
    """Remove a copy's secrets; return their settings, with the declared ones that it never had."""
    removed = sealed_writer.remove_secrets(copy, _secret_names(cluster))
    declared = cluster.settings.catalog.session_secrets()
    names = [*removed, *(one.name for one in declared if one.database == copy.database)]
    return sorted({name.lower() for name in names})


def _secret_names(cluster: Cluster) -> set[str]:
    catalog = cluster.settings.catalog
    every = [one.settings for one in catalog.databases] + [one.settings for one in catalog.roles]
    return {
        name.lower() for pairs in every for name, value in pairs if isinstance(value, SecretSetting)
    }
