"""Run Compose locally against each machine's engine, from one model of the whole cluster."""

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
from citadelle.model.topology.inventory import LocatedName, Machine

# Compose recreates or stops containers, and PostgreSQL alone may take a minute to stop.
SECONDS = 300
# SELinux's multi-category security has this many categories.
CATEGORIES = 1024


@dataclass(frozen=True)
class Project:
    """A Compose project, made of one variables file and one Compose file for each machine."""

    variables: Path
    file: Callable[[Machine], Path]

    def up(
        self, *services: str, alone: bool = False, start: bool = True, orphans: bool = True
    ) -> None:
        """Create or replace services, along with their pause containers unless ``alone``.

        If ``orphans`` is false, the containers that are no longer in the model are removed.
        """
        options = ["--no-build", "--detach" if start else "--no-start"]
        options += cli.options(no_deps=alone, remove_orphans=not orphans)
        own = hosts.grouped(services)

        def on_machine(machine: Machine) -> None:
            if not hosts.is_podman(machine):
                self._run(machine, "up", *options, *own[machine])
                return
            others = _remove_outdated(self._model(machine), own[machine], alone=alone)
            self._run(machine, "up", "--no-recreate", *options, *own[machine])
            if others:
                self._run(machine, "up", "--no-recreate", "--no-build", "--no-start", *others)

        hosts.each(own, on_machine)

    def stop(self, *services: str) -> None:
        """Stop the services that are running."""
        own = hosts.grouped(services)

        def on_machine(machine: Machine) -> None:
            self._run(machine, "stop", *own[machine])
            if hosts.is_podman(machine):
                model = self._model(machine)["services"]
                for service in own[machine]:
                    containers.ensure_stopped(
                        LocatedName(model[service]["container_name"], machine)
                    )

        hosts.each(own, on_machine)

    def run_command(self, service: str, *argv: str, terminal: bool) -> list[str]:
        """Return a command line that runs a program in a one-off container of a service."""
        options = ("--rm", "--no-deps", *(() if terminal else ["--no-TTY"]))
        return cli.command(*self.arguments(hosts.where(service)), "run", *options, service, *argv)

    def spawn(self, service: str, name: str, *argv: str) -> None:
        """Start a named one-off container of a service in the background."""
        options = ("--detach", "--rm", "--no-deps", "--no-TTY", f"--name={name}")
        self._run(hosts.where(service), "run", *options, service, *argv)

    def log_command(self, *services: str, lines: int, follow: bool) -> list[str]:
        """Return a command line that prints the logs of services of one machine."""
        options = ("--ansi=never", "logs", *cli.options(tail=lines, follow=follow))
        return cli.command(*self.arguments(hosts.where(services[0])), *options, *services)

    def arguments(self, machine: Machine) -> list[str]:
        """Return the first arguments of a Compose command, adapting the model if necessary."""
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
        return adapt_model(
            model, for_podman=hosts.is_podman(machine), selinux=system.has_selinux(machine)
        )


def adapt_model(model: api.Json, *, for_podman: bool, selinux: bool) -> api.Json:
    """Return the Compose model, adapted for Podman and for SELinux.

    The planner does not see these changes, which reach a container only when it is next replaced.
    """
    services, networks = {}, model["networks"]
    for name, one in model["services"].items():
        pause_service = model["services"].get(_pause_service(one), {})
        services[name] = podman.service(one, pause_service) if for_podman else {**one}
        if selinux and (pause_service or name.endswith("-net")):
            pod = level((pause_service or one)["container_name"])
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
    """Return the SELinux level that a pod's containers share, so that Unix sockets connect."""
    number, half = int.from_bytes(hashlib.sha256(pod.encode()).digest()), CATEGORIES // 2
    return f"s0:c{number % half},c{half + number // half % half}"


def _pause_service(service: api.Json) -> str:
    mode, _, name = service.get("network_mode", "").partition(":")
    return str(name) if mode == "service" else ""


def _remove_outdated(model: api.Json, asked: Sequence[str], *, alone: bool) -> list[str]:
    """Remove the outdated containers, and return the other services that had to go with them.

    Compose replaces a pause container first, which Podman refuses while others use its network.
    """
    services, machine = model["services"], hosts.where(asked[0])
    wanted = {*asked, *(() if alone else (_pause_service(services[name]) for name in asked))} - {""}
    known = images.identifiers(f"{model['name']}/*", machine)
    outdated = []
    for one in containers.find(
        *(LocatedName(services[n]["container_name"], machine) for n in wanted)
    ):
        service = services[one.service]
        # Fail now if the image is missing, because the container could not be recreated.
        image = known.get(service["image"]) or images.get(LocatedName(service["image"], machine)).id
        definition = api.own_labels(service["labels"])["definition"]
        if (one.image_id, one.labels.get("definition")) != (image, definition):
            outdated.append(one)
    pause_containers = {one.id for one in outdated if not one.joined}
    joined = [
        one
        for one in (containers.everything(machine) if pause_containers else ())
        if one.joined in pause_containers
    ]
    gone = {one.name: one for one in (*outdated, *joined)}
    # Stop a node's server first, while its gateway and its network are still up.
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
