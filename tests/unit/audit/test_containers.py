"""Test that each audit rule on containers passes a sound one and reports an altered one."""

from __future__ import annotations

import copy
from dataclasses import replace
from datetime import timedelta
from itertools import cycle
from typing import Any

import pytest

from citadelle.audit.controls import containers
from citadelle.audit.inspection import confinement
from citadelle.audit.inspection.confinement import Rule
from citadelle.audit.inspection.privileges import Expected, expected_containers
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.engine import security
from citadelle.clients.engine.api import Json
from citadelle.clients.engine.images import Image
from citadelle.deploy.images import freshness
from tests.laboratory import CONTAINERS
from tests.unit import factory

TOPOLOGY = factory.topology(BIND_ADDRESS="192.0.2.7")
ROWS = {row.name: row for row in expected_containers(TOPOLOGY)}
RULES: tuple[Rule, ...] = (
    confinement.account,
    confinement.added_capabilities,
    confinement.privilege,
    confinement.protections,
    confinement.root_file_system,
    confinement.limits,
    confinement.engine_socket,
    confinement.namespaces,
    confinement.devices,
    confinement.mounts,
    confinement.networks,
    confinement.ports,
    confinement.restart_and_health,
    confinement.logging,
    confinement.image,
)
MOMENT = "2026-01-01T00:00:00.123456789Z"
ATTACHED = {"IPAddress": "192.0.2.8"}
every_container = pytest.mark.parametrize("name", ROWS)


def compliant_container(row: Expected) -> Json:
    """Return the engine's description of a compliant container."""
    name = TOPOLOGY.settings.cluster_name
    ports = {f"{p}/tcp": [{"HostIp": h, "HostPort": str(at)}] for p, h, at in row.ports}
    own = f"{name}_{sorted(row.networks)[0]}" if row.networks else ""
    return {
        "Id": f"id-{row.name}",
        "Name": f"/{TOPOLOGY.container(row.name)}",
        "Image": "sha256:abc",
        "Created": MOMENT,
        "ProcessLabel": "",
        "State": {
            "Status": "running",
            "StartedAt": MOMENT,
            "FinishedAt": "0001-01-01T00:00:00Z",
            "Pid": 12,
            "ExitCode": 0,
            "Error": "",
            "OOMKilled": False,
        },
        "Config": {
            "User": row.rights.account,
            "Image": row.image,
            "Env": ["PATH=/usr/bin", "LANG=C.UTF-8"],
            "Labels": {"fr.citadelle.cluster": name},
            "Healthcheck": {"Test": ["CMD", "true"]} if row.rights.health else None,
        },
        "HostConfig": {
            "Binds": None,
            "CapAdd": sorted(row.rights.added) or None,
            "CapDrop": ["ALL"],
            "DeviceCgroupRules": None,
            "DeviceRequests": None,
            "Devices": [],
            "GroupAdd": None,
            "IpcMode": "private",
            "LogConfig": {"Type": "json-file", "Config": {"max-size": "20m"}},
            "MaskedPaths": ["/proc/kcore"],
            "Memory": 1 << 28,
            "NetworkMode": f"container:{row.pod}" if row.pod else own,
            "OomKillDisable": False,
            "PidMode": "",
            "PidsLimit": 64,
            "PortBindings": ports,
            "Privileged": False,
            "PublishAllPorts": False,
            "ReadonlyPaths": ["/proc/sys"],
            "ReadonlyRootfs": True,
            "RestartPolicy": {"Name": "unless-stopped"},
            "SecurityOpt": ["no-new-privileges:true"],
            "Tmpfs": dict.fromkeys(row.rights.tmpfs, "mode=0700"),
            "UTSMode": "",
            "UsernsMode": "",
            "VolumesFrom": None,
        },
        "Mounts": [
            {"Type": "volume", "Name": n, "Source": f"/v/{n}", "Destination": at, "RW": rw}
            for n, at, rw in row.mounts
        ],
        "NetworkSettings": {
            "Networks": {f"{name}_{network}": ATTACHED for network in row.networks},
            "Ports": ports,
        },
    }


def faults_of(row: Expected, found: Json) -> list[str]:
    """Return the faults that all the rules report."""
    return [fault for rule in RULES for fault in rule(row, security.parse(found))]


@every_container
def test_sound_container_is_silent(name: str) -> None:
    assert faults_of(ROWS[name], compliant_container(ROWS[name])) == []


def test_every_container_of_the_topology_has_its_row() -> None:
    """A container without rights in the table would not be checked at all."""
    assert set(ROWS) == {c.name for c in CONTAINERS}


BIND = {"Type": "bind", "Source": "/etc", "Destination": "/host", "RW": False, "Name": ""}
SOCKET = {**BIND, "Source": "/var/run/docker.sock"}
# Each case gives a path in the JSON, the value written there and part of the expected fault.
DOCTORED: dict[str, tuple[str, Any, str]] = {
    "privileged": ("HostConfig.Privileged", True, "privilégié"),
    "privileges to gain": ("HostConfig.SecurityOpt", [], "no-new-privileges"),
    "seccomp off": (
        "HostConfig.SecurityOpt",
        ["no-new-privileges:true", "seccomp=unconfined"],
        "seccomp=unconfined",
    ),
    "proc unmasked": ("HostConfig.MaskedPaths", [], "MaskedPaths"),
    "another account": ("Config.User", "root", "compte « root »"),
    "a group more": ("HostConfig.GroupAdd", ["docker"], "docker"),
    "capability added": ("HostConfig.CapAdd", ["SYS_ADMIN"], "SYS_ADMIN"),
    "new spelling of a capability": ("HostConfig.CapAdd", ["CAP_SYS_PTRACE"], "SYS_PTRACE"),
    "capabilities kept": ("HostConfig.CapDrop", None, "ne sont pas toutes retirées"),
    "writable root": ("HostConfig.ReadonlyRootfs", False, "racine inscriptible"),
    "no memory limit": ("HostConfig.Memory", 0, "mémoire sans limite"),
    "no process limit": ("HostConfig.PidsLimit", None, "processus sans limite"),
    "engine's socket": ("Mounts", [SOCKET], "socket du moteur montée"),
    "engine's socket as a bind": (
        "HostConfig.Binds",
        ["/run/containerd/containerd.sock:/s"],
        "socket du moteur montée",
    ),
    "directory of the machine": ("Mounts", [BIND], "bind /etc"),
    "directory as a bind": ("HostConfig.Binds", ["/etc:/etc/citadelle:ro"], "répertoire de la"),
    "unknown volume as a bind": ("HostConfig.Binds", ["autre:/opt:rw"], "répertoire de la"),
    "other containers' volumes": ("HostConfig.VolumesFrom", ["autre"], "d'un autre conteneur"),
    "missing volume": ("Mounts", [], "volume manque"),
    "writable elsewhere": ("HostConfig.Tmpfs", {"/opt": ""}, "/opt"),
    "machine's network": ("HostConfig.NetworkMode", "host", "réseau host"),
    "default bridge": ("HostConfig.NetworkMode", "bridge", "réseau bridge"),
    "machine's processes": ("HostConfig.PidMode", "host", "PidMode = host"),
    "another's memory": ("HostConfig.IpcMode", "container:autre", "IpcMode"),
    "machine's name": ("HostConfig.UTSMode", "host", "UTSMode"),
    "machine's users": ("HostConfig.UsernsMode", "host", "UsernsMode"),
    "device": ("HostConfig.Devices", [{"PathOnHost": "/dev/kvm"}], "Devices : 1"),
    "graphics card": ("HostConfig.DeviceRequests", [{"Driver": "nvidia"}], "DeviceRequests"),
    "a network more": (
        "NetworkSettings.Networks",
        dict.fromkeys(("citadelle_pg", "citadelle_pool", "citadelle_front", "bridge"), ATTACHED),
        "réseaux : bridge",
    ),
    "published everywhere": (
        "HostConfig.PortBindings",
        {"5432/tcp": [{"HostIp": "", "HostPort": "5432"}]},
        "port publié en trop : toutes les adresses:5432",
    ),
    "published but not asked for": (
        "NetworkSettings.Ports",
        {"5432/tcp": [{"HostIp": "0.0.0.0", "HostPort": "5432"}]},  # noqa: S104  # the fault
        "port publié en trop : 0.0.0.0:5432",
    ),
    "not published": ("NetworkSettings.Ports", {}, "port publié manque"),
    "all ports published": ("HostConfig.PublishAllPorts", True, "tous les ports"),
    "no restart": ("HostConfig.RestartPolicy", {"Name": "no"}, "redémarrage « no »"),
    "no health check": ("Config.Healthcheck", {"Test": ["NONE"]}, "aucun contrôle de santé"),
    "endless log": ("HostConfig.LogConfig", {"Type": "json-file", "Config": {}}, "sans borne"),
    "another image": ("Config.Image", "ailleurs/pg:latest", "image ailleurs/pg:latest"),
    "a variable more": ("Config.Env", ["POSTGRES_PASSWORD=x"], "POSTGRES_PASSWORD"),
    "a label more": ("Config.Labels", {"mot-de-passe": "x"}, "étiquette inattendue"),
}


@pytest.mark.parametrize(("path", "value", "words"), DOCTORED.values(), ids=DOCTORED)
def test_doctored_container_is_reported(path: str, value: object, words: str) -> None:
    """haproxy1 is used because it has networks, ports and a tmpfs."""
    row = ROWS["haproxy1"]
    found = copy.deepcopy(compliant_container(row))
    section, _, key = path.rpartition(".")
    (found[section] if section else found)[key] = value

    assert any(words in fault for fault in faults_of(row, found))


@every_container
def test_own_volumes_named_as_binds_are_silent(name: str) -> None:
    """That is how Compose 2.40 asks the engine for them."""
    found = compliant_container(ROWS[name])
    found["HostConfig"]["Binds"] = [
        f"{volume}:{place}:ro" for volume, place, _ in ROWS[name].mounts
    ]

    assert faults_of(ROWS[name], found) == []


def test_conf_volume_must_be_read_only() -> None:
    """An intruder could persist by rewriting the component's configuration."""
    row = ROWS["pg1"]
    found = compliant_container(row)
    for mount in found["Mounts"]:
        mount["RW"] = True

    assert any("conf-pg1 sur /etc/citadelle (rw)" in fault for fault in faults_of(row, found))


@pytest.mark.parametrize("name", [row.name for row in ROWS.values() if row.pod])
def test_pod_shares_its_own_network_only(name: str) -> None:
    """Sharing another pod's network gives its loopback, where the superuser may log in."""
    found = compliant_container(ROWS[name])
    found["HostConfig"]["NetworkMode"] = "container:ailleurs"

    assert any("container:ailleurs" in fault for fault in faults_of(ROWS[name], found))


def test_variable_s_value_is_not_shown() -> None:
    """What was put into the environment by mistake must not reach the report."""
    found = compliant_container(ROWS["pg1"])
    found["Config"] |= {"Env": ["JETON=valeur-secrete"], "Labels": None}

    assert "valeur-secrete" not in "".join(confinement.unexpected_metadata(security.parse(found)))


def test_network_modes_name_containers() -> None:
    """The engine reports container IDs, which change whenever a container is recreated."""
    holder, joined = compliant_container(ROWS["pg1-net"]), compliant_container(ROWS["pg1"])
    joined["HostConfig"]["NetworkMode"] = f"container:{holder['Id']}"

    found = confinement.by_name(TOPOLOGY, [security.parse(holder), security.parse(joined)])

    assert found["pg1"].network_mode == "container:pg1-net"


BASE = "debian@sha256:" + "1" * 64


@pytest.mark.parametrize(
    ("bases", "conforming"),
    [
        ([BASE], True),
        ([BASE, BASE.replace("1", "2")], False),
        (["debian:trixie-slim"], False),
        ([None], False),
    ],
)
def test_base_of_the_images(
    bases: list[str | None], conforming: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """All images need the same base, pinned by digest, since a tag can point to anything."""
    found = cycle(Image("sha256:1", {"base": base} if base else {}) for base in bases)
    monkeypatch.setattr(engine.images, "get", lambda _: next(found))
    described = {name: security.parse(compliant_container(row)) for name, row in ROWS.items()}
    for name, one in described.items():
        described[name] = replace(one, container=replace(one.container, image_id=name))
    monkeypatch.setattr(confinement, "inspected", lambda _: described)

    assert containers._bases(factory.cluster()).ok is conforming


def fixes_control_passes() -> bool:
    """Tell whether the control on Debian's security fixes passes."""
    (control,) = [one for one in containers.CONTROLS if one.identifier == "CT-22"]
    return control.check(factory.cluster()).ok


@pytest.mark.parametrize(("days", "right"), [(0, True), (31, True), (32, False), (400, False)])
def test_images_left_behind_are_reported(
    monkeypatch: pytest.MonkeyPatch, days: int, right: bool
) -> None:
    """A vulnerability that Debian has fixed may stay unpatched for a month at most."""
    day = freshness.today() - timedelta(days=days)
    monkeypatch.setattr(
        confinement,
        "inspected",
        lambda _: {"pg1": security.parse(compliant_container(ROWS["pg1"]))},
    )
    monkeypatch.setattr(freshness, "as_of", lambda *_: day)
    monkeypatch.setattr(freshness, "indexes_of", lambda *_: [])

    assert fixes_control_passes() is right


def test_images_of_unknown_age_are_no_success(monkeypatch: pytest.MonkeyPatch) -> None:
    """The image may have been removed while its container runs."""
    monkeypatch.setattr(
        confinement,
        "inspected",
        lambda _: {"pg1": security.parse(compliant_container(ROWS["pg1"]))},
    )
    monkeypatch.setattr(freshness, "as_of", lambda *_: None)
    with pytest.raises(CitadelleError, match="inconnue"):
        fixes_control_passes()
