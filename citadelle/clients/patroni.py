"""Query Patroni's REST API for the leader and the members, and update the shared configuration."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, NotRequired, TypedDict

import httpx

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.clients import https
from citadelle.model.cluster import Cluster

GO_ALONE = "invoke patronictl --arguments 'edit-config --force -s synchronous_mode_strict=false'"
COMMITS_BLOCKED = (
    "les écritures attendent : aucun réplica à jour ne peut en garder la seconde copie. "
    f"Relancez-en un (« invoke up »). Pour écrire sans lui, avec une seule copie : « {GO_ALONE} »"
)


class PatroniRole(StrEnum):
    """The roles that Citadelle acts on."""

    # GET /cluster gives these, according to the keys in etcd.
    LEADER = "leader"
    SYNC_STANDBY = "sync_standby"
    # GET /patroni gives these, according to the node's own PostgreSQL. Patroni 3 said "master".
    PRIMARY = "primary"
    MASTER = "master"
    # Both give this one.
    REPLICA = "replica"


class PatroniState(StrEnum):
    """The states that Citadelle acts on, of PostgreSQL and of its replication."""

    CREATING_REPLICA = "creating replica"
    STARTING = "starting"
    RUNNING = "running"
    STREAMING = "streaming"
    IN_ARCHIVE_RECOVERY = "in archive recovery"


class Tags(TypedDict, total=False):
    """The tags with which a node runs."""

    nofailover: bool
    # A node without it, or with 0, is never a synchronous standby.
    sync_priority: int


class MemberRow(TypedDict):
    """One member in GET /cluster, unchanged: unlike `Member`, it keeps "in archive recovery"."""

    name: str
    role: str
    state: str
    timeline: NotRequired[int]
    # The bytes that a replica has yet to receive and to replay, or "unknown".
    lag: NotRequired[int | str]
    replay_lag: NotRequired[int | str]
    tags: NotRequired[Tags]


class ClusterView(TypedDict, total=False):
    """The answer to GET /cluster, which a node derives from the keys in etcd."""

    members: list[MemberRow]
    pause: bool
    scheduled_switchover: dict[str, str]


class Sender(TypedDict):
    """One row of pg_stat_replication."""

    application_name: str
    sync_state: str


class NodeStatus(TypedDict, total=False):
    """The answer to GET /patroni and to the health checks, which describes the node itself."""

    role: str
    state: str
    replication_state: str
    timeline: int
    server_version: int
    postmaster_start_time: str
    pending_restart: bool
    replication: list[Sender]
    tags: Tags


@dataclass(frozen=True)
class Member:
    """One PostgreSQL node as Patroni sees it; ``lag_bytes`` is None when unknown.

    ``role`` and ``state`` may also have values that the enums lack, which are shown as they come.
    """

    name: str
    role: str
    state: str
    timeline: int | None
    lag_bytes: int | None

    @property
    def is_leader(self) -> bool:
        """Tell whether it holds the leader lock, even if its PostgreSQL does not run."""
        return self.role == PatroniRole.LEADER

    @property
    def is_sync_standby(self) -> bool:
        """Tell whether it is a synchronous standby, which has every acknowledged write."""
        return self.role == PatroniRole.SYNC_STANDBY

    @property
    def is_streaming(self) -> bool:
        """Tell whether it receives WAL from the primary."""
        return self.state == PatroniState.STREAMING


class Patroni:
    """A client of every node's REST API, which it reaches through the node's gateway."""

    def __init__(self, cluster: Cluster) -> None:
        self.topology = cluster.topology
        self.tls = https.context(cluster.home, "rest")
        settings = cluster.settings
        self.auth = (settings.patroni_rest_user, settings.patroni_rest_password.reveal())

    def request(self, node: str, method: str, path: str, **options: Any) -> httpx.Response:  # noqa: ANN401  # passed on
        """Send one request to one node; raise httpx.HTTPError when it does not answer."""
        if not self.topology.is_present(node):
            raise httpx.ConnectError(f"{node} est absent")
        address = self.topology.inside(node, "pg")
        port = self.topology.settings.patroni_rest_port
        return https.request(self.tls, method, address, port, path, server_name=node, **options)

    def members(self) -> list[Member]:
        """Return the members according to the first node that answers, or an empty list."""
        return self.view()[0]

    def view(self) -> tuple[list[Member], bool]:
        """Return the members, and whether maintenance mode (no automatic failover) is on."""
        for node in self.topology.pg:
            try:
                view = self.cluster_view(node)
                return [_member(row) for row in view["members"]], bool(view.get("pause"))
            except (httpx.HTTPError, KeyError, ValueError):
                continue
        return [], False

    def cluster_view(self, node: str) -> ClusterView:
        """Return the cluster as one node sees it, or raise httpx.HTTPError or ValueError."""
        view: ClusterView = self.request(node, "GET", "/cluster").json()
        return view

    def member_rows(self, node: str) -> list[MemberRow]:
        """Return the members as one node sees them, or an empty list if it does not answer."""
        try:
            return self.cluster_view(node).get("members", [])
        except (httpx.HTTPError, ValueError):
            return []

    def major(self) -> str | None:
        """Return the running PostgreSQL major version, from the first node that reports it."""
        reported = (self.state(node).get("server_version") for node in self.topology.pg)
        return next((str(number // 10_000) for number in reported if number), None)

    def state(self, node: str, path: str = "/patroni") -> NodeStatus:
        """Return a node's own status, or an empty dictionary if it does not answer."""
        try:
            status: NodeStatus = self.request(node, "GET", path).json()
        except (httpx.HTTPError, ValueError):
            return {}
        return status

    def damaged(self, node: str) -> bool | None:
        """Tell whether a node reports a page checksum failure; None if it does not answer."""
        return self._is_positive(node, "citadelle_checksum_failures")

    def commits_blocked(self, leader: str) -> bool:
        """Tell whether the primary reports that its commits wait for a standby that it lacks."""
        return bool(self._is_positive(leader, "citadelle_commits_blocked"))

    def _is_positive(self, node: str, metric: str) -> bool | None:
        try:
            metrics = self.request(node, "GET", "/metrics").text
        except httpx.HTTPError:
            return None
        return bool(re.search(rf"^{metric} [1-9]", metrics, re.M))

    def leader(self) -> str | None:
        """Return the node that reports itself as the running primary, if any.

        The member list is not used, because a restarting node keeps its lease. The status code is
        not enough either: ``/primary`` returns 200 once the lock is held, before PostgreSQL starts.
        """
        return next((node for node in self.topology.pg if self._is_primary(node)), None)

    def require_leader(self) -> str:
        """Return the primary, or raise CitadelleError if there is none."""
        # A busy primary can miss one request, so the nodes are asked twice.
        if (leader := self.leader() or self.leader()) is None:
            raise CitadelleError(
                "Aucun primaire ne répond : « invoke status » dit pourquoi. Relancez ensuite."
            )
        return leader

    def require_writable_leader(self) -> str:
        """Return the primary, or raise CitadelleError unless it can acknowledge a commit."""
        leader = self.require_leader()
        if self.commits_blocked(leader):
            raise CitadelleError(f"Rien n'a été changé, car {COMMITS_BLOCKED}.")
        return leader

    def _is_primary(self, node: str) -> bool:
        try:
            response = self.request(node, "GET", "/primary")
            reported = response.json()
        except (httpx.HTTPError, ValueError):
            return False
        return (
            response.status_code == httpx.codes.OK
            and reported.get("state") == PatroniState.RUNNING
            and reported.get("role") == PatroniRole.PRIMARY
        )

    def configuration(self, node: str) -> dict[str, Any]:
        """Return the shared configuration. Raise CitadelleError if the node does not answer.

        In an etcd that was empty, the first leader writes it only at its next HA loop, and answers
        502 until then.
        """
        found: dict[str, Any] = {}

        def missing() -> str | None:
            try:
                response = self.request(node, "GET", "/config")
            except httpx.HTTPError as error:
                raise _no_answer(node, error) from None
            if response.status_code != httpx.codes.OK:
                return f"{node} répond {response.status_code}"
            found.update(response.json())
            return None

        advice = "Relancez « invoke up »."
        wait_until(missing, "Configuration de Patroni", self.topology.settings.patroni_ttl, advice)
        return found

    def wake(self, node: str) -> None:
        """Make a node run its HA loop now, as it does after any PATCH, even without a change."""
        with ignoring(httpx.HTTPError):  # it will run at its usual time
            self.request(node, "PATCH", "/config", body={"no_such_key": None}, auth=self.auth)

    def switch_over(self, leader: str, candidate: str, seconds: float) -> httpx.Response:
        """Ask the leader to give its role to a candidate. Patroni answers when that is done."""
        return self._post(
            leader, "/switchover", {"leader": leader, "candidate": candidate}, seconds
        )

    def fail_over(self, candidate: str, seconds: float) -> httpx.Response:
        """Ask a node to take the leader lock, even if it is not a synchronous standby."""
        return self._post(candidate, "/failover", {"candidate": candidate}, seconds)

    def restart_primary(self, node: str, seconds: float) -> httpx.Response:
        """Restart a node's PostgreSQL if it is the primary; it keeps the lock for ``seconds``."""
        # Without a timeout of its own, primary_start_timeout would give the lock up at once.
        body = {"role": PatroniRole.PRIMARY.value, "timeout": seconds}
        return self._post(node, "/restart", body, seconds)

    def reinitialize(self, node: str, seconds: float = https.TIMEOUT_SECONDS) -> httpx.Response:
        """Make a replica delete its data and copy them again, whatever it is doing."""
        return self._post(node, "/reinitialize", {"force": True}, seconds)

    def _post(
        self, node: str, path: str, body: Mapping[str, object], seconds: float
    ) -> httpx.Response:
        """Send an order and return the answer, even a refusal, or raise httpx.HTTPError."""
        return self.request(node, "POST", path, body=body, auth=self.auth, seconds=seconds)

    def accepts_password(self, node: str) -> bool:
        """Tell whether a node accepts the password, by cancelling a restart that is not planned."""
        try:
            answer = self.request(node, "DELETE", "/restart", auth=self.auth)
        except httpx.HTTPError:
            return False
        return answer.status_code in (httpx.codes.OK, httpx.codes.NOT_FOUND)

    def ensure_configuration(self, wanted: dict[str, Any]) -> bool:
        """Merge ``wanted`` into the shared configuration and return whether it changed."""
        leader = self.require_leader()
        current = self.configuration(leader)
        if _merged(current, wanted) == current:
            return False
        try:
            response = self.request(leader, "PATCH", "/config", body=wanted, auth=self.auth)
        except httpx.HTTPError as error:
            raise _no_answer(leader, error) from None
        if response.status_code != httpx.codes.OK:
            raise CitadelleError(
                f"Patroni ({leader}) refuse la configuration : {response.status_code} "
                f"{response.text.strip()}"
            )
        return True


def _no_answer(node: str, error: Exception) -> CitadelleError:
    return CitadelleError(f"Patroni ({node}) ne répond pas ({error}) : relancez « invoke up ».")


def _member(row: MemberRow) -> Member:
    state = row["state"]
    # Patroni reports this for any replica that has a restore_command and is not streaming.
    if state == PatroniState.IN_ARCHIVE_RECOVERY:
        state = PatroniState.RUNNING.value
    lag = row.get("lag")
    if row["role"] == PatroniRole.LEADER:
        lag = 0
    elif not isinstance(lag, int):
        lag = None
    return Member(row["name"], row["role"], state, row.get("timeline"), lag)


def _merged(base: dict[str, Any], patch: dict[str, Any]) -> dict[str, Any]:
    """Return ``base`` with ``patch`` merged into it recursively."""
    result = dict(base)
    for key, value in patch.items():
        inner = result.get(key)
        both = isinstance(inner, dict) and isinstance(value, dict)
        result[key] = _merged(inner, value) if both else value  # type: ignore[arg-type]  # both
    return result
