"""etcd's quorum from the one member that is left: its data kept, the others forgotten.

``force-new-cluster`` (etcd operations guide, « Disaster recovery ») makes the member the only
one, in a start without any network that ends by itself; users, roles and keys stay. The members
that it forgets are written down as removed for good: whoever of them comes back is told so by the
first exchange (HTTP 410) and stops, before it could elect anybody. That is what keeps a lost
site that comes back from having a primary of its own.

The same start on a copy in memory is the rehearsal: it tells beforehand whether it will work, and
what the member knows, which nobody can ask while there is no quorum (a login needs one).
"""

from __future__ import annotations

import base64
import json
from dataclasses import dataclass
from typing import Any

import yaml

from citadelle import pki
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import wait_until
from citadelle.clients import engine
from citadelle.clients.confined import Confined, Tmpfs, Volume, labels
from citadelle.clients.etcd import Etcd, EtcdError, prefix, range_of
from citadelle.deploy import render
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.roles import UID, Role

# Reading the WAL and an election alone: some seconds on two slow cores.
ONCE_SECONDS = 60
# With the copy before it, the questions and the end.
RUN_SECONDS = 120
# A restart on data that is its own.
SINGLE_SECONDS = 60
# The data twice over (the copy and etcd's own WAL files of 64 Mio each).
COPY_SIZE = "1g"

# Standard input: one line with the login (JSON), one with the question (JSON), then etcd's
# configuration. Prints one JSON line per answer: without a login, the login, members, users,
# roles, keys. A token is in a file, never in the arguments.
SCRIPT = """
set -eu
umask 077
port=$1 left=$2
IFS= read -r login; printf %s "$login" > /tmp/login
IFS= read -r question; printf %s "$question" > /tmp/question
cat > /tmp/etcd.yml
: > /tmp/token
if [ -d /source ]; then cp -R /source/etcd /tmp/data; fi
etcd --config-file=/tmp/etcd.yml 2> /tmp/log & pid=$!
ask() {
  curl --silent --max-time 5 --cacert /etc/citadelle/tls/ca-dcs-client.crt \\
    --cert /etc/citadelle/tls/dcs-server.crt --key /etc/citadelle/tls/dcs-server.key \\
    --header @/tmp/token "$@"
}
end=$(($(date +%s) + left))
until ask "https://localhost:$port/health" | grep -q '"health":"true"'; do
  if [ "$(date +%s)" -ge "$end" ] || ! kill -0 "$pid" 2> /dev/null; then
    tail -n 4 /tmp/log >&2; exit 1
  fi
  sleep 1
done
call() { ask --data "$2" "https://localhost:$port/v3$1"; echo; }
call /auth/user/list '{}'
call /auth/authenticate @/tmp/login | tee /tmp/answer
sed -n 's/.*"token":"\\([^"]*\\)".*/Authorization: \\1/p' /tmp/answer > /tmp/token
call /cluster/member/list '{}'
call /auth/user/list '{}'
call /auth/role/list '{}'
call /kv/range @/tmp/question
kill "$pid"
wait "$pid" || true  # its status is the signal just sent
"""


@dataclass(frozen=True)
class Past:
    """What one member holds of the cluster that it was part of.

    ``optime`` is the primary's last WAL position that Patroni wrote down, in bytes.
    """

    members: tuple[str, ...]
    users: frozenset[str]
    roles: frozenset[str]
    open_to_all: bool
    leader: str
    optime: int | None


def rehearse(cluster: Cluster, node: str) -> Past:
    """Recreate the quorum on a copy in memory and return what it knows; nothing is changed.

    Raises:
        CitadelleError: when the member's data do not make a quorum.
    """
    return _past(cluster.topology, _once(cluster, node, copy=True))


def recreate(cluster: Cluster, node: str) -> Past:
    """Make the member the only one of its quorum, and start it again; return what it knows.

    Raises:
        CitadelleError: when it does not come up, or lost its authentication.
    """
    engine.containers.stop(cluster.topology.container(node), grace=30)
    found = _past(cluster.topology, _once(cluster, node, copy=False))
    engine.containers.start(cluster.topology.container(node))
    wait_until(
        lambda: None if alone(cluster, node) else "pas de leader, ou d'autres membres",
        f"{node} seul membre du quorum",
        SINGLE_SECONDS,
        f"Voir « invoke logs --node {node} ».",
    )
    _still_closed(cluster, node)
    return found


def alone(cluster: Cluster, node: str) -> bool:
    """Tell whether the member leads a quorum of which it is the only one."""
    client = Etcd(cluster, (node,))
    if not client.member(node).leader:
        return False
    try:
        client.login("root", cluster.settings.etcd_root_password.reveal())
        names = [member["name"] for member in client.call("/cluster/member/list", {})["members"]]
    except CitadelleError:
        return False
    return names == [node]


def _still_closed(cluster: Cluster, node: str) -> None:
    """Raise CitadelleError when somebody without a login gets an answer."""
    client = Etcd(cluster, (node,))
    try:
        client.call("/kv/range", range_of(prefix(cluster.topology)))
    except EtcdError:
        return
    raise CitadelleError(
        f"{node} répond sans authentification : rien n'est promu. Voir docs/deux-centres.md."
    )


def problems(past: Past, node: str) -> list[str]:
    """Return what is wrong with a recreated quorum, in French."""
    found = []
    if past.members != (node,):
        found.append(f"membres du quorum : {', '.join(past.members)}")
    if past.open_to_all:
        found.append("l'authentification d'etcd est éteinte")
    if missing := {"root", "patroni"} - past.users:
        found.append(f"utilisateurs d'etcd absents : {', '.join(sorted(missing))}")
    if missing := {"root", "patroni"} - past.roles:
        found.append(f"rôles d'etcd absents : {', '.join(sorted(missing))}")
    return found


def configuration(cluster: Cluster, node: str, *, copy: bool) -> dict[str, Any]:
    """Return the member's own configuration, but for what the one start needs."""
    container = next(
        c for c in cluster.topology.containers if c.name == node and c.role is Role.ETCD
    )
    texts = render.files(cluster.topology, container, pki.fingerprint(cluster.home))
    found: dict[str, Any] = yaml.safe_load(texts["etcd.yml"])
    s = cluster.settings
    # Loopback: without a network, its own address does not exist.
    found["listen-peer-urls"] = f"https://127.0.0.1:{s.etcd_peer_port}"
    found["listen-client-urls"] = f"https://127.0.0.1:{s.etcd_client_port}"
    found["listen-metrics-urls"] = f"https://127.0.0.1:{s.etcd_metrics_port}"
    found["force-new-cluster"] = True
    if copy:
        found["data-dir"] = "/tmp/data"  # noqa: S108  # the container's own, in memory
    return found


def _once(cluster: Cluster, node: str, *, copy: bool) -> list[dict[str, Any]]:
    """Start the member alone, ask it, end it; return its answers in the order of SCRIPT."""
    s = cluster.settings
    name = cluster.topology.container(f"{node}-{'copie' if copy else 'reprise'}")
    engine.containers.remove(name)
    login = {"name": "root", "password": s.etcd_root_password.reveal()}
    question = range_of(prefix(cluster.topology))
    parts = (login, question, configuration(cluster, node, copy=copy))
    text = "\n".join(json.dumps(part) for part in parts)
    command = ("sh", "-c", SCRIPT, "sh", str(s.etcd_client_port), str(ONCE_SECONDS))
    member = _member(cluster, node, name, copy=copy)
    try:
        said = member.run(*command, stdin=text.encode(), seconds=RUN_SECONDS)
    finally:
        engine.containers.remove(name)
    return [json.loads(line) for line in said.splitlines() if line.strip()]


def _member(cluster: Cluster, node: str, name: str, *, copy: bool) -> Confined:
    """Return a container that has the member's files and its data, or reads them."""
    uid = UID[Role.ETCD]
    data = "/source" if copy else "/var/lib/citadelle"
    places = (
        Tmpfs(owner=uid, options=f"size={COPY_SIZE}"),
        Volume(f"{cluster.name}_conf-{node}", "/etc/citadelle", read_only=True),
        Volume(f"{cluster.name}_data-{node}", data, read_only=copy),
    )
    image = engine.containers.get(cluster.topology.container(node)).image_id
    return Confined(image, user=f"{uid}:{uid}", name=name, mounts=places, labels=labels(cluster))


def _past(topology: Topology, answers: list[dict[str, Any]]) -> Past:
    unknown, login, members, users, roles, keys = answers
    if "users" not in unknown and "token" not in login:
        raise CitadelleError(
            "etcd refuse ETCD_ROOT_PASSWORD de .env, changé depuis (« invoke rotate ») : prenez le "
            ".env du dernier coffre. Rien n'a été touché."
        )
    values = {
        base64.b64decode(row["key"]).decode().removeprefix(prefix(topology)): base64.b64decode(
            row.get("value", "")
        ).decode()
        for row in keys.get("kvs", [])
    }
    return Past(
        members=tuple(sorted(member["name"] for member in members["members"])),
        users=frozenset(users.get("users", [])),
        roles=frozenset(roles.get("roles", [])),
        open_to_all="users" in unknown,
        leader=values.get("leader", ""),
        optime=_optime(values.get("status", "")),
    )


def _optime(status: str) -> int | None:
    """Return the position in Patroni's ``/status`` key; None when it is not there."""
    try:
        return int(json.loads(status)["optime"])
    except (ValueError, KeyError, TypeError):
        return None
