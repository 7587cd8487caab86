"""What Podman must be told otherwise than Docker, for the same result. No call is made here."""

from __future__ import annotations

import hashlib
import re
import shlex
from collections.abc import Iterable, Mapping
from typing import Any

# Its states that Docker has not.
STATES = {
    "configured": "created",
    "initialized": "created",
    "stopped": "exited",
    "stopping": "running",
}
# It also records an order that had nothing to do as a container's error.
NO_FAILURE = ("container state improper", "container already stopped", "container is running")
BRIDGE = "com.docker.network.bridge.name"
MASQUERADE = "com.docker.network.bridge.enable_ip_masquerade"
# It masquerades every network that is not internal: scripts/server/citadelle-reseau filters the
# bridges by these first letters.
INTERNAL, CLOSED, OPEN = "ctdi", "ctdc", "ctdo"
# Writable in a read-only container; RHEL copies the machine's subscription keys to the last.
IMPLIED = ("/tmp", "/var/tmp", "/run", "/run/secrets")  # noqa: S108  # in the container
# What it adds to every container, and to every image that it builds.
VARIABLES = {"container", "HOME", "HOSTNAME", "TERM"}
BUILDER_LABEL = "io.buildah.version"


def is_down(state: Mapping[str, Any]) -> bool:
    """Tell from the ``State`` of its own API whether a container stays down until it is started.

    ``stopped`` lasts from an exit until the restart policy is applied.
    """
    if state["Status"] == "stopped":
        return bool(state.get("StoppedByUser"))
    return state["Status"] not in ("running", "paused", "stopping")


def tmpfs(
    mounts: Iterable[str], taken: Iterable[str] = (), *, from_root: bool = False
) -> list[str]:
    """Return Docker's ``PLACE:OPTIONS`` for Podman, and close the implied places not ``taken``.

    It has no ``uid=``: ``U`` is the container's account. One that starts ``from_root`` and then
    leaves it gets a sticky directory.
    """
    found = {place: ["ro"] for place in IMPLIED if place not in {*taken}}
    for place, _, text in (mount.partition(":") for mount in mounts):
        owned = "uid=" in text
        dropped = ("uid=", "gid=", *(["mode="] if owned and from_root else ()))
        found[place] = [one for one in text.split(",") if one and not one.startswith(dropped)]
        found[place] += ["mode=1777" if from_root else "U"] if owned else []
    return [
        f"{place}:{','.join([*options, *(() if 'exec' in options else ['noexec']), 'notmpcopyup'])}"
        for place, options in found.items()
    ]


def bridge(network: str, kind: str) -> dict[str, str]:
    """Return the options that name a network's bridge, in the 15 letters of an interface."""
    return {BRIDGE: kind + hashlib.sha256(network.encode()).hexdigest()[:11]}


def with_owner(options: Mapping[str, str], uid: int, gid: int) -> dict[str, str]:
    """Return a volume's options with an owner: else, while empty, it goes to whoever mounts it."""
    return {**options, "o": f"{options.get('o', '')},uid={uid},gid={gid}".lstrip(",")}


def without_owner(options: Mapping[str, str]) -> dict[str, str]:
    """Return a volume's options as they were before `with_owner`."""
    found = {**options, "o": re.sub(r",?uid=\d+,gid=\d+$", "", options.get("o", ""))}
    return {key: value for key, value in found.items() if value and key not in ("UID", "GID")}


def service(docker: Mapping[str, Any], holder: Mapping[str, Any]) -> dict[str, Any]:
    """Return a service of the Compose model; ``holder`` is the one whose network it joins."""
    from_root = "SETUID" in docker.get("cap_add", ())
    found = {**docker, "tmpfs": tmpfs(docker.get("tmpfs", ()), from_root=from_root)}
    # It keeps one file, and empties it when full.
    found["logging"] = {"driver": "json-file", "options": {"max-size": "60m"}}
    # As Docker does. At shutdown, systemd ends all of machine.slice before citadelle-noeuds can.
    found["cgroup_parent"] = "system.slice"
    if docker.get("dns") == ["127.0.0.1"]:
        # aardvark-dns would ask the machine's own loopback; to this address, it cannot send.
        found["dns"] = ["255.255.255.255"]
    if holder:
        found["hostname"] = holder["hostname"]
    if docker.get("ports") and {"front", "out"} <= docker["networks"].keys():
        # It would publish on either network, at random: citadelle-reseau reads where.
        front = docker["networks"]["front"]["ipv4_address"]
        ports = " ".join(f"{port}:{front}" for port in docker["ports"])
        found["labels"] = {**docker["labels"], "fr.citadelle.published": ports}
    if "dns" in docker and (sources := _dns_sources(docker["networks"])):
        found["labels"] = {**found["labels"], "fr.citadelle.dns": sources}
    form, *test = docker.get("healthcheck", {}).get("test", ["NONE"])
    if form == "CMD" and any(" " in word for word in test):  # it would split that word
        found["healthcheck"] = {**docker["healthcheck"], "test": ["CMD-SHELL", shlex.join(test)]}
    return found


def _dns_sources(networks: Mapping[str, Any]) -> str:
    """Return ``INTERNAL:FRONT`` addresses, for citadelle-reseau; FRONT is empty without one.

    To a question from an internal network, aardvark-dns 1.14 applies the machine's servers and
    not the container's, if that one has another network too.
    """
    internal = [name for name in networks if name not in ("front", "out")]
    if len(internal) == len(networks):
        return ""
    front = networks["front"]["ipv4_address"] if "front" in networks else ""
    return " ".join(f"{networks[name]['ipv4_address']}:{front}" for name in internal)


def network(docker: Mapping[str, Any]) -> dict[str, Any]:
    """Return a network of the Compose model."""
    closed = docker.get("driver_opts", {}).get(MASQUERADE) == "false"
    kind = INTERNAL if docker.get("internal") else CLOSED if closed else OPEN
    return {**docker, "driver_opts": bridge(docker["name"], kind)}
