"""Format what the commands display: the status table, certificates, images, logs and files."""

from __future__ import annotations

import dataclasses
import json
import re
import unicodedata
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from itertools import groupby

from psycopg.conninfo import make_conninfo
from rich.table import Table

from citadelle import pki
from citadelle.backup import backups
from citadelle.backup.repository import format_time
from citadelle.base import progress, release
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import decimal, quantity, size
from citadelle.clients.patroni import Member, PatroniState
from citadelle.deploy import render
from citadelle.deploy.containers import UNKNOWN
from citadelle.deploy.images import freshness
from citadelle.model.cluster import Cluster
from citadelle.model.network import timeouts
from citadelle.model.parsing import quoting
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import kind_of
from citadelle.observe import translate
from citadelle.observe.snapshot import Status

# An entry is PostgreSQL's only if it starts the line: a pooler logs names that clients choose.
POSTGRESQL = re.compile(r'(?P<name>(\S+ +\| )?)(?P<entry>\{"timestamp":.*\})', re.DOTALL)


def issued(certificates: Sequence[pki.Issued], *, detail: bool) -> Iterator[str]:
    """Yield which certificates were issued and why, by plane or, with ``detail``, one by one."""
    if detail:
        yield from (f"{certificate.file} ({certificate.reason})" for certificate in certificates)
        return
    for plane, group in groupby(certificates, lambda certificate: certificate.plane):
        reasons = Counter(certificate.reason for certificate in group)
        counts = ", ".join(f"{number} × {reason}" for reason, number in reasons.items())
        yield f"autorité {plane} : {counts}"


def certificates(rows: Sequence[pki.Row], *, detail: bool) -> Table:
    """Return the certificates as a table of 80 columns, one row each; wider with ``detail``."""
    more = ("Usages", "SHA-256") if detail else ()
    columns = ("Autorité", "Nom", "Noms portés", "Fin", "Jours", *more)
    grid = progress.table(quantity(len(rows), "certificat"), *columns, numbers=("Jours",))
    for row in rows:
        cells = [row.plane, row.name, ", ".join(row.sans), f"{row.expiry:%d/%m/%Y}"]
        cells += [str(row.days_left), *((", ".join(row.usages), row.fingerprint) if detail else ())]
        grid.add_row(*cells)
    return grid


def images(sizes: Mapping[str, int]) -> Table:
    """Return a table of the images and their sizes; a shared layer counts in each image."""
    title = "Taille (Mo)"
    grid = progress.table("Images", "Image", title, numbers=(title,))
    for name, number in sizes.items():
        grid.add_row(name, f"{number / 1e6:.0f}")
    return grid


def psql_arguments(topology: Topology, path: str, database: str = "", user: str = "") -> list[str]:
    """Return psql's arguments for a connection path, as seen from the tools container.

    The database defaults to APP_DATABASE, and the user to the database's owner.
    """
    settings = topology.settings
    database = declared_database(settings, database)
    owner = settings.databases[database]
    ports = {"rw": settings.haproxy_rw_port, "ro": settings.haproxy_ro_port}
    pooled = {f"pooled{suffix}": quoting.entry(database, suffix) for suffix in quoting.ENTRIES}
    if path not in (*ports, *pooled):
        known = ", ".join((*pooled, *ports))
        raise CitadelleError(f"Chemin inconnu : {path} ({known} ou superuser).")
    if path in pooled:
        hosts, port = topology.pgbouncer, settings.pgbouncer_port
    else:
        hosts, port = topology.haproxy, ports[path]
    limits = timeouts.of_clients(settings, bulk=True).libpq  # a script may hold a long COPY
    dsn = make_conninfo("", dbname=pooled.get(path, database), client_encoding="UTF8", **limits)
    return [
        f"--host={','.join(topology.present(hosts) or hosts)}",
        f"--port={port}",
        f"--username={user or owner}",
        # A bare name that contains "=" would be parsed as a connection string. Without a terminal,
        # psql would assume that its input is in the database's encoding.
        f"--dbname={dsn}",
    ]


def declared_database(s: Settings, database: str) -> str:
    """Return the database that ``--base`` names, or APP_DATABASE; raise if it is not declared."""
    if (name := unicodedata.normalize("NFC", database) or s.app_database) not in s.databases:
        raise CitadelleError(f"Pas une base déclarée : {name} ({', '.join(s.databases)}).")
    return name


def log_containers(node: str) -> list[str]:
    """Return the containers that hold a node's logs; PostgreSQL's are in its ``-log`` container."""
    return [node, f"{node}-log"] if kind_of(node) == "pg" else [node] if node else []


# Compose 2.26 starts each line with this escape sequence, whatever --ansi says.
ERASE = "\x1b[2K"


def log_line(line: str) -> str:
    """Make a line of `compose logs` safe for a terminal, and turn PostgreSQL's JSON into text."""
    line = line.rstrip("\n").removeprefix(ERASE)
    if not (found := POSTGRESQL.fullmatch(line)):
        return progress.printable(line)
    entry = json.loads(found["entry"])
    names = ("timestamp", "pid", "user", "dbname", "remote_host", "application_name")
    who = " ".join(str(entry[name]) for name in names if name in entry)
    more = "".join(f" ({entry[name]})" for name in ("detail", "hint", "context") if name in entry)
    text = f"{who} {entry['error_severity']}:  {entry['message']}{more}"
    return progress.printable(found["name"] + text)


def rendered(cluster: Cluster, node: str, file: str) -> str:
    """Return the rendered files of one container or of all, with secrets shown as ``<NAME>``."""
    masked = dataclasses.replace(cluster.topology, settings=cluster.settings.masked())
    known = [consumer.name for consumer in cluster.topology.consumers]
    if node and node not in known:
        raise CitadelleError(f"Conteneur inconnu : {node} (connus : {', '.join(known)}).")
    blocks = []
    for consumer in cluster.topology.consumers:
        if node in ("", consumer.name):
            for path, text in render.files(masked, consumer, pki.fingerprint(cluster.home)).items():
                if file in ("", path):
                    blocks.append(f"### {consumer.name} : /etc/citadelle/{path}\n{text}")
    if not blocks:
        raise CitadelleError(f"Fichier inconnu : {file} (sans --file : tous, avec leurs noms).")
    return "\n".join(blocks)


def cluster(status: Status) -> Table:
    """Return the nodes, their roles and addresses as a table of 80 columns."""
    s = status.topology.settings
    where = "l'adresse de chaque machine" if status.topology.several else s.bind_address
    title = f"Cluster {s.cluster_name} (ports publiés sur {where})"
    grid = progress.table(title, "Nœud", "Centre", "Rôle", "État", "TL", "Retard", "Adresse, ports")
    for etcd in status.etcd:
        role = "leader etcd" if etcd.leader else "etcd"
        address = _address(status.topology, etcd.name, "dcs")
        dc = status.topology.datacenter(etcd.name)
        silent = "inconnu" if status.containers[etcd.name] == UNKNOWN else "muet"
        health = _red_unless(etcd.healthy, "sain" if etcd.healthy else etcd.alarm or silent)
        grid.add_row(etcd.name, dc, role, health, "", "", address)
    for member in status.members:
        _add_member(grid, status, member)
    for node in (*status.topology.haproxy, *status.topology.pgbouncer):
        _add_proxy(grid, status, node)
    remarks = [*_remarks(status), f"Sur ce poste : Citadelle {release.current()}."]
    grid.caption, grid.caption_justify = "\n".join(remarks), "left"
    return grid


def _address(topology: Topology, node: str, network: str) -> str:
    """Return a node's address; on several machines, this is the address of its machine."""
    return (
        topology.machine(node).address if topology.several else f"{topology.address(node, network)}"
    )


def _remarks(status: Status) -> list[str]:
    remarks = [_promotable(status), _fast_failover(status), *_last_failover(status)]
    if address := status.topology.vip:
        holders = ", ".join(status.vip_holders) or "aucune machine joignable"
        remarks.append(f"Adresse virtuelle {address} : portée par {holders}.")
    if target := status.better_etcd_leader:
        remarks.append(f"Leader etcd mal placé, {target} conviendrait mieux : « invoke up ».")
    if left := status.unstarted:
        remarks.append(f"Docker n'a pas su relancer {', '.join(left)} : « invoke start ».")
    if day := status.packages:
        days = (freshness.today() - day).days
        remarks.append(f"Images : corrections de Debian jusqu'au {day:%d/%m/%Y} ({days} j).")
        if status.testing and status.testing < day:
            remarks.append(
                "Debian testing (etcd, PgBouncer, pgBackRest) : jusqu'au "
                f"{status.testing:%d/%m/%Y} seulement, car son index avait expiré."
            )
    if status.saved and status.saved.backups:
        remarks.append(backups.summary(status.saved))
    if status.saved and status.saved.branches and status.saved.branches.strays:
        timelines = ", ".join(map(str, status.saved.branches.strays))
        remarks.append(f"Branche étrangère au dépôt, ignorée : timeline {timelines}.")
    for endpoint in status.topology.endpoints:
        if endpoint.service == "watch":
            remarks.append(f"En direct : {endpoint.page} (docs/supervision.md).")
    return remarks


def _promotable(status: Status) -> str:
    """Return a sentence that names the nodes that could be promoted without data loss."""
    found = [m.name for m in status.members if status.promotable_without_loss(m)]
    shown = ", ".join(f"{name} ({status.topology.datacenter(name)})" for name in found)
    return f"Promouvable sans perte en ce moment : {shown or 'aucun nœud'}."


def _fast_failover(status: Status) -> str:
    """Return a sentence that says whether a standby is ready for a fast failover."""
    s = status.topology.settings
    if any(member.alarm for member in status.etcd):
        return "Aucune bascule tant qu'etcd n'écrit pas."
    if status.failover_candidates:
        return f"Prêt pour un failover rapide : {', '.join(status.failover_candidates)}."
    why = "" if s.succession_seconds else " (SUCCESSION_SECONDS=0)"
    return (
        f"Aucun réplica n'est prêt pour un failover rapide{why} : si le primaire ne répond plus, "
        f"le failover attendra la fin de son bail, soit {s.patroni_ttl} s au plus."
    )


def _last_failover(status: Status) -> list[str]:
    if not (last := status.last_failover):
        return []
    when = format_time(datetime.fromisoformat(last["time"]), status.topology.settings)
    return [progress.plain(f"Failover imprévu vers {last['node']} le {when} ({last['cause']}).")]


def _red_unless(good: bool, word: str) -> str:
    return word if good else f"[red]{progress.plain(word)}[/]"


def _lag(behind: int | None, seconds: float | None) -> str:
    """Format a lag in bytes and seconds; an unknown value is a question mark, never a zero."""
    shown = "?" if seconds is None else decimal(seconds)
    return f"{'? o' if behind is None else size(behind)}, {shown} s"


def _add_member(grid: Table, status: Status, member: Member) -> None:
    good = PatroniState.RUNNING if member.is_leader else PatroniState.STREAMING
    known = member.name in status.topology.pg
    grid.add_row(
        progress.plain(member.name),
        status.topology.datacenter(member.name) if known else "?",
        progress.plain(translate.role(member.role)),
        _red_unless(member.state == good, translate.state(member.state)),
        str(member.timeline or "?"),
        _lag(member.lag_bytes, status.lag_seconds(member)),
        _address(status.topology, member.name, "pg") if known else "?",
    )


def _add_proxy(grid: Table, status: Status, node: str) -> None:
    points = [e for e in status.topology.endpoints if e.node == node]
    health = status.containers[node]
    grid.add_row(
        node,
        status.topology.datacenter(node),
        "PgBouncer" if node in status.topology.pgbouncer else "HAProxy",
        _red_unless(health == "healthy", translate.state(health)),
        "",
        "",
        " ".join(str(e.port) for e in points),
    )
