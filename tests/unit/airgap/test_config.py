"""Test that the shipped air-gap YAML files cover each target, and are pinned and documented."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
import yaml

from citadelle.airgap.rpms import config
from citadelle.airgap.rpms.config import ARCHITECTURES, RELEASES, RepositorySet, Target
from citadelle.base.workspace import ROOT

TARGETS = [Target(el, arch, "17") for el in RELEASES for arch in ARCHITECTURES]
DISTRIBUTIONS = ("rocky", "alma")
ROLES = ("postgresql", "patroni", "etcd", "haproxy", "pgbouncer", "sauvegarde", "diagnostic")


def depots(target: Target, distribution: str, folder: Path) -> RepositorySet:
    """Load depots.yml with another distribution selected."""
    text = config.REPOSITORIES_FILE.read_text(encoding="utf-8")
    path = folder / "depots.yml"
    path.write_text(text.replace("distribution: rocky\n", f"distribution: {distribution}\n", 1))
    return config.load_repositories(path, target)


@pytest.mark.parametrize("distribution", DISTRIBUTIONS)
@pytest.mark.parametrize("target", TARGETS, ids=lambda target: target.name)
def test_each_target_has_its_repositories(
    tmp_path: Path, target: Target, distribution: str
) -> None:
    found = [one.name for one in depots(target, distribution, tmp_path).repositories]

    assert found == [
        *(f"{distribution}-{part}" for part in ("baseos", "appstream", "crb")),
        *("pgdg", "pgdg-common", "pgdg-extras", "epel", "docker"),
    ]


@pytest.mark.parametrize("distribution", DISTRIBUTIONS)
@pytest.mark.parametrize("target", TARGETS, ids=lambda target: target.name)
def test_each_repository_is_proven(tmp_path: Path, target: Target, distribution: str) -> None:
    """Each repository uses HTTPS, signed packages and a pinned key that is fetched over HTTPS."""
    for one in depots(target, distribution, tmp_path).repositories:
        assert (one.gpgcheck, one.url[:8], one.key and one.key.source[:8]) == (
            *(True, "https://", "https://"),
        ), one.name


@pytest.mark.parametrize("distribution", DISTRIBUTIONS)
@pytest.mark.parametrize("target", TARGETS, ids=lambda target: target.name)
def test_addresses_are_those_of_the_publishers(
    tmp_path: Path, target: Target, distribution: str
) -> None:
    """The sources are pgdg-redhat-repo 42.0-72, epel-release, rocky-release and Alma's mirrors.

    PGDG's file names the minor version, and its major version is a link to the latest one.
    """
    el, arch = target.el, target.arch
    root = {"rocky": "dl.rockylinux.org/pub/rocky", "alma": "repo.almalinux.org/almalinux"}
    parts = ("BaseOS", "AppStream", "PowerTools" if el == "8" else "CRB")
    pgdg = "https://download.postgresql.org/pub/repos/yum"

    assert [one.url for one in depots(target, distribution, tmp_path).repositories] == [
        *(f"https://{root[distribution]}/{el}/{part}/{arch}/os/" for part in parts),
        *(f"{pgdg}/{part}/redhat/rhel-{el}-{arch}/" for part in ("17", "common", "extras")),
        f"https://dl.fedoraproject.org/pub/epel/{el}/Everything/{arch}/",
        f"https://download.docker.com/linux/rhel/{el}/{arch}/stable/",
    ]


@pytest.mark.parametrize("target", TARGETS, ids=lambda target: target.name)
def test_only_docker_on_el_10_takes_the_extra_modules(target: Target) -> None:
    found = config.load_packages(config.PACKAGES_FILE, target)
    roles = [one.role for one in found if one.package == "kernel-modules-extra"]

    assert roles == (["docker"] if target.el == "10" else [])


def test_every_pinned_key_is_used(tmp_path: Path) -> None:
    """A pinned key that no repository uses would be trusted needlessly."""
    pinned = yaml.safe_load(config.REPOSITORIES_FILE.read_text(encoding="utf-8"))["cles"]
    used = {
        key.name
        for target in TARGETS
        for distribution in DISTRIBUTIONS
        for key in depots(target, distribution, tmp_path).signers()
    }

    assert used == set(pinned)


def test_a_mirror_takes_one_line_each(tmp_path: Path) -> None:
    """Every URL starts with a variable, so that using a mirror changes only that variable."""
    content = yaml.safe_load(config.REPOSITORIES_FILE.read_text(encoding="utf-8"))
    addresses = [one["url"] for one in content["depots"].values()]
    addresses += [one["source"] for one in content["cles"].values()]

    assert [one for one in addresses if not one.startswith("{")] == []


@pytest.mark.parametrize("target", TARGETS, ids=lambda target: target.name)
def test_each_target_gets_each_role(target: Target) -> None:
    """The conditions on packages must leave at least one package in each role."""
    found = {one.role for one in config.load_packages(config.PACKAGES_FILE, target)}

    assert set(ROLES) <= found


@pytest.mark.parametrize("target", TARGETS, ids=lambda target: target.name)
def test_only_diagnostics_and_docker_are_optional(target: Target) -> None:
    """A site's own list of repositories may lack Docker's, and must keep working."""
    found = config.load_packages(config.PACKAGES_FILE, target)
    optional = [one.package for one in found if one.optional and one.role != "diagnostic"]

    assert optional == ["docker-ce-cli", "docker-compose-plugin", "docker-ce"]


@pytest.mark.parametrize("target", TARGETS, ids=lambda target: target.name)
def test_guide_installs_only_listed_packages(target: Target) -> None:
    """The offline repository holds nothing else, and the guide has no native PostgreSQL."""
    guide = (ROOT / "docs" / "airgap.md").read_text(encoding="utf-8")
    installed = {*" ".join(re.findall(r"^# dnf .* install (.+)$", guide, re.MULTILINE)).split()}
    listed = {one.package for one in config.load_packages(config.PACKAGES_FILE, target)}
    if target.el == "10":
        listed.add("python3.12")  # its python3 provides that name

    assert {"docker-ce-cli", "docker-compose-plugin"} <= installed
    assert [name for name in installed if name.startswith("postgresql")] == []
    assert installed - listed == ({"podman"} if target.el == "8" else set())


@pytest.mark.parametrize(
    "path", [config.REPOSITORIES_FILE, config.PACKAGES_FILE], ids=lambda path: path.name
)
def test_every_paragraph_is_explained(path: Path) -> None:
    paragraphs = path.read_text(encoding="utf-8").strip().split("\n\n")
    bare = [one for one in paragraphs if "#" not in one]

    assert bare == []
