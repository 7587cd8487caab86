"""Slow and intermittent faults, which the cluster's own guards must not turn into an outage.

The targets about the synchronous standby only apply if another standby can take its place.
"""

from __future__ import annotations

import time
from contextlib import ExitStack

import psycopg

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import decimal
from citadelle.base.waiting import wait_until
from citadelle.clients import connect, etcd, haproxy, postgres
from citadelle.lab.faults import background, containers, partitions, processes, proofs
from citadelle.lab.faults.fault import FROZEN_GAP_SECONDS, REBUILD_SECONDS, Fault, FaultContext
from citadelle.lab.wan import cross_site, emulation
from citadelle.lab.wan.link import Link
from citadelle.model.settings import Settings
from citadelle.observe import diagnosis

NARROW = Link(rate_bits=20e6)
# About 100 MB of WAL, which cross that link within this time.
CATCH_UP_SECONDS = 55.0
BULK = """
CREATE TABLE IF NOT EXISTS public.citadelle_bulk (t text);
INSERT INTO public.citadelle_bulk SELECT repeat(md5(n::text), 30) FROM generate_series(1, 100000) n;
DROP TABLE public.citadelle_bulk;"""
# The text of its rows alone takes this much WAL.
BULK_BYTES = 100_000 * 960
STALL_SECONDS, STALL_EVERY_SECONDS = 3.5, 12.0
# The highest share of the time during which no standby could be promoted.
UNPROMOTABLE_SHARE = 0.05
SAMPLE_SECONDS = 0.2
LOSS_PERCENT = 20
# The silence is this much shorter than the one that deposes the primary.
SILENCE_MARGIN_SECONDS = 2
# The idle sessions of each entry are opened over a whole keepalive cycle.
IDLE_SESSIONS, OPENING_SECONDS = 20, 5.0
ROUTED_SECONDS = 10.0


def _has_substitute(context: FaultContext) -> bool:
    topology = context.cluster.topology
    others = [node for node in topology.pg if node != context.primary]
    able = [node for node in others if topology.sync_priority(node) and topology.priority(node)]
    return len(able) > topology.synchronous_nodes


def _kill_standby_after_bulk(context: FaultContext) -> None:
    standby = context.standby
    if emulation.observe(context.cluster).impairment:
        context.notes.append("le lien d'« invoke wan » est gardé")
    else:
        context.endings.append(lambda: _restore_link(context))
        emulation.slow(context.cluster, NARROW)
    postgres.run_sql(context.cluster.topology, context.primary, BULK)
    containers.kill(context, *containers.pod(standby))


def _restore_link(context: FaultContext) -> None:
    emulation.off(context.cluster)


def _end_then_revive(context: FaultContext) -> None:
    try:
        background.end(context)
    finally:
        containers.revive(context)


def _catch_up_delay(s: Settings) -> float:
    """Return the extra wait in the modes that prefer it to having fewer copies."""
    waits = s.synchronous_strict == "oui" or s.remote_replication == "synchrone"
    return CATCH_UP_SECONDS if waits else 0


def _stall_standby(context: FaultContext) -> None:
    standby = context.standby
    samples: list[bool] = []
    has_substitute = _has_substitute(context)

    def sample() -> None:
        samples.append(len(etcd.read_keys(context.cluster).complete) > 1)

    def judge() -> None:
        share = samples.count(False) / max(len(samples), 1)
        figure = f"personne n'était promouvable {decimal(100 * share)} % du temps"
        if has_substitute and (share >= UNPROMOTABLE_SHARE or not samples):
            context.missed.append(figure)
        else:
            context.notes.append(figure)

    background.repeat(context, SAMPLE_SECONDS, sample)
    background.repeat(
        context,
        STALL_EVERY_SECONDS - STALL_SECONDS,
        lambda: processes.stall(context, standby, STALL_SECONDS),
    )
    context.endings.append(judge)


def _lose_packets(context: FaultContext) -> None:
    standby, has_substitute = context.standby, _has_substitute(context)
    holders: list[list[str]] = []

    def judge() -> None:
        keys = etcd.read_keys(context.cluster)
        causes = [*diagnosis.causes(context.cluster.topology, keys)]
        if not any(one.subject == standby and "paquets" in one.text for one in causes):
            context.missed.append(f"« invoke status » ne dit pas que {standby} perd des paquets")
        is_holder = [standby in names for names in holders]
        if all(is_holder) or any(is_holder[is_holder.index(False) :]):
            context.missed.append(f"{standby} a gardé ou repris la place de réplica synchrone")

    if has_substitute:
        background.repeat(
            context, 1.0, lambda: holders.append(etcd.read_keys(context.cluster).complete)
        )
        context.endings.append(judge)
    partitions.apply(context, standby, partitions.lossy(LOSS_PERCENT))


def _end_then_heal(context: FaultContext) -> None:
    try:
        background.end(context)
    finally:
        partitions.heal(context)


def _silence_primary(context: FaultContext) -> None:
    cluster = context.cluster
    seconds = cluster.settings.silent_machine_seconds - SILENCE_MARGIN_SECONDS
    if seconds <= 0:
        raise CitadelleError(
            f"Cette panne demande que SILENT_MACHINE_SECONDS dépasse {SILENCE_MARGIN_SECONDS}."
        )
    with ExitStack() as stack:
        sessions = []
        for _ in range(IDLE_SESSIONS):
            for service in ("rw", "pooled"):
                session = stack.enter_context(connect.connection(cluster, service))
                session.execute("SELECT 1")
                sessions.append(session)
            time.sleep(OPENING_SECONDS / IDLE_SESSIONS)
        cut = partitions.isolation(cluster.topology)
        partitions.apply_briefly(context, context.primary, cut, seconds)
        if lost := sum(not _answers(session) for session in sessions):
            context.missed.append(f"{lost} sessions inactives coupées sur {len(sessions)}")


def _answers(session: psycopg.Connection) -> bool:
    try:
        session.execute("SELECT 1")
    except psycopg.OperationalError:
        return False
    return True


def _drop_large_packets(context: FaultContext) -> None:
    topology = context.cluster.topology
    for end in cross_site.both_ends(topology, cross_site.sites(topology)):
        partitions.apply(context, end.node, partitions.without_large_packets(topology, end.peers))


def _link_ends(context: FaultContext) -> list[str]:
    topology = context.cluster.topology
    return [end.node for end in cross_site.both_ends(topology, cross_site.sites(topology))]


def _heal_and_await_routes(context: FaultContext) -> None:
    partitions.heal(context)
    routing = haproxy.Routing(context.cluster)
    start = time.monotonic()
    try:
        wait_until(
            lambda: haproxy.writes_elsewhere(routing.routes(), context.primary),
            "Répartiteurs",
            ROUTED_SECONDS,
        )
    except CitadelleError as error:
        context.missed.append(str(error))
    else:
        context.notes.append(f"répartiteurs rétablis en {decimal(time.monotonic() - start)} s")


FAULTS = (
    Fault(
        name="lien-etroit",
        title="Réplica synchrone tué pendant que le réplica distant est en retard",
        what="Lien à 20 Mbit/s entre les centres ; 100 Mo sont chargés juste avant la panne.",
        inject=_kill_standby_after_bulk,
        restore=_end_then_revive,
        proof=proofs.all_of(proofs.wal_written(BULK_BYTES), proofs.ended(proofs.standby_pod)),
        delay=_catch_up_delay,
        expectation="Pas de bascule : les commits attendent au plus le retard du réplica distant.",
        hold_seconds=75.0,
        deadline_seconds=REBUILD_SECONDS,
        max_gap_seconds=FROZEN_GAP_SECONDS,
        promotes=False,
        succeeded=False,
    ),
    Fault(
        name="replica-saccade",
        title="Réplica synchrone figé trois secondes et demie, toutes les douze secondes",
        what="Patroni et PostgreSQL du réplica figés puis réveillés, encore et encore.",
        inject=_stall_standby,
        restore=background.end,
        proof=proofs.stalled(proofs.standby),
        expectation="Pas de bascule : son remplaçant garde la place, et reste promouvable.",
        hold_seconds=8 * STALL_EVERY_SECONDS,
        promotes=False,
        succeeded=False,
    ),
    Fault(
        name="replica-perd-paquets",
        title="Réplica synchrone qui perd un paquet sur cinq",
        what="Un cinquième des paquets qu'il reçoit est jeté, au hasard.",
        inject=_lose_packets,
        restore=_end_then_heal,
        proof=proofs.filtered(proofs.standby),
        expectation="Pas de bascule : son remplaçant garde la place, et la cause est nommée.",
        hold_seconds=60.0,
        promotes=False,
        succeeded=False,
    ),
    Fault(
        name="primaire-muet",
        title="Réseau du primaire muet quelques secondes",
        what="Tous ses paquets jetés, deux secondes de moins que SILENT_MACHINE_SECONDS.",
        inject=_silence_primary,
        restore=partitions.heal,
        proof=proofs.filtered(proofs.primary),
        expectation="Pas de bascule, aucune session inactive coupée.",
        promotes=False,
        succeeded=False,
    ),
    Fault(
        name="gros-paquets-perdus",
        title="Gros paquets perdus entre les deux centres",
        what="Les paquets de plus de 1 000 octets sont jetés entre les sites ; les autres passent.",
        inject=_drop_large_packets,
        restore=_heal_and_await_routes,
        proof=proofs.filtered(_link_ends),
        expectation="Pas de bascule ; réparé, le lien sert les répartiteurs en dix secondes.",
        hold_seconds=45.0,
        promotes=False,
        succeeded=False,
    ),
)
