"""Call the Engine API directly, so that frequent requests do not each start a process."""

from __future__ import annotations

import http.client
import json
import socket
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any
from urllib.parse import quote, urlencode

from citadelle.base import call_log
from citadelle.base.errors import CitadelleError
from citadelle.clients.engine import cli, hosts
from citadelle.model.topology.inventory import Machine

Json = dict[str, Any]
# Calls are mostly reads, so an engine that takes longer than this is stuck.
SECONDS = 60.0
# Podman's native API is served on the same socket.
LIBPOD = "/v5.0.0/libpod"


class MissingError(CitadelleError):
    """The engine has no such object."""


@contextmanager
def connection(machine: Machine, seconds: float) -> Iterator[socket.socket]:
    """Yield a connection to an engine, and turn any connection error into a CitadelleError."""
    try:
        with _connected(machine, seconds) as link:
            yield link
    except (OSError, http.client.HTTPException) as error:
        cli.client()  # raises a clearer error if Docker is not installed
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
    # Only the Docker client can reach a context, or a DOCKER_HOST over TCP or SSH.
    line = cli.command("system", "dial-stdio", on=machine)
    link, other = socket.socketpair()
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
    """Send a GET, or a POST if there is a body. Yield the response, or raise on an error status."""
    client = http.client.HTTPConnection("engine")
    client.sock = link
    method, content = ("GET", None) if body is None else ("POST", json.dumps(body))
    client.request(method, path, content, {"Content-Type": "application/json", **headers})
    with http.client.HTTPResponse(link) as response:
        response.begin()
        if response.status < http.client.MULTIPLE_CHOICES:
            yield response
            return
        message = response.read().decode(errors="replace").strip()
    with suppress(ValueError, KeyError, TypeError):
        message = json.loads(message)["message"]
    kind = MissingError if response.status == http.client.NOT_FOUND else CitadelleError
    raise kind(f"Le moteur de conteneurs répond : {message}")


def call(machine: Machine, path: str, body: Json | None = None, seconds: float = SECONDS) -> Any:  # noqa: ANN401  # JSON
    """Send one request to an engine and return its decoded JSON response."""
    method = "GET" if body is None else "POST"
    with (
        call_log.call("moteur", f"{machine.name} {method} {path.partition('?')[0]}"),
        connection(machine, seconds) as link,
        send(link, path, body) as response,
    ):
        return json.load(response)


def inspect(kind: str, *names: str, missing_ok: bool = False) -> list[Json]:
    """Return the JSON of objects, in order. With ``missing_ok``, a missing object gives {}."""

    def describe(name: str) -> Json:
        path = f"/{kind}s/{quote(name, safe='/:@')}"
        if kind in ("container", "image"):
            path += "/json"
        try:
            return dict(call(hosts.where(name), path, seconds=cli.TIMEOUT_SECONDS))
        except MissingError:
            if missing_ok:
                return {}
            raise

    def on_machine(machine: Machine) -> Iterator[Json]:
        own = by_machine[machine]
        what = own[0] if len(own) == 1 else f"({len(own)})"
        with call_log.call("moteur", f"{machine.name} inspect {kind} {what}"):
            return iter([describe(name) for name in own])

    by_machine = hosts.grouped(names)
    answers = hosts.each(by_machine, on_machine)
    return [next(answers[hosts.where(name)]) for name in names]


def list_objects(
    kind: str, machine: Machine, labels: Mapping[str, str | None], **filters: Sequence[str]
) -> list[Json]:
    """List the objects that carry all of these Citadelle labels. None matches any value."""
    wanted = {cli.LABEL + key: value for key, value in labels.items()}
    filters["label"] = [key if value is None else f"{key}={value}" for key, value in wanted.items()]
    query = urlencode(
        {"filters": json.dumps({k: dict.fromkeys(v, True) for k, v in filters.items() if v})}
    )
    path = {"container": "/containers/json?all=1&", "image": "/images/json?"}.get(
        kind, f"/{kind}s?"
    )
    if kind == "container" and hosts.is_podman(machine):
        path = LIBPOD + path  # the compatible list fails if a container is removed meanwhile
    rows = call(machine, path + query)

    # Filter again, because Podman returns the volumes that match any one of the labels.
    def matches(own: Mapping[str, str]) -> bool:
        return all(key in own and value in (None, own[key]) for key, value in wanted.items())

    rows = (rows["Volumes"] if kind == "volume" else rows) or ()
    return [row for row in rows if matches(row.get("Labels") or {})]


def own_labels(labels: Mapping[str, str] | None) -> dict[str, str]:
    """Return the Citadelle labels among an object's labels, without their prefix."""
    ours = ((key, value) for key, value in (labels or {}).items() if key.startswith(cli.LABEL))
    return {key.removeprefix(cli.LABEL): value for key, value in ours}
