"""Compose, run from this machine against each engine, on one model for all of them."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from string import Template

import yaml

from citadelle.base import files
from citadelle.clients.engine import api, cli, containers, hosts, images, podman, system
from citadelle.model.topology.machine import LocatedName, Machine

# It recreates or stops containers; PostgreSQL alone may take a minute to stop.
SECONDS = 300
# Of SELinux's multi-category security.
CATEGORIES = 1024


@dataclass(frozen=True)
class Project:
    """The file of the model's variables, and each machine's part of the model."""

    variables: Path
    file: Callable[[Machine], Path]

    def up(
        self, *services: str, alone: bool = False, start: bool = True, orphans: bool = True
    ) -> None:
        """Create or replace services, and unless ``alone`` the holders of their networks.

        Without ``orphans``, the containers that are no longer in the model are removed.
        """
        options = ["--no-build", "--detach" if start else "--no-start"]
        options += cli.options(no_deps=alone, remove_orphans=not orphans)
        own = hosts.grouped(services)

        def there(machine: Machine) -> None:
            if not hosts.is_podman(machine):
                self._run(machine, "up", *options, *own[machine])
                return
            others = _remove_outdated(self._model(machine), own[machine], alone=alone)
            self._run(machine, "up", "--no-recreate", *options, *own[machine])
            if others:
                self._run(machine, "up", "--no-recreate", "--no-build", "--no-start", *others)

        hosts.each(own, there)

    def stop(self, *services: str) -> None:
        """Stop those that run."""
        own = hosts.grouped(services)

        def there(machine: Machine) -> None:
            self._run(machine, "stop", *own[machine])
            if hosts.is_podman(machine):
                model = self._model(machine)["services"]
                for service in own[machine]:
                    containers.ensure_stopped(
                        LocatedName(model[service]["container_name"], machine)
                    )

        hosts.each(own, there)

    def run_command(self, service: str, *argv: str, terminal: bool) -> list[str]:
        """Return a command line that runs a program in a one-off container of a service."""
        options = ("--rm", "--no-deps", *(() if terminal else ["--no-TTY"]))
        return cli.command(*self.arguments(hosts.where(service)), "run", *options, service, *argv)

    def spawn(self, service: str, name: str, *argv: str) -> None:
        """Start such a container under a name, and return at once."""
        options = ("--detach", "--rm", "--no-deps", "--no-TTY", f"--name={name}")
        self._run(hosts.where(service), "run", *options, service, *argv)

    def log_command(self, *services: str, lines: int, follow: bool) -> list[str]:
        """Return a command line that prints the logs of services of one machine."""
        options = ("--ansi=never", "logs", *cli.options(tail=lines, follow=follow))
        return cli.command(*self.arguments(hosts.where(services[0])), *options, *services)

    def arguments(self, machine: Machine) -> list[str]:
        """Return how a Compose command starts; the model is adapted where an engine needs it."""
        file = self.file(machine)
        if hosts.is_podman(machine) or system.has_selinux(machine):
            file = file.with_suffix(".engine.json")
            files.replace(
                file, json.dumps(self._model(machine), indent=1).replace("$", "$$").encode()
            )
        return ["compose", f"--env-file={self.variables}", f"--file={file}"]

    def _run(self, machine: Machine, *argv: str) -> None:
        cli.docker(*self.arguments(machine), *argv, seconds=SECONDS, on=machine)

    def _model(self, machine: Machine) -> api.Json:
        values = dict(line.split("=", 1) for line in self.variables.read_text().splitlines())
        model = yaml.safe_load(Template(self.file(machine).read_text()).substitute(values))
        return adapted(
            model, for_podman=hosts.is_podman(machine), selinux=system.has_selinux(machine)
        )


def adapted(model: api.Json, *, for_podman: bool, selinux: bool) -> api.Json:
    """Return the model as an engine needs it.

    The plan does not see this: a change here reaches a container when it is next replaced.
    """
    services, networks = {}, model["networks"]
    for name, one in model["services"].items():
        holder = model["services"].get(_holder(one), {})
        services[name] = podman.service(one, holder) if for_podman else {**one}
        if selinux and (holder or name.endswith("-net")):
            pod = level((holder or one)["container_name"])
            services[name]["security_opt"] = [*one["security_opt"], f"label=level:{pod}"]
    if for_podman:
        networks = {name: podman.network(one) for name, one in networks.items()}
    return {
        "name": model["name"],
        "services": services,
        "networks": networks,
        "volumes": model["volumes"],
    }


def level(pod: str) -> str:
    """Return the SELinux level of a pod's containers: across levels, no Unix socket connects."""
    number, half = int.from_bytes(hashlib.sha256(pod.encode()).digest()), CATEGORIES // 2
    return f"s0:c{number % half},c{half + number // half % half}"


def _holder(service: api.Json) -> str:
    mode, _, name = service.get("network_mode", "").partition(":")
    return str(name) if mode == "service" else ""


def _remove_outdated(model: api.Json, asked: Sequence[str], *, alone: bool) -> list[str]:
    """Stop and remove what must be replaced; return the services that went without being asked.

    Compose replaces the holder of a network first, which Podman refuses while others are in it.
    """
    services, machine = model["services"], hosts.where(asked[0])
    wanted = {*asked, *(() if alone else (_holder(services[name]) for name in asked))} - {""}
    known = images.identifiers(f"{model['name']}/*", machine)
    outdated = []
    for one in containers.find(
        *(LocatedName(services[n]["container_name"], machine) for n in wanted)
    ):
        service = services[one.service]
        # Without its image, nothing would replace it.
        image = known.get(service["image"]) or images.get(LocatedName(service["image"], machine)).id
        definition = api.own_labels(service["labels"])["definition"]
        if (one.image_id, one.labels.get("definition")) != (image, definition):
            outdated.append(one)
    holders = {one.id for one in outdated if not one.joined}
    joined = [
        one for one in (containers.everything(machine) if holders else ()) if one.joined in holders
    ]
    gone = {one.name: one for one in (*outdated, *joined)}
    # A node's server while its gateway and its network are still there.
    for batch in (
        [name for name, one in gone.items() if one.joined and "-" not in one.service],
        [name for name, one in gone.items() if one.joined and "-" in one.service],
        [name for name, one in gone.items() if not one.joined],
    ):
        containers.stop(*batch)
    containers.remove(*gone)
    return [
        one.service for one in joined if one.lasting and one.service in services.keys() - wanted
    ]
