"""Observe, in parallel and read-only, what runs and which configuration each process has loaded."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any, TypeVar

from citadelle import pki
from citadelle.apply.record import applied
from citadelle.apply.record.applied import Record
from citadelle.apply.record.change import Change
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, postgres
from citadelle.clients.patroni import Patroni
from citadelle.databases import access, accounts
from citadelle.deploy import (
    compose,
    containers,
    delivery,
    disk_checks,
    images,
    placement,
    reloadable,
)
from citadelle.deploy.delivery import Delivered
from citadelle.model.cluster import Cluster
from citadelle.model.drift import Drift
from citadelle.model.topology.certificate_specs import PLANES
from citadelle.model.topology.inventory import Machine
from citadelle.observe import operations, status
from citadelle.observe.snapshot import Status

Found = TypeVar("Found")

# Give up quickly on a frozen PostgreSQL: the cluster's health reports it.
ANSWER_SECONDS = 10
# If the superuser's role overrides a parameter, report the file's value, which other roles get.
PARAMETERS = f"""
WITH file AS (SELECT lower(name) AS name, setting, sourcefile, sourceline, applied, error
  FROM pg_file_settings)
SELECT json_build_object(
  'wal_mb', (SELECT coalesce(sum(size), 0)::bigint >> 20 FROM pg_ls_waldir()),
  'refused_line', (SELECT coalesce(min(sourceline), 0) FROM file
    WHERE sourcefile ~ '/postgresql.auto.conf$' AND error IS NOT NULL AND NOT EXISTS (
      SELECT FROM pg_settings s WHERE lower(s.name) = file.name AND context = 'postmaster')),
  'written', (SELECT json_object_agg(name, setting) FROM file
    WHERE sourcefile = '/etc/citadelle/{reloadable.PARAMETERS}' AND name IS NOT NULL),
  'settings', (SELECT json_object_agg(lower(s.name), json_build_array(
      CASE WHEN source = 'user' THEN coalesce(file.setting, boot_val)
        ELSE current_setting(s.name) END,
      s.setting, context = 'postmaster', pending_restart, source = 'configuration file'))
    FROM pg_settings s LEFT JOIN file ON file.name = lower(s.name) AND applied));
"""  # noqa: S608  # a constant


@dataclass(frozen=True)
class Setting:
    """One row of pg_settings: ``shown`` has its unit, ``raw`` has none."""

    shown: str
    raw: str
    needs_restart: bool = False
    pending: bool = False
    from_file: bool = False


@dataclass(frozen=True)
class Server:
    """One PostgreSQL: what its delivered file says, what is in force, and the size of its WAL."""

    written: Mapping[str, str]
    settings: Mapping[str, Setting]
    wal_mb: int = 0
    # It could neither reload nor start again with this line of postgresql.auto.conf.
    refused_line: int = 0


@dataclass(frozen=True)
class Instance:
    """A container's labels, image and start time (None if it is not running)."""

    startup: str
    definition: str
    image: str
    started: float | None
    # The container is in the network namespace of a pause container that was replaced since.
    detached: bool = False


@dataclass(frozen=True)
class Observed:
    """The observed state of a cluster; components that do not answer are left out."""

    health: Status
    containers: Mapping[str, Instance] = field(default_factory=dict)
    files: Mapping[str, Mapping[str, Delivered]] = field(default_factory=dict)
    servers: Mapping[str, Server] = field(default_factory=dict)
    shared: Mapping[str, Any] | None = None
    # What differs in PostgreSQL's roles and databases, in French.
    accounts: tuple[str, ...] = ()
    # The accounts of clients whose password .env changes.
    new_passwords: tuple[str, ...] = ()
    declarations: tuple[Change, ...] = ()
    # Declared databases and slots that have vanished, in French.
    lost: tuple[str, ...] = ()
    # Why PostgreSQL would not start on its data with the desired settings.
    unstartable: tuple[str, ...] = ()
    # What was changed by hand in the catalog, and the databases that refuse logins or writes.
    drift: tuple[Drift, ...] = ()
    refusals: Mapping[str, access.Refusal] = field(default_factory=dict)
    # The primary did not answer the query of its catalog, so what precedes says nothing of it.
    catalog_unread: bool = False
    record: Record | None = None
    # The cluster-wide values last applied (build/compose.env), and the certificate authorities
    # among them that are still trusted.
    environment: Mapping[str, str] = field(default_factory=dict)
    trusted: frozenset[str] = frozenset()
    # A replacement of every container at once was interrupted.
    interrupted: bool = False
    # The edition of the images to use, and the images of it that this machine lacks.
    edition: str | None = None
    missing_images: tuple[str, ...] = ()
    # The containers whose image a later bundle has replaced, under the same name.
    superseded: frozenset[str] = frozenset()
    # The volumes that are not on the disks of machines.yml.
    moves: tuple[disk_checks.Move, ...] = ()
    # The nodes that are still on another server, and those whose data stay on an absent one.
    misplaced: tuple[placement.Misplaced, ...] = ()
    left_behind: Mapping[str, str] = field(default_factory=dict)


def observe(cluster: Cluster, health: Status | None = None) -> Observed:
    """Observe the cluster; the caller passes ``health`` if it has just observed it."""
    found, silent = (health.inspected, health.silent) if health else containers.observe(cluster)
    states = containers.states(cluster.topology, found, silent)
    running = [
        node for node in cluster.topology.present(cluster.pg) if states[node] in containers.RUNNING
    ]
    with ThreadPoolExecutor(len(cluster.pg) + 6) as pool:
        # Commands in containers take longest, so they run while the components are queried.
        files = pool.submit(delivery.listing, cluster, found)
        servers = {node: _attempt(pool, server, cluster, node) for node in running}
        stored = pool.submit(_images, cluster, found)
        moves = pool.submit(disk_checks.pending, cluster, silent)
        misplaced = pool.submit(placement.misplaced, cluster, silent)
        seen = health or status.health(cluster, (found, silent))
        leader = seen.leader if seen.leader in running else None
        shared = _attempt(pool, Patroni(cluster).configuration, leader) if leader else None
        roles = _attempt(pool, accounts.pending, cluster.topology, leader) if leader else None
        up = any(member.healthy for member in seen.etcd)
        record = _attempt(pool, applied.read, cluster) if up else None
    edition, missing = stored.result()
    known, local = record.result() if record else None, compose.read_env(cluster.home.compose_env)
    # Prefer the record in etcd: this workstation's copy may be missing or older.
    environment = known.environment if known else local
    authorities = {plane: environment.get(compose.authority_variable(plane)) for plane in PLANES}
    sql = (roles.result() if roles else None) or accounts.Pending()
    return Observed(
        health=seen,
        containers={
            name: _instance(one, found.get(f"{name.partition('-')[0]}-net"))
            for name, one in found.items()
            if one.lasting and cluster.topology.is_present(name)
        },
        files=files.result(),
        servers={node: output for node, asked in servers.items() if (output := asked.result())},
        shared=shared.result() if shared else None,
        accounts=sql.reasons,
        new_passwords=sql.new_passwords,
        declarations=tuple(Change(*row) for one in sql.differences for row in one.values()),
        lost=sql.lost,
        unstartable=sql.unstartable,
        drift=sql.drift,
        refusals=sql.refusals,
        catalog_unread=roles is not None and roles.result() is None,
        record=known,
        environment=environment if environment.get("CLUSTER_NAME") == cluster.name else {},
        trusted=frozenset(
            one
            for plane, one in authorities.items()
            if one and pki.trusts(cluster.home, plane, one)
        ),
        interrupted=operations.needs_full_replacement(cluster),
        edition=edition,
        missing_images=missing,
        superseded=_superseded(found),
        moves=moves.result(),
        misplaced=misplaced.result(),
        left_behind=placement.left_behind(
            cluster, known.inputs if known else {}, misplaced.result()
        ),
    )


def _attempt(
    pool: ThreadPoolExecutor, ask: Callable[..., Found | None], *arguments: object
) -> Future[Found | None]:
    def answer() -> Found | None:
        with ignoring(CitadelleError):
            return ask(*arguments)
        return None

    return pool.submit(answer)


def server(cluster: Cluster, node: str) -> Server:
    """Return a node's parameters; CitadelleError when it does not answer."""
    output = json.loads(
        postgres.run_sql(cluster.topology, node, PARAMETERS, seconds=ANSWER_SECONDS)
    )
    settings = {name: Setting(*row) for name, row in output["settings"].items()}
    return Server(output["written"] or {}, settings, output["wal_mb"], output["refused_line"])


def _instance(found: engine.Container, pause_container: engine.Container | None) -> Instance:
    return Instance(
        found.labels.get(delivery.LABEL, ""),
        found.labels.get(compose.LABEL, ""),
        found.image,
        found.started.timestamp() if found.running else None,
        detached=pause_container is not None and found.joined not in ("", pause_container.id),
    )


def _images(cluster: Cluster, found: containers.Found) -> tuple[str, tuple[str, ...]]:
    """Return the latest image edition, even if built elsewhere, and its images missing here."""
    topology, used = cluster.topology, {one.image for one in found.values() if one.lasting}
    present = images.known(f"{cluster.name}/*")
    edition = images.latest_edition(topology, present, used)
    return edition, tuple(images.missing(topology, edition, present))


def _superseded(found: containers.Found) -> frozenset[str]:
    """Return the containers that run an earlier bundle's image, and those in their networks.

    Two bundles that were built apart give one name to the same sources with other packages.
    """
    stale = set()
    origins: dict[tuple[str, Machine], str | None] = {}
    for one in found.values():
        if origin := one.labels.get("bundle"):
            key = one.image, engine.where(one.image)
            if key not in origins and engine.images.exists(one.image):
                origins[key] = images.bundle_origin(one.image)
            if origins.get(key, origin) != origin:
                stale.add(one.id)
    return frozenset(name for name, one in found.items() if {one.id, one.joined} & stale)
