"""Run `invoke doctor --queries` and `--space`, which exit with code 1 if a part is missing."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict

from invoke.exceptions import Exit

from citadelle.backup.repository import format_time
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import amount, duration, quantity, size
from citadelle.base.progress import console, plain, printable
from citadelle.clients.patroni import Patroni
from citadelle.commands.shared import write_json
from citadelle.model.cluster import Cluster
from citadelle.observe import doctor, doctor_bloat, doctor_facts, doctor_queries, measured_disks
from citadelle.observe.doctor_advice import Row

# --json gives the whole text, and every relation.
SHOWN_CHARACTERS = 600
SHOWN_RELATIONS = 20


def queries(cluster: Cluster, *, as_json: bool) -> None:
    """Print the queries that have taken the most time on all the nodes."""
    present = cluster.topology.present(cluster.pg)
    ranking = doctor_queries.costliest(cluster.topology, present)
    missing = [f"{node} est absent." for node in cluster.pg if node not in present]
    missing += [f"{node} n'a pas été lu ({why})." for node, why in ranking.unread.items()]
    if not ranking.since:
        raise CitadelleError("\n".join([*missing, "Voir « invoke status »."]))
    if as_json:
        found = [asdict(one) | {"id": str(one.id)} for one in ranking.queries]
        write_json({"queries": found, "since": ranking.since, "missing": missing})
    else:
        for node, since in ranking.since.items():
            _print(f"{node} compte depuis le {format_time(since, cluster.settings)}.")
        _print_queries(ranking)
    _exit_if_incomplete(missing)


def _print_queries(ranking: doctor_queries.Ranking) -> None:
    if not ranking.seconds:
        _print("Aucune requête d'une application n'a été comptée.")
        return
    for query in ranking.queries:
        total = duration(query.seconds) if query.seconds >= 1 else "moins de 1 s"
        _print(
            "",
            f"  • {100 * query.seconds / ranking.seconds:.0f} % du temps ({total}) : "
            f"{quantity(query.calls, 'appel')} de {amount(1000 * query.seconds / query.calls)} ms",
            f"    base {query.database}, rôle {query.role}, sur {', '.join(query.nodes)}",
            f"    {_shortened(query.text)}",
        )


def _shortened(text: str) -> str:
    """Keep both ends, because a long list of columns hides the tables and the conditions."""
    half = SHOWN_CHARACTERS // 2
    return text if len(text) <= SHOWN_CHARACTERS else f"{text[:half]} … {text[-half:]}"


def space(cluster: Cluster, *, as_json: bool) -> None:
    """Print when each disk will be full, and the space that a rewrite would give back."""
    missing: list[str] = []
    disks = _disks(cluster, missing)
    relations = _relations(cluster, missing)
    if as_json:
        found = [row | {"remedy": doctor_bloat.describe(row).remedy} for row in relations]
        write_json({"disks": disks, "bloat": found, "missing": missing})
    else:
        _print("Disques")
        for row in disks:
            room = f"{size(row['free'])} libres sur {size(row['bytes'])}"
            _print(
                f"  • {row['node']} ({row['content']}) : {room} ; {measured_disks.forecast(row)}"
            )
        gain = size(sum(row["wasted"] for row in relations))
        _print("", f"Tables et index au moins à moitié vides : {len(relations)}, pour {gain}")
        for row in relations[:SHOWN_RELATIONS]:
            doctor.show_one(doctor_bloat.describe(row))
        if len(relations) > SHOWN_RELATIONS:
            _print("  --json donne les autres.")
    _exit_if_incomplete(missing)


def _disks(cluster: Cluster, missing: list[str]) -> list[Row]:
    if not cluster.topology.watch:
        missing.append("Sans supervision, les disques ne sont pas mesurés (docs/supervision.md).")
        return []
    try:
        disks = measured_disks.read(cluster)
    except CitadelleError as error:
        missing.append(f"Les disques n'ont pas été lus : {error}")
        return []
    measured = {row["node"] for row in disks}
    for node in (*cluster.pg, *cluster.topology.backup):
        if node not in measured:
            missing.append(f"Le disque de {node} n'est pas mesuré : voir « invoke status ».")
    return disks


def _relations(cluster: Cluster, missing: list[str]) -> list[Row]:
    try:
        primary = Patroni(cluster).require_leader()
        rows, unread = doctor_facts.bloat(cluster.topology, primary, cluster.settings.databases)
    except CitadelleError as error:
        missing.append(f"Les tables n'ont pas été lues : {error}")
        return []
    missing += [str(one) for one in unread if one.has_data]
    missing += doctor_bloat.unknown(rows)
    return doctor_bloat.bloated(rows)


def _print(*lines: str) -> None:
    console.print(plain("\n".join(map(printable, lines))), soft_wrap=True)


def _exit_if_incomplete(missing: Sequence[str]) -> None:
    if missing:
        raise Exit("\n  ".join(["Réponse incomplète :", *map(printable, missing)]), code=1)
