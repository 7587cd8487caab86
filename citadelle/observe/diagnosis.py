"""Explain why a cluster is unhealthy, in French, with the command that repairs each cause.

The evidence comes from the keys in etcd, the containers' logs, and queries on the primary.
"""

from __future__ import annotations

import json
import re
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

from citadelle.backup.repository import format_time
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import duration
from citadelle.base.progress import printable
from citadelle.clients import engine, postgres
from citadelle.clients.etcd import DIVERGED, RESTORED, RESTORING, SITE_LOST, Keys, Member
from citadelle.clients.patroni import COMMITS_BLOCKED, PatroniState
from citadelle.databases import access
from citadelle.model.finding import Code, Finding
from citadelle.model.topology import Topology
from citadelle.observe import disks
from citadelle.shared.data_paths import PGDATA
from citadelle.shared.dumps import LOADER
from citadelle.shared.etcd_keys import HEALTH, QUARANTINE

# `up` writes this to /sync while it looks for the most advanced node, so that Patroni promotes
# none.
NOBODY = "(personne)"
ETCD_LOST = Finding(
    Code.ETCD_LOST,
    "etcd a perdu ses données",
    remedy="« invoke up » le refait, et retrouve le primaire",
)

LOG_LINES, ERROR_WIDTH = 400, 240
# Two minutes of log are enough for a running container: PostgreSQL is restarted every few seconds.
RECENT_LOG = "2m"
# A Go program that crashes prints the stack of every goroutine after the cause.
CRASH_LOG_LINES = 5000
GO_CRASH = re.compile(r"(?ms)^(?:fatal error|panic): ([^\n]+)\n.*?^goroutine \d+(.*?)\n\n")
# The alternatives match etcd; Patroni, PgBouncer, and PostgreSQL before its log is open; HAProxy;
# pgBackRest; PostgreSQL's tools; and Python.
FATAL_LINE = re.compile(
    r"(?:^panic: |^fatal error: |\b(?:FATAL|PANIC|CRITICAL)\b:? +|^\[ALERT\][^:]*: "
    r"|\bP00 +ERROR: |pg_\w+: error: |^(?:OS|Permission|Memory|FileNotFound)Error: )(.+)"
)
# These errors only result from another error, a start, a stop or the loss of the primary.
SECONDARY_ERRORS = re.compile(
    "the database system is|administrator command|Fatal errors found|postmaster exit"
    "|Error\\(s\\) found|Connection refused|No route to host|timed out|timeout|EOF detected"
    "|closed the connection|closed unexpectedly|end-of-streaming"
)
REMEDIES = (
    (
        r"data directory .* has invalid permissions",
        "ses données sont intactes ; « docker exec {container} chmod 750 {data} » sur sa machine",
    ),
    (
        r"data directory .* has wrong ownership",
        "ses données sont intactes ; rendez ce dossier au compte postgres du conteneur (chown)",
    ),
    (r"lock file .* (is empty|already exists)|bogus data in lock", "« invoke restart {node} »"),
    ("has group or world access|must be owned by", "« invoke up » relivre ses fichiers"),
    ("Too many open files", "relevez la limite de fichiers ouverts de sa machine"),
    ("No space left|quota exceeded", "faites de la place sur son disque"),
    ("Read-only file system|Input/output error", "vérifiez son disque"),
    ("Permission denied", "corrigez les droits de ce fichier, puis « invoke restart {node} »"),
    ("certificate|x509", "« invoke certs up »"),
    ("out of memory|allocate memory|shared memory", "donnez-lui de la mémoire (« invoke tune »)"),
    ("already in use", "libérez ce port, ou changez-le dans .env, puis « invoke up »"),
    (
        r"postgresql\.auto\.conf",
        "ses données sont intactes ; corrigez ce fichier, il redémarre seul (docs/depannage.md)",
    ),
    ("configuration|parameter|parsing|config :", "corrigez .env, puis « invoke up »"),
)
# Only these errors of PostgreSQL and etcd say that the node's own files are damaged.
DAMAGED = re.compile(
    r"corrupt|checksum|crc mismatch|invalid (database|page|magic|record|checkpoint|resource)"
    r"|valid (primary )?checkpoint|required checkpoint|could not (read|open) (file|block)"
    r"|could not access status|control file|pg_control|is not a valid data directory"
    r"|has already been (removed|bootstrapped)|\bwal(pb)?: |\bsnap: |bolt|out of range"
    r"|(recover|open) (v3 )?(backend|database|snapshot)|snapshot file|(open|read) WAL",
    re.IGNORECASE,
)

QUERY_SECONDS, MAX_SHOWN = 6, 5
# This finds transactions with over 64 writing subtransactions: a standby that starts gets no
# snapshot until they end.
OVERFLOWED = """
SELECT coalesce(json_agg(json_build_array(pid, extract(epoch FROM xact_start)::text, datname,
  usename, extract(epoch FROM clock_timestamp() - xact_start)) ORDER BY xact_start), '[]')
FROM pg_stat_get_backend_idset() AS id, pg_stat_get_backend_subxact(id), pg_stat_activity
WHERE subxact_overflowed AND pid = pg_stat_get_backend_pid(id) AND xact_start IS NOT NULL;
"""
EXPIRING = f"""
SELECT coalesce(jsonb_agg(json_build_array(rolname, extract(epoch FROM rolvaliduntil))
  ORDER BY rolvaliduntil), '[]')
FROM pg_roles WHERE rolcanlogin AND rolvaliduntil < now() + interval '14 days'
  AND rolname <> '{LOADER}';
"""  # noqa: S608  # a constant
UNREADABLE = f"find -L {PGDATA} -ignore_readdir_race ! -readable -prune -printf '%s %P\\n'"


def causes(topology: Topology, keys: Keys) -> Iterator[Finding]:
    """Yield the problems recorded in etcd that need an operator."""
    if unpromoted := nobody_promoted(topology, keys):
        yield unpromoted
    if keys.json(f"{HEALTH}{keys.texts.get('leader')}").get("commits_blocked"):
        yield Finding(Code.COMMITS_BLOCKED, COMMITS_BLOCKED)
    yield from quarantined(topology, keys)
    yield from _unfit_standbys(topology, keys)
    yield from _stale_replicas(topology, keys)
    for node in topology.pg:
        health = keys.json(HEALTH + node)
        if (why := health.get("stalled", "")) and not disks.is_data_full(keys, node):
            remedy = f"voyez sa machine, puis « invoke restart {node} »"
            yield Finding(Code.STALLED, f"{node} est bloqué, {why}", node, remedy=remedy)
        if (why := health.get("locked", "")) and keys.texts.get("leader") == node:
            text = f"{node} : les nouvelles connexions attendent un verrou, {why}."
            remedy = "Attendez sa fin, ou terminez ce processus (docs/depannage.md)"
            yield Finding(Code.STALLED, text, node, remedy=remedy)
        if why := health.get("refused", ""):
            text = f"{node} n'ouvre plus de session ({why})"
            remedy = f"il se répare seul ; sinon « invoke node.rebuild {node} »"
            yield Finding(Code.DAMAGED, text, node, remedy=remedy)
        if refusal := refused_setting(topology, keys, node):
            yield refusal
        elif why := health.get("repair_blocked", ""):
            # The monitor copies the node itself once it has evidence against the data.
            text = f"{node} ne se répare pas seul : {why}."
            remedy = "La cause levée, il reprend (docs/depannage.md)"
            yield Finding(Code.REPAIR_BLOCKED, text, node, remedy=remedy)
        if keys.damaged(node):
            first = "« invoke switchover » et " if keys.texts.get("leader") == node else ""
            failures = health["checksum_failures"]
            text = f"{node} a des pages abîmées (sommes de contrôle fausses : {failures})"
            remedy = f"vérifiez son disque, puis {first}{_rebuild(node)}"
            yield Finding(Code.DAMAGED, text, node, remedy=remedy)


def _rebuild(node: str) -> str:
    return f"« invoke node.rebuild {node} » (docs/depannage.md)"


def refused_setting(topology: Topology, keys: Keys, node: str) -> Finding | None:
    """Return which line keeps a node from starting, if one does."""
    health = keys.json(HEALTH + node)
    if not (line := int(health.get("refused_line", 0))):
        return None
    text = f"{node} ne démarre pas : {printable(health.get('repair_blocked', ''))}."
    return Finding(Code.STARTUP_FAILURE, text, node, remedy=disable_line(topology, node, line))


def disable_line(topology: Topology, node: str, line: int) -> str:
    """Say, in French, how to comment out a line of a node's postgresql.auto.conf."""
    return (
        f"Sur sa machine, « docker exec {topology.container(node)} sed -i '{line}s/^/#/' "
        f"{PGDATA}/postgresql.auto.conf » met cette ligne en commentaire"
    )


def _unfit_standbys(topology: Topology, keys: Keys) -> Iterator[Finding]:
    """Yield why a standby is kept from being synchronous (docker/monitor/eligibility.py)."""
    primary = keys.texts.get("leader")
    verdict = keys.json(f"{HEALTH}{primary}")
    has_standby = keys.json("sync").get("sync_standby")
    damaged = "car il a des pages abîmées"
    for node in topology.pg:
        if keys.json(f"members/{node}").get("replication_state") != PatroniState.STREAMING:
            continue
        remedy = ""
        if node in verdict.get("replaced", ()):
            text = f"{node} laisse la place de réplica synchrone à un nœud sain, {damaged}"
            remedy = _rebuild(node)
        elif node in verdict.get("nofailover", ()):
            text = f"{node} reste synchrone, mais un nœud sain serait promu avant lui, {damaged}"
            remedy = _rebuild(node)
        elif why := verdict.get("excluded", {}).get(node):
            text = f"{node} a cédé sa place de réplica synchrone : {printable(why)}."
            remedy = (
                "Il la reprendra seul ; si cela dure, voyez son réseau et son disque "
                "(docs/failover.md)"
            )
        elif node in verdict.get("behind", ()) and topology.sync_priority(node) and not has_standby:
            text = (
                f"{node} rattrape son retard, et deviendra ensuite synchrone. D'ici là, les "
                f"nouvelles écritures n'ont qu'une seule copie, sur {primary}"
            )
        else:
            continue
        yield Finding(Code.UNFIT_STANDBY, text, node, remedy=remedy)


def _stale_replicas(topology: Topology, keys: Keys) -> Iterator[Finding]:
    """Yield the running replicas that are kept from serving reads (docker/monitor/stale.py)."""
    primary = keys.texts.get("leader")
    stale = keys.json(f"{HEALTH}{primary}").get("stale", ())
    for node in topology.pg:
        if node in stale and keys.json(f"members/{node}").get("state") == PatroniState.RUNNING:
            text = f"{node} ne sert plus de lectures : il ne reçoit plus ce que {primary} écrit."
            remedy = (
                "Il reprendra seul ; si cela dure, voyez son réseau et "
                f"« invoke logs --node {node} »"
            )
            yield Finding(Code.NOT_REPLICATING, text, node, remedy=remedy)


def repairs(topology: Topology, keys: Keys) -> Iterator[Finding]:
    """Yield warnings on self-repairs, stalled replay, cancelled statements and strict mode."""
    suspended = keys.json("config").get("synchronous_mode_strict") is False
    if suspended and topology.settings.synchronous_strict == "oui":
        text = "SYNCHRONOUS_STRICT est suspendu, et les commits n'ont qu'une copie"
        yield Finding(
            Code.SINGLE_COPY, text, remedy="il reprendra dès qu'un réplica sera synchrone"
        )
    for node in topology.pg:
        health = keys.json(HEALTH + node)
        if health.get("repair") and not health.get("repair_blocked"):
            yield Finding(Code.SELF_REPAIR, f"{node} se répare seul : {health['repair']}", node)
        if blocker := health.get("replay_blocker"):
            pid = int(blocker["pid"])
            text = printable(
                f"{node} : le rejeu du WAL est bloqué, sans doute par le pid {pid} "
                f"({blocker['session']})."
            )
            remedy = (
                f"Attendez sa fin, ou lancez « invoke psql --path superuser --node {node} "
                f"--command 'SELECT pg_terminate_backend({pid})' »"
            )
            yield Finding(Code.BLOCKED_REPLAY, text, node, remedy=remedy)
        if what := health.get("cancelled"):
            text = f"{node} : {what}, et bloquait toute nouvelle connexion. Il a été annulé"
            remedy = "relancez-le à la fin de cette transaction"
            yield Finding(Code.INCIDENT, text, node, remedy=remedy)


def last_failover(keys: Keys) -> dict[str, str] | None:
    """Return the last day's unplanned promotion, which docker/monitor/promotions.py records."""
    record = keys.json("promotion")
    moment = datetime.fromtimestamp(record.get("time", 0), UTC)
    if datetime.now(UTC) - moment > timedelta(days=1):
        return None
    return {"time": moment.isoformat(), "node": record["node"], "cause": record["cause"]}


def lost_sites(topology: Topology, states: Mapping[str, str]) -> dict[str, list[str]]:
    """Return the sites whose PostgreSQL and etcd nodes are all down while another site runs."""
    sites: dict[str, list[str]] = {}
    for node in topology.nodes:
        sites.setdefault(topology.datacenter(node), []).append(node)
    down = ("exited", "dead", "paused", "unknown")
    lost = {
        name: nodes
        for name, nodes in sites.items()
        if {states[node] in down for node in nodes if node in (*topology.pg, *topology.etcd)}
        == {True}
    }
    alive = any(states[node] not in (*down, "absent") for node in (*topology.pg, *topology.etcd))
    return lost if alive else {}


def lost_site(topology: Topology, name: str, leader: str | None, *, quorum: bool) -> Finding:
    """Return the finding for a lost site."""
    preferred, seen = name == topology.preferred_datacenter, f"le centre {name} ne répond plus"
    if leader:
        back = "après « invoke dr.promote », « invoke dr.failback » ; sinon " if preferred else ""
        remedy = f"À son retour : {back}« invoke up »"
        return Finding(Code.LOST_SITE, f"{seen} ; {leader} sert sans lui.", remedy=remedy)
    command = "dr.promote" if preferred and not quorum else "failover"
    remedy = (
        f"S'il est perdu, « invoke {command} --plan » dit ce que coûterait de s'en passer ; sinon, "
        "rallumez-le (docs/pra.md)"
    )
    return Finding(Code.LOST_SITE, f"{seen}, et personne n'écrit.", remedy=remedy)


def quarantined(topology: Topology, keys: Keys) -> Iterator[Finding]:
    """Yield a problem for each node in quarantine that is present."""
    for node in topology.pg:
        reason = keys.texts.get(QUARANTINE + node)
        if reason is None or not topology.is_present(node):
            continue
        if reason.startswith((RESTORING, RESTORED)):
            text = f"{node} a manqué une restauration, et reste arrêté"
            remedy = "une fois celle-ci finie, « invoke up » met ses données de côté et le recopie"
        elif reason == SITE_LOST:
            text = f"{node} est en quarantaine depuis « invoke dr.promote »"
            remedy = (
                "« invoke dr.failback » garde une copie de ses écritures non répliquées, puis le "
                "remet en service"
            )
        else:
            since = "la perte d'etcd" if reason == DIVERGED else "« invoke failover »"
            text = (
                f"{node} est en quarantaine depuis {since} : il peut avoir des "
                "écritures que le primaire n'a pas (docs/depannage.md)."
            )
            remedy = f"« invoke node.rebuild {node} » les efface et le remet en service"
        yield Finding(Code.QUARANTINE, text, node, remedy=remedy)


def nobody_promoted(topology: Topology, keys: Keys) -> Finding | None:
    """Return why Patroni will promote no node, or None if there is or will be a primary."""
    if "leader" in keys.texts or not keys.complete:
        return None
    if keys.json("config").get("pause"):
        text = "personne n'est promu, Patroni est en pause"
        return Finding(Code.PATRONI_PAUSED, text, remedy="« invoke patronictl --arguments resume »")
    if keys.complete == [NOBODY]:
        return ETCD_LOST
    allowed = (node for node in topology.pg if node in keys.complete and topology.priority(node))
    if any(keys.json(f"members/{node}").get("state") == PatroniState.RUNNING for node in allowed):
        return None
    names = " ou ".join(keys.complete)
    return Finding(
        Code.NO_PRIMARY,
        f"personne n'est promu : seul {names} a toutes les écritures acquittées, et ne tourne pas.",
        remedy="Relancez-le (« invoke up ») ; s'il est perdu, « invoke failover --plan » dit ce "
        "que coûterait la promotion d'un autre",
    )


def better_etcd_leader(topology: Topology, primary: str, members: Sequence[Member]) -> str | None:
    """Return the etcd member that should be leader: not remote, and not in the primary's rack.

    Return None if the current leader qualifies, or if no healthy member does.
    """
    leader = next((m.name for m in members if m.leader), None)
    voters = [m for m in members if m.healthy and not m.learner]
    fitting = [m.name for m in voters if _fits(topology, m.name, primary)]
    if leader is None or leader in fitting or not fitting:
        return None
    return fitting[0]


def _fits(topology: Topology, member: str, primary: str) -> bool:
    return not topology.is_remote(member) and not topology.share_rack(member, primary)


def last_error(log: str) -> str:
    """Return the last fatal error of a log, or an empty string."""
    # etcd maps its database into memory, so a truncated file gives a bare fault, inside bbolt.
    if (crashes := GO_CRASH.findall(log)) and "bbolt" in crashes[-1][1]:
        log += f"\npanic: {crashes[-1][0]}, en lisant son fichier snap/db (bbolt)"
    errors = (_fatal_error(line) for line in reversed(log.splitlines()))
    found = next((error for error in errors if error and not SECONDARY_ERRORS.search(error)), "")
    return printable(textwrap.shorten(found, ERROR_WIDTH, placeholder="…"))


def _fatal_error(line: str) -> str:
    try:
        row = json.loads(line)
    except ValueError:
        return found[1] if (found := FATAL_LINE.search(line)) else ""
    if not isinstance(row, dict):
        return ""
    if row.get("level") in ("fatal", "panic"):
        return ": ".join(str(row[name]) for name in ("msg", "error") if name in row)
    # Ignore FATAL errors of client backends, because a client controls part of their text.
    own = row.get("backend_type") in ("startup", "postmaster", "walreceiver", "checkpointer")
    severity = row.get("error_severity")
    return str(row.get("message")) if severity == "PANIC" or (own and severity == "FATAL") else ""


def remedy_for(error: str, node: str, *, has_data: bool, container: str = "") -> str:
    """Return the advice for a fatal error, in French."""
    for pattern, text in REMEDIES:
        if re.search(pattern, error, re.IGNORECASE):
            return text.format(node=node, container=container or node, data=PGDATA)
    if has_data and DAMAGED.search(error):
        return f"« invoke node.rebuild {node} » le recopie des autres"
    return f"« invoke logs --node {node} »"


def startup_failures(
    topology: Topology, states: Mapping[str, str], inspected: Mapping[str, engine.Container]
) -> Iterator[Finding]:
    """Yield, for each container that fails by itself, its error and the remedy."""
    for container in topology.containers:
        name, node = container.name, container.node
        if states[name] == "healthy" or name not in inspected:
            continue
        state = inspected[name]
        if state.oom_killed and not state.running:
            text = f"{name} a été tué faute de mémoire"
            remedy = "« invoke tune », puis « invoke up »"
            yield Finding(Code.STARTUP_FAILURE, text, name, remedy=remedy)
        # This leaves out containers that were stopped, killed or paused.
        elif state.status in ("running", "restarting") or state.exit_code in (1, 2):
            since = state.started.isoformat() if state.status == "exited" else RECENT_LOG
            if error := _logged_error(topology, name, since):
                has_data, full = name in (*topology.pg, *topology.etcd), topology.container(name)
                remedy = remedy_for(error, node, has_data=has_data, container=str(full))
                text = f"{name} ne démarre pas ({error})"
                yield Finding(Code.STARTUP_FAILURE, text, name, remedy=remedy)
            elif state.status == "restarting":
                text = f"{name} s'arrête dès son démarrage (code {state.exit_code})"
                remedy = f"« invoke logs --node {name} »"
                yield Finding(Code.STARTUP_FAILURE, text, name, remedy=remedy)


def _logged_error(topology: Topology, name: str, since: str) -> str:
    lines = CRASH_LOG_LINES if name in topology.etcd else LOG_LINES
    for writer in (f"{name}-log", name) if name in topology.pg else (name,):
        with ignoring(CitadelleError):
            if error := last_error(engine.logs(topology.container(writer), since, lines)):
                return error
    return ""


def _primary_rows(topology: Topology, leader: str, sql: str) -> list[Any]:
    try:
        return [*json.loads(postgres.run_sql(topology, leader, sql, seconds=QUERY_SECONDS))]
    except CitadelleError:  # a primary that does not answer is reported elsewhere
        return []


def blocking_transactions(
    topology: Topology, leader: str, starting: Sequence[str]
) -> Iterator[Finding]:
    """Yield the transactions that these replicas wait for."""
    subject = starting[0] if len(starting) == 1 else ""
    for pid, _, database, role, seconds in _primary_rows(topology, leader, OVERFLOWED)[:MAX_SHOWN]:
        text = printable(
            f"{', '.join(starting)} attend, pour s'ouvrir, la fin d'une transaction de plus de 64 "
            f"savepoints sur {leader} : base {database}, rôle {role}, depuis {duration(seconds)}, "
            f"pid {pid}."
        )
        remedy = "Attendez-la, ou terminez-la (« invoke top »)"
        yield Finding(Code.NOT_REPLICATING, text, subject, remedy=remedy)


def accounts(
    topology: Topology, leader: str | None, seconds: float = QUERY_SECONDS
) -> tuple[dict[str, access.Refusal] | None, list[Finding]]:
    """Return the databases that refuse their accounts, and warnings on passwords that expire.

    The first is None if the primary does not answer.
    """
    if not leader:
        return {}, []
    s = topology.settings
    try:
        output = postgres.run_sql(topology, leader, EXPIRING + access.query(s), seconds=seconds)
    except CitadelleError:
        return None, []
    expiring, _, refusals = output.partition("\n")
    return access.parse(s, refusals), _expiry_warnings(topology, json.loads(expiring))


def _expiry_warnings(topology: Topology, rows: Sequence[tuple[str, float | str]]) -> list[Finding]:
    found, now = [], datetime.now(UTC)
    for role, seconds in rows:
        end = datetime.fromtimestamp(max(float(seconds), 0), UTC)
        day = format_time(end, topology.settings)
        state = f"expire le {day}"
        if end <= now:
            state = f"a expiré le {day}, d'où « SASL authentication failed »"
        remedy = "changez expires dans databases.yml, puis « invoke up »"
        text = printable(f"le rôle {role} {state}")
        found.append(Finding(Code.EXPIRING_ROLE, text, role, remedy=remedy))
    return found


def unreadable_files(topology: Topology, leader: str) -> list[Finding]:
    """Return the unreadable files that would fail a copy or a backup of the primary."""
    script = f"timeout {QUERY_SECONDS / 2} {UNREADABLE} | head -n {MAX_SHOWN}"
    container = topology.container(leader)
    try:
        output = engine.execute(container, "sh", "-c", script, seconds=QUERY_SECONDS)
    except CitadelleError:  # a primary that does not answer is reported elsewhere
        return []
    problems = []
    for line in output.splitlines():
        text = (
            f"{leader} ne peut pas lire {printable(line.partition(' ')[2])}, dans ses données : ni "
            "sauvegarde, ni copie, ni pg_rewind."
        )
        remedy = "Sortez-en ce fichier, ou corrigez ses droits"
        problems.append(Finding(Code.UNREADABLE_FILE, text, leader, remedy=remedy))
    return problems
