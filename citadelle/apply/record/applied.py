"""Record in etcd which inputs were applied to the cluster, by whom and when, without secrets.

Each workstation also remembers the inputs that it last applied. If the cluster has received others
since, and they differ from the local files, applying these would undo someone's work. Where the
secrets are encrypted, git shares that memory along with the files that it describes.
"""

from __future__ import annotations

import base64
import getpass
import hashlib
import hmac
import json
import socket
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import NotRequired, TypedDict

from packaging.version import InvalidVersion, Version

from citadelle import pki
from citadelle.apply.plan.actions import Change
from citadelle.apply.record import catalog_inputs
from citadelle.base import files, release
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT, Home
from citadelle.clients import etcd, etcd_users
from citadelle.clients.oneoff.confined import owned
from citadelle.clients.patroni import Patroni
from citadelle.deploy import compose, containers, images
from citadelle.model.cluster import Cluster
from citadelle.model.env import env_file, keyring, migration
from citadelle.model.parsing import backup_keys
from citadelle.model.parsing.variables import Secret
from citadelle.model.settings import FIELDS, MAJOR
from citadelle.model.validation import doubts
from citadelle.observe.operations import upgrade_state
from citadelle.pki.site import folder

# The key is outside Patroni's prefix, so only etcd's root user can read or write it.
KEY = "/citadelle/applied"
HISTORY = 50
CERTIFICATES = "certificats"
# The prefix of the keyed digest that is stored in place of a secret.
HIDDEN = "secret:"
# Variables that are not recorded: each workstation has its own, and the URL may hold a password.
LOCAL = ("DEBIAN_MIRROR",)
# In these folders, the running command may overwrite what others applied. No file records this
# choice, since it must not outlive a command that is killed.
_overwriting: set[Home] = set()
CATCH_UP = (
    "Prenez ses fichiers : « invoke vault.export » là-bas, « invoke vault.import » ici dans un "
    "clone neuf de la même version."
)
PULL = "Prenez ses fichiers : « git commit » et « git push » là-bas, « git pull » ici."


class HistoryEntry(TypedDict):
    """One applied change, as etcd stores it and as `plan --history --json` prints it."""

    # The time is ISO 8601, in UTC.
    when: str
    who: str
    # Each row has the fields of a `Change`.
    changes: list[dict[str, str]]
    # The fingerprint of the operator's key, if the site has a keyring.
    key: NotRequired[str]


@dataclass(frozen=True)
class Record:
    """The inputs last applied, the history of changes (oldest first), and the files reloaded.

    ``reloaded`` maps ``container/path`` to the file's ctime at its last verified reload.
    """

    inputs: Mapping[str, str]
    history: Sequence[HistoryEntry]
    reloaded: Mapping[str, float]
    # build/compose.env, for a workstation that has none.
    environment: Mapping[str, str]
    # The version of Citadelle that applied the inputs; empty before 1.1.0.
    version: str = ""


def inputs(cluster: Cluster) -> dict[str, str]:
    """Return, by name, every input that this workstation applies to the cluster."""
    settings, inventory = cluster.settings, cluster.topology.inventory
    typed = env_file.with_defaults(migration.read(cluster.home).values)
    found = {}
    for name in FIELDS.keys() - LOCAL:
        value = getattr(settings, name.lower())
        if isinstance(value, Secret):
            found[name] = _hidden(value, settings.backup_key)
        else:
            found[name] = typed.get(name, "")
    for node in inventory.nodes:
        machine = inventory.machine(node.name).address
        priority = f"priorité {node.priority}" if node.name in cluster.pg else ""
        found[node.name] = ", ".join(filter(None, (node.datacenter, node.rack, machine, priority)))
        found |= {f"{node.name}, disque {key}": path for key, path in node.disks}
    found |= catalog_inputs.inputs(settings.declared)
    names = ("ca", folder.WANTED, folder.SERVED, folder.ANCHORS)
    paths = (path for name in names for path in sorted(cluster.home.pki.glob(f"*/{name}.crt")))
    authorities = (path.read_bytes() for path in paths)
    first_end = datetime.fromtimestamp(min(pki.expiry_timestamps(cluster).values()), UTC)
    templates = (path.read_bytes() for path in sorted((ROOT / "config").rglob("*.j2")))
    return found | {
        "datacenters": ", ".join(inventory.datacenters),
        "autorités": _digest(b"".join(authorities)),
        CERTIFICATES: f"jusqu'au {first_end:%Y-%m-%d %H:%M:%S} UTC",
        "version de Citadelle": _digest(
            b"".join(templates) + images.tag(cluster.topology, "").encode()
        ),
    }


def _hidden(value: Secret, key: Secret) -> str:
    return HIDDEN + hmac.digest(key.reveal().encode(), value.reveal().encode(), "sha256").hex()[:16]


def _rekeyed(cluster: Cluster, before: Mapping[str, str]) -> dict[str, str]:
    """Return earlier inputs in which a new backup key does not make every secret look changed."""
    s, found = cluster.settings, dict(before)
    for name in FIELDS:
        value = getattr(s, name.lower())
        keys = s.backup_keys.values() if isinstance(value, Secret) else ()
        if any(before.get(name) == _hidden(value, key) for key in keys):
            found[name] = _hidden(value, s.backup_key)
    return found


def changes(before: Mapping[str, str], after: Mapping[str, str]) -> list[Change]:
    """Return the inputs that differ, with the values of secrets hidden."""
    differences = []
    for name in sorted(before.keys() | after.keys()):
        old = before.get(name, "")
        new = after.get(name, "")
        if old == new:
            continue
        if old.startswith(HIDDEN) or new.startswith(HIDDEN):
            differences.append(Change(name, "(secret)", "(autre secret)"))
        else:
            differences.append(Change(name, old, new))
    return differences


def read(cluster: Cluster, through: Sequence[str] = ()) -> Record | None:
    """Return the record, or None if there is none; raise CitadelleError if etcd does not answer."""
    found = etcd.as_root(cluster, through).call("/kv/range", etcd.key_of(KEY)).get("kvs")
    if not found:
        return None
    try:
        output = json.loads(base64.b64decode(found[0]["value"]))
        return Record(
            output["inputs"],
            output["history"],
            output["reloaded"],
            output["environment"],
            str(output.get("version", "")),
        )
    except (ValueError, KeyError, TypeError):
        return None


def record(cluster: Cluster, only: str = "") -> None:
    """Record that the local inputs, or ``only`` one, are being applied; older ones are refused.

    Raises:
        CitadelleError: if the local inputs are themselves older than the cluster's.
    """
    before = read(cluster)
    now = inputs(cluster)
    if problem := conflict(cluster, before):
        raise CitadelleError(problem)
    if before and not only:
        refuse_doubtful(cluster, before)
    environment = compose.wanted(cluster)
    version = release.current().version
    if only and before:
        now = {**before.inputs, only: now[only]}
        environment = dict(before.environment)
        version = before.version
    _record(cluster, before, now, environment, version)


def record_backup_keys(cluster: Cluster) -> None:
    """Record the backup keys alone, here and in etcd: any other change stays pending."""
    settings = cluster.settings
    before = read(cluster)
    now = inputs(cluster)
    if before is None:
        record(cluster)
    elif problem := conflict(cluster, before):
        raise CitadelleError(problem)
    else:
        own = {name: now[name] for name in (backup_keys.CURRENT, backup_keys.OTHERS)}
        environment = compose.with_backup_key(settings, before.environment)
        _record(
            cluster, before, _rekeyed(cluster, before.inputs) | own, environment, before.version
        )
    if local := compose.read_env(cluster.home.compose_env):
        text = compose.env_file(compose.with_backup_key(settings, local))
        files.replace(cluster.home.compose_env, text.encode())


def _record(
    cluster: Cluster,
    before: Record | None,
    now: dict[str, str],
    environment: dict[str, str],
    version: str,
) -> None:
    wanted = (now, environment, version)
    if before is None or (before.inputs, before.environment, before.version) != wanted:
        history = [*before.history] if before else []
        if before is None or before.inputs != now:
            changed = changes(_rekeyed(cluster, before.inputs), now) if before else []
            history.append(_entry(cluster.home, changed))
        # Remember both the old and the new inputs, in case this command dies before etcd is
        # updated.
        _remember(cluster.home, *_remembered(cluster.home), _identity(now))
        reloaded = before.reloaded if before else {}
        _write(cluster, Record(now, history[-HISTORY:], reloaded, environment, version))
    _remember(cluster.home, _identity(now))
    files.replace(cluster.home.applied_version, version.encode())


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
            known = read(cluster)
        if known is None:
            return
    before = known.inputs if known else {}
    new = [
        why
        for role, why in found
        if before.get(f"rôle {role.name}") != catalog_inputs.role_digest(role)
    ]
    new += [why for name, why in names if name not in before]
    new += [why for key, why in numbers if before.get(key) != inputs(cluster)[key]]
    for name, address, why in addresses:
        if address.lower() not in before.get(name, "").lower():
            new.append(why)
    if new:
        raise CitadelleError("\n".join(new))


def _entry(home: Home, changed: Sequence[Change]) -> HistoryEntry:
    account = f"{getpass.getuser()}@{socket.gethostname()}"
    operator = keyring.operator(home)
    entry = HistoryEntry(
        when=datetime.now(UTC).isoformat(timespec="seconds"),
        who=f"{operator} depuis {account}" if operator else account,
        changes=[vars(change) for change in changed],
    )
    if operator:
        entry["key"] = operator.fingerprint
    return entry


def note_reloaded(cluster: Cluster, reloaded: Mapping[str, float]) -> None:
    """Record the files whose reload has been verified."""
    if known := read(cluster):
        _write(cluster, replace(known, reloaded={**known.reloaded, **reloaded}))


def adopt(home: Home) -> None:
    """Record that a vault's files have a cluster, and are the last ones applied from here."""
    _remember(home, *_remembered(home))
    home.first_start.unlink(missing_ok=True)
    # Files from another version may be unreadable until `invoke certs` has run.
    with ignoring(CitadelleError):
        _remember(home, _identity(inputs(Cluster.load(home))))


def forget(home: Home) -> None:
    """Record that the folder has no cluster any more."""
    home.applied.unlink(missing_ok=True)


def note_local(home: Home) -> None:
    """Note that this workstation's Compose files go with the record that git shares."""
    if keyring.exists(home) and home.applied.is_file():
        files.replace(home.applied_here, home.applied.read_bytes())


def follow_pull(home: Home) -> None:
    """Write the Compose files again if git brought another operator's change: it lacks them."""
    if not (keyring.exists(home) and home.applied.is_file() and home.compose_env.is_file()):
        return
    if home.applied_here.is_file() and home.applied_here.read_bytes() == home.applied.read_bytes():
        return
    with ignoring(CitadelleError):  # the command reports or repairs this itself
        cluster = Cluster.load(home)
        for path in home.build.glob("compose*.yaml"):
            path.unlink()
        compose.ensure(cluster)
        note_local(home)


@contextmanager
def overwriting(home: Home) -> Iterator[None]:
    """Let a change made in the block replace whatever another workstation has applied."""
    _overwriting.add(home)
    try:
        yield
    finally:
        _overwriting.discard(home)


def refuse_older(cluster: Cluster) -> None:
    """Raise CitadelleError if the cluster was changed from files newer than the local ones.

    The check is skipped when no container runs.
    """
    found = containers.observe(cluster)[0].values()
    if all(container.status != "running" for container in found):
        return
    advice = f"Quelqu'un l'a changé depuis un autre poste. {_catch_up(cluster.home)}"
    if etcd_users.refuses_root(cluster):
        raise CitadelleError(f"etcd refuse ETCD_ROOT_PASSWORD de .env. {advice}")
    version = Patroni(cluster).major()
    if (
        version
        and version != cluster.settings.pg_major
        and upgrade_state.load(cluster.home) is None
    ):
        raise CitadelleError(
            f"{MAJOR} = {cluster.settings.pg_major}, et PostgreSQL {version} sert. {advice}"
        )
    try:
        known = read(cluster)
    except CitadelleError:  # checked again once etcd has a quorum
        return
    if problem := conflict(cluster, known):
        raise CitadelleError(problem)


def refuse_older_tool(home: Home) -> None:
    """Raise CitadelleError when a later Citadelle has applied this home's cluster."""
    try:
        version = _version(Cluster.load(home))
    except (CitadelleError, OSError):  # the command reports or repairs this itself
        return
    if problem := older_tool_problem(version):
        raise CitadelleError(problem)


def _version(cluster: Cluster) -> str:
    """Return the version last applied, from etcd or else from this workstation's record."""
    found = containers.observe(cluster)[0]
    running = [node for node in cluster.etcd if node in found and found[node].status == "running"]
    # After a takeover, a single member is the quorum.
    if len(running) > len(cluster.etcd) // 2 or (running and cluster.home.takeover.exists()):
        with ignoring(CitadelleError):
            if known := read(cluster, running):
                return known.version
    memory = cluster.home.applied_version
    version = memory.read_text(encoding="utf-8") if memory.is_file() else ""
    # The local record outlives `destroy`, so it only counts if the cluster still exists.
    return version if older_tool_problem(version) and (found or owned(cluster, "volume")) else ""


def older_tool_problem(version: str) -> str | None:
    """Return a French message if this Citadelle is older than ``version``, else None."""
    with suppress(InvalidVersion):
        if Version(version) > Version(release.current().version):
            return (
                f"Le cluster a été appliqué par Citadelle {version} : la version de ce poste, "
                f"{release.current()}, ne peut pas le changer. Installez {version} ou plus récent "
                "(« git pull », pip ou bundle : docs/mises-a-jour.md), puis relancez."
            )
    return None


def conflict(
    cluster: Cluster, known: Record | None, override: str = "invoke up --force"
) -> str | None:
    """Describe in French what the local files would undo; None if they are up to date."""
    if known is None:
        return None
    if problem := older_tool_problem(known.version):
        return problem
    if cluster.home in _overwriting:
        return None
    if _identity(known.inputs) in _remembered(cluster.home):
        return None
    # Certificates that expire later undo nothing.
    different = [
        change
        for change in changes(known.inputs, inputs(cluster))
        if change.name != CERTIFICATES or change.new < change.old
    ]
    if not different:
        return None
    last = known.history[-1]
    only_certificates = [change.name for change in different] == [CERTIFICATES]
    advice = _catch_up(cluster.home)
    if only_certificates and advice != PULL:
        advice = "« invoke certs » renouvelle ceux d'ici, s'ils sont en fin de vie."
    return "\n".join(
        [
            f"Le cluster a été changé par {last['who']} le {date_of(last)}, et les fichiers de ce "
            "poste n'en viennent pas. Ils remettraient :",
            *(f"  {change}" for change in different),
            f"{advice} Pour appliquer ceux d'ici malgré tout : « {override} ».",
        ]
    )


def _catch_up(home: Home) -> str:
    return PULL if keyring.exists(home) and home.path != ROOT else CATCH_UP


def date_of(entry: HistoryEntry) -> str:
    """Format the date of a history entry for the operator."""
    return f"{datetime.fromisoformat(entry['when']):%d/%m/%Y à %H:%M} UTC"


def _write(cluster: Cluster, content: Record) -> None:
    value = base64.b64encode(json.dumps(vars(content)).encode()).decode()
    etcd.as_root(cluster).call("/kv/put", etcd.key_of(KEY) | {"value": value})


def _remembered(home: Home) -> list[str]:
    return home.applied.read_text(encoding="ascii").split() if home.applied.is_file() else []


def _remember(home: Home, *identities: str) -> None:
    files.replace(home.applied, "\n".join(identities).encode())
    note_local(home)


def _identity(found: Mapping[str, str]) -> str:
    return _digest(json.dumps(found, sort_keys=True).encode())


def _digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:16]
