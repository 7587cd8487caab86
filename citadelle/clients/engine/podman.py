"""Translate Docker options and Compose definitions for Podman. This module makes no call."""

from __future__ import annotations

import hashlib
import re
import shlex
from collections.abc import Iterable, Mapping
from typing import Any

# This maps the states that only Podman has to Docker's.
STATES = {
    "configured": "created",
    "initialized": "created",
    "stopped": "exited",
    "stopping": "running",
}
# Podman also records a request that had nothing to do as an error of the container.
NO_FAILURE = ("container state improper", "container already stopped", "container is running")
BRIDGE = "com.docker.network.bridge.name"
MASQUERADE = "com.docker.network.bridge.enable_ip_masquerade"
# Podman masquerades every network that is not internal, so scripts/server/citadelle-reseau filters
# the bridges by these name prefixes.
INTERNAL, CLOSED, OPEN = "ctdi", "ctdc", "ctdo"
# Podman keeps these writable in a read-only container. RHEL puts subscription keys in the last.
IMPLIED = ("/tmp", "/var/tmp", "/run", "/run/secrets")  # noqa: S108  # in the container
# Podman adds these variables to every container, and this label to every image that it builds.
VARIABLES = {"container", "HOME", "HOSTNAME", "TERM"}
BUILDER_LABEL = "io.buildah.version"


def is_down(state: Mapping[str, Any]) -> bool:
    """Tell from the native API's ``State`` whether a container stays down until it is started.

    The ``stopped`` state lasts from an exit until the restart policy is applied.
    """
    if state["Status"] == "stopped":
        return bool(state.get("StoppedByUser"))
    return state["Status"] not in ("running", "paused", "stopping")


def tmpfs(
    mounts: Iterable[str], taken: Iterable[str] = (), *, from_root: bool = False
) -> list[str]:
    """Translate tmpfs options for Podman, and make the IMPLIED paths read-only unless ``taken``.

    Podman has no ``uid=``, but ``U`` gives the mount to the container's user. A container that
    starts as root and then drops privileges (``from_root``) gets a sticky directory instead.
    """
    found = {target: ["ro"] for target in IMPLIED if target not in {*taken}}
    for target, _, text in (mount.partition(":") for mount in mounts):
        owned = "uid=" in text
        dropped = ("uid=", "gid=", *(["mode="] if owned and from_root else ()))
        found[target] = [one for one in text.split(",") if one and not one.startswith(dropped)]
        found[target] += ["mode=1777" if from_root else "U"] if owned else []
    return [
        f"{path}:{','.join([*options, *(() if 'exec' in options else ['noexec']), 'notmpcopyup'])}"
        for path, options in found.items()
    ]


def bridge(network: str, kind: str) -> dict[str, str]:
    """Return the options that name a network's bridge, within an interface's 15 characters."""
    return {BRIDGE: kind + hashlib.sha256(network.encode()).hexdigest()[:11]}


def with_owner(options: Mapping[str, str], uid: int, gid: int) -> dict[str, str]:
    """Add an owner to a volume's options. Otherwise an empty volume goes to whoever mounts it."""
    return {**options, "o": f"{options.get('o', '')},uid={uid},gid={gid}".lstrip(",")}


def without_owner(options: Mapping[str, str]) -> dict[str, str]:
    """Return a volume's options as they were before `with_owner`."""
    found = {**options, "o": re.sub(r",?uid=\d+,gid=\d+$", "", options.get("o", ""))}
    return {key: value for key, value in found.items() if value and key not in ("UID", "GID")}


def service(docker: Mapping[str, Any], pause_service: Mapping[str, Any]) -> dict[str, Any]:
    """Translate a Compose service. ``pause_service`` is the one whose network it joins, if any."""
    from_root = "SETUID" in docker.get("cap_add", ())
    found = {**docker, "tmpfs": tmpfs(docker.get("tmpfs", ()), from_root=from_root)}
    # Podman keeps a single log file, and truncates it when it is full.
    found["logging"] = {"driver": "json-file", "options": {"max-size": "60m"}}
    # Match Docker: at shutdown, systemd would stop machine.slice before citadelle-noeuds runs.
    found["cgroup_parent"] = "system.slice"
    if docker.get("dns") == ["127.0.0.1"]:
        # aardvark-dns would query the host's loopback, whereas it cannot send to this address.
        found["dns"] = ["255.255.255.255"]
    if pause_service:
        found["hostname"] = pause_service["hostname"]
    if docker.get("ports") and {"front", "out"} <= docker["networks"].keys():
        # Podman would publish on either network at random. This label tells citadelle-reseau which.
        front = docker["networks"]["front"]["ipv4_address"]
        ports = " ".join(f"{port}:{front}" for port in docker["ports"])
        found["labels"] = {**docker["labels"], "fr.citadelle.published": ports}
    if "dns" in docker and (sources := _dns_sources(docker["networks"])):
        found["labels"] = {**found["labels"], "fr.citadelle.dns": sources}
    form, *test = docker.get("healthcheck", {}).get("test", ["NONE"])
    if form == "CMD" and any(" " in word for word in test):  # Podman would split that word
        found["healthcheck"] = {**docker["healthcheck"], "test": ["CMD-SHELL", shlex.join(test)]}
    return found


def _dns_sources(networks: Mapping[str, Any]) -> str:
    """Return ``INTERNAL:FRONT`` address pairs for citadelle-reseau. FRONT may be empty.

    If a container also has an external network, aardvark-dns 1.14 forwards the queries from its
    internal network to the host's DNS servers instead of the container's.
    """
    internal = [name for name in networks if name not in ("front", "out")]
    if len(internal) == len(networks):
        return ""
    front = networks["front"]["ipv4_address"] if "front" in networks else ""
    return " ".join(f"{networks[name]['ipv4_address']}:{front}" for name in internal)


def network(docker: Mapping[str, Any]) -> dict[str, Any]:
    """Translate a Compose network."""
    closed = docker.get("driver_opts", {}).get(MASQUERADE) == "false"
    kind = INTERNAL if docker.get("internal") else CLOSED if closed else OPEN
    return {**docker, "driver_opts": bridge(docker["name"], kind)}
