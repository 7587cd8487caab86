"""The Engine API, for what is asked often: a request costs no process."""

from __future__ import annotations

import http.client
import json
import socket
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any
from urllib.parse import quote, urlencode

from citadelle.base.errors import CitadelleError
from citadelle.clients.engine import cli, hosts
from citadelle.model.topology.machine import Machine

Json = dict[str, Any]
# It only reads: an engine that takes longer is stuck.
SECONDS = 60.0
# Podman's own API, on the same socket.
LIBPOD = "/v5.0.0/libpod"


class MissingError(CitadelleError):
    """The engine has no such object."""


@contextmanager
def connection(machine: Machine, seconds: float) -> Iterator[socket.socket]:
    """Yield a connection to an engine; whatever goes wrong with it is a CitadelleError."""
    try:
        with _connected(machine, seconds) as link:
            yield link
    except (OSError, http.client.HTTPException) as error:
        cli.client()  # that nothing is installed says more
        why = f"rien en {seconds:.0f} s" if isinstance(error, TimeoutError) else error
        advice = "invoke machines.check" if machine.ssh else "./bootstrap"
        raise CitadelleError(
            f"{machine.name} : Docker ou Podman ne répond pas ({why}) : « {advice} »."
        ) from None


@contextmanager
def _connected(machine: Machine, seconds: float) -> Iterator[socket.socket]:
    if path := hosts.socket(machine):
        with socket.socket(socket.AF_UNIX) as link:
            link.settimeout(seconds)
            link.connect(path)
            yield link
        return
    # A context, or a DOCKER_HOST by TCP or SSH.
    line, (link, other) = cli.command("system", "dial-stdio", on=machine), socket.socketpair()
    with other:
        relay = subprocess.Popen(
            line, stdin=other.fileno(), stdout=other.fileno(), stderr=subprocess.DEVNULL
        )
    with relay, link:
        link.settimeout(seconds)
        try:
            yield link
        finally:
            relay.kill()


@contextmanager
def send(
    link: socket.socket, path: str, body: Json | None = None, **headers: str
) -> Iterator[http.client.HTTPResponse]:
    """Send a GET, or a POST with a body; yield the response unless it is a refusal."""
    client = http.client.HTTPConnection("engine")
    client.sock = link
    method, content = ("GET", None) if body is None else ("POST", json.dumps(body))
    client.request(method, path, content, {"Content-Type": "application/json", **headers})
    with http.client.HTTPResponse(link) as response:
        response.begin()
        if response.status < http.client.MULTIPLE_CHOICES:
            yield response
            return
        said = response.read().decode(errors="replace").strip()
    with suppress(ValueError, KeyError, TypeError):
        said = json.loads(said)["message"]
    kind = MissingError if response.status == http.client.NOT_FOUND else CitadelleError
    raise kind(f"Le moteur de conteneurs répond : {said}")


def call(machine: Machine, path: str, body: Json | None = None, seconds: float = SECONDS) -> Any:  # noqa: ANN401  # JSON
    """Return what an engine answers."""
    with connection(machine, seconds) as link, send(link, path, body) as response:
        return json.load(response)


def inspect(kind: str, *names: str, missing_ok: bool = False) -> list[Json]:
    """Return the JSON of objects, in order; ``missing_ok``, empty for one that is gone."""

    def one(name: str) -> Json:
        path = f"/{kind}s/{quote(name, safe='/:@')}{'/json' * (kind in ('container', 'image'))}"
        try:
            return dict(call(hosts.where(name), path, seconds=cli.PATIENCE_SECONDS))
        except MissingError:
            if missing_ok:
                return {}
            raise

    own = hosts.grouped(names)
    found = hosts.each(own, lambda machine: iter([*map(one, own[machine])]))
    return [next(found[hosts.where(name)]) for name in names]


def listed(
    kind: str, machine: Machine, labels: Mapping[str, str | None], **filters: Sequence[str]
) -> list[Json]:
    """Return the summaries of the objects that carry all of our labels (None: with any value)."""
    wanted = {cli.LABEL + key: value for key, value in labels.items()}
    filters["label"] = [key if value is None else f"{key}={value}" for key, value in wanted.items()]
    query = urlencode(
        {"filters": json.dumps({k: dict.fromkeys(v, True) for k, v in filters.items() if v})}
    )
    path = {"container": "/containers/json?all=1&", "image": "/images/json?"}.get(
        kind, f"/{kind}s?"
    )
    if kind == "container" and hosts.is_podman(machine):
        path = LIBPOD + path  # the compatible list inspects each, and fails on one that goes
    rows = call(machine, path + query)

    # Again here: for volumes, Podman takes any one of the labels for enough.
    def matches(own: Mapping[str, str]) -> bool:
        return all(key in own and value in (None, own[key]) for key, value in wanted.items())

    rows = (rows["Volumes"] if kind == "volume" else rows) or ()
    return [row for row in rows if matches(row.get("Labels") or {})]


def own_labels(labels: Mapping[str, str] | None) -> dict[str, str]:
    """Return ours among an object's labels, without their prefix."""
    ours = ((key, value) for key, value in (labels or {}).items() if key.startswith(cli.LABEL))
    return {key.removeprefix(cli.LABEL): value for key, value in ours}
