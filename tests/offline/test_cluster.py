"""Start the cluster and run its tests on a machine that can download nothing."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator

import pytest

from citadelle.base.waiting import wait_until
from citadelle.deploy.images import STAGES, VERIFIED_FILE
from citadelle.lab.verify.stages import LAYERS, STATIC
from tests.machine import Machine
from tests.offline.conftest import BUNDLE, TARGET

# This allows for the README's verification on a slow machine.
VERIFY_SECONDS = 5400
# This script runs a statement as the application through the pooler, and prints the first row.
SQL = """
import sys
from citadelle.base.workspace import home
from citadelle.clients import connect
from citadelle.model.cluster import Cluster
with connect.connection(Cluster.load(home()), "pooled") as connection:
    done = connection.execute(sys.argv[1])
    print(*(done.fetchone() or ()) if done.description else "")
"""
# This edition is later than any real one, and its HAProxy image claims a newer package.
EDITION = "20990101-0000"
NEWER = """\
USER 0
RUN sed -i '/^Package: haproxy$/,/^$/ s/^Version: .*/&.1/' /var/lib/dpkg/status
"""
# After the engine starts, the cluster needs a lease expiry, an election and crash recovery.
POWER_SECONDS = 180


def images(machine: Machine, *options: str) -> set[str]:
    """Return the repositories of the engine's images."""
    shown = machine.run("docker", "image", "ls", "--format", "{{.Repository}}", *options)
    return set(shown.stdout.split())


def identities(machine: Machine) -> set[str]:
    """Return each image name with its identifier."""
    form = "{{.Repository}}:{{.Tag}} {{.ID}}"
    return set(
        machine.run("docker", "image", "ls", "--no-trunc", "--format", form).stdout.split("\n")
    )


# This test runs first, because a later bundle removes these images.
def test_images_are_those_signed(machine: Machine, installed: str) -> None:
    listed = json.loads(machine.run("cat", f"{BUNDLE}/images/images.json").stdout)
    shown = machine.run("docker", "image", "ls", "--no-trunc", "--format", "{{json .}}").stdout
    rows = map(json.loads, shown.splitlines())
    known = {f"{row['Repository']}:{row['Tag']}": row["ID"] for row in rows}

    assert {image["name"]: image["id"] for image in listed.values()}.items() <= known.items()


def test_up_uses_the_images_of_the_bundle(running: str) -> None:
    assert "Prêt en" in running
    assert "Image de base" not in running


@pytest.mark.parametrize("stage", STAGES)
def test_image_is_the_cluster_s(machine: Machine, running: str, stage: str) -> None:
    """`destroy --images` finds an image by its name and labels."""
    assert f"citadelle/{stage}" in images(machine, "--filter=label=fr.citadelle.cluster=citadelle")


def test_nox_session_of_a_layer_passes(machine: Machine, running: str) -> None:
    done = machine.run("./bootstrap", "nox", "-s", "etcd", cwd=TARGET)
    print(done.stdout[-3000:])

    assert done.returncode == 0, done.stdout
    assert " passed" in done.stdout


@pytest.mark.slow
def test_second_command_of_the_readme_passes(machine: Machine, running: str) -> None:
    """`verify` tests the running cluster, then starts one of its own from the bundle's images."""
    done = machine.run("./bootstrap", "nox", "-s", "verify", cwd=TARGET, seconds=VERIFY_SECONDS)
    print(done.stdout)

    assert done.returncode == 0, done.stdout[-20000:]
    assert "Image de base" not in done.stdout
    rows = json.loads(machine.run("cat", f"{TARGET}/reports/verify.json").stdout)
    examined = {row["name"] for row in rows if "« citadelle »" in row["cluster"] and row["passed"]}
    assert examined >= {*LAYERS, "security"}
    assert {row["name"] for row in rows if not row["cluster"]} == {*STATIC}
    assert [row["cluster"] for row in rows if row["name"] == "chaos"] == ["cluster à part"]


def test_other_extensions_are_refused_with_what_to_export(machine: Machine, running: str) -> None:
    """No build is attempted, and the cluster stays as it is."""
    before = machine.run("docker", "ps", "--quiet").stdout
    machine.run("sed", "-i.avant", "s/^PG_EXTENSIONS=.*/PG_EXTENSIONS=cron/", f"{TARGET}/.env")
    done = machine.run("./bootstrap", "invoke", "up", cwd=TARGET)
    machine.run("mv", f"{TARGET}/.env.avant", f"{TARGET}/.env")

    assert done.returncode == 2, done.stdout
    assert "  PG_EXTENSIONS=cron\n" in done.stdout
    assert "Image de base" not in done.stdout
    assert machine.run("docker", "ps", "--quiet").stdout == before


def test_tests_change_no_image(machine: Machine, running: str) -> None:
    """The files that tests leave in the checkout must not cause an image to be rebuilt."""
    before = identities(machine)
    done = machine.run("./bootstrap", "invoke", "build", cwd=TARGET)

    assert done.returncode == 0, done.stdout
    assert identities(machine) == before


def test_install_again_over_a_running_cluster(
    machine: Machine, running: str, install: list[str]
) -> None:
    """The cluster keeps its .env and its containers."""
    before = machine.run("sh", "-c", f"docker ps --quiet; cat {TARGET}/.env").stdout
    done = machine.run(*install)

    assert done.returncode == 0, done.stdout
    assert "modifié" not in done.stdout
    assert machine.run("sh", "-c", f"docker ps --quiet; cat {TARGET}/.env").stdout == before


def sql(machine: Machine, query: str) -> str:
    """Run a statement as the application, and return the first row."""
    done = machine.run("./bootstrap", "python", "-c", SQL, query, cwd=TARGET)
    assert done.returncode == 0, done.stdout
    return done.stdout.strip()


def test_backups_and_monitoring(machine, running):
    """A dropped table comes back from a backup; Prometheus reads every source."""
    sql(machine, "CREATE TABLE saved AS SELECT 7 AS answer")
    for command in (("invoke", "backup"), ("invoke", "backup.check"), ("nox", "-s", "watch")):
        options = ("--", "-k", "test_sources") if command[0] == "nox" else ()
        done = machine.run("./bootstrap", *command, *options, cwd=TARGET)
        assert done.returncode == 0, done.stdout
    now = "SELECT to_char(now() AT TIME ZONE 'Europe/Paris', 'YYYY-MM-DD HH24:MI:SS')"
    restore = ("restore", "--aside", "--table", "public.saved", "--to", sql(machine, now))
    sql(machine, "DROP TABLE saved")
    done = machine.run("./bootstrap", "invoke", *restore, cwd=TARGET)

    assert done.returncode == 0, done.stdout
    assert sql(machine, "SELECT answer FROM saved") == "7"


def test_power_cut(machine: Machine, running: str) -> None:
    """The cluster comes back with its data after all its processes are killed at once.

    `start` starts the containers that the engine failed to. On a server, a systemd unit runs it.
    """
    sql(machine, "CREATE TABLE kept AS SELECT 42 AS answer")
    machine.restart()
    began = time.monotonic()
    started = machine.run("./bootstrap", "invoke", "start", cwd=TARGET)
    print(started.stdout)

    def missing() -> str | None:
        seen = machine.run("./bootstrap", "invoke", "status", cwd=TARGET)
        return seen.stdout if seen.returncode else None

    wait_until(missing, "Cluster sain", POWER_SECONDS)
    print(f"sain {time.monotonic() - began:.1f} s après le moteur")

    assert started.returncode == 0, started.stdout
    assert sql(machine, "SELECT answer FROM kept") == "42"


@pytest.fixture
def later_edition(machine: Machine, running: str) -> str:
    """Images of a later edition, as a new bundle would bring, with one newer package."""
    verified = f"{TARGET}/{VERIFIED_FILE.name}"
    noted = {}
    for name in json.loads(machine.run("cat", verified).stdout):
        repository, _, tag = name.rpartition(":")
        new = f"{repository}:{tag.partition('-')[0]}-{EDITION}"
        lines = f"FROM {name}\n{NEWER if repository.endswith('haproxy') else ''}"
        build = f"printf '%s' \"$1\" | docker build --quiet --tag={new} -"
        done = machine.run("sh", "-c", build, "sh", lines)
        assert done.returncode == 0, done.stdout
        noted[new] = done.stdout.split()[-1]
    write = f"printf '%s' \"$1\" > {verified}"
    assert machine.run("sh", "-c", write, "sh", json.dumps(noted)).returncode == 0
    return EDITION


@pytest.mark.slow
def test_later_bundle_reaches_every_machine(machine: Machine, later_edition: str) -> None:
    """Without a mirror, `update` lists the changes, applies them and removes the old images."""
    told = machine.run("./bootstrap", "invoke", "update", "--check", cwd=TARGET)
    done = machine.run("./bootstrap", "invoke", "update", cwd=TARGET)
    print(told.stdout, done.stdout)
    used = machine.run("docker", "ps", "--format", "{{.Image}}").stdout.split()

    assert told.returncode == 1, told.stdout
    assert " haproxy " in told.stdout
    assert done.returncode == 0, done.stdout
    assert [name for name in used if not name.endswith(f"-{later_edition}")] == []
    assert "Anciennes images supprimées" in done.stdout


@pytest.fixture
def substituted_image(machine: Machine, running: str) -> Iterator[str]:
    """Put another image under the name of a bundle's image, and yield its identifier."""
    listed = ("docker", "image", "ls", "citadelle-airgap/pod", "--no-trunc", "--format")
    name, first = machine.run(*listed, "{{.Repository}}:{{.Tag}} {{.ID}}").stdout.split()
    later = f"echo 'FROM {name}' | docker build --quiet --label=essai=1 --tag={name} -"
    built = machine.run("sh", "-c", later)
    assert built.returncode == 0, built.stdout
    yield built.stdout.split()[-1]
    assert machine.run("docker", "image", "tag", first, name).returncode == 0


def test_unverified_image_with_the_right_name_is_refused(
    machine: Machine, substituted_image: str
) -> None:
    done = machine.run("./bootstrap", "invoke", "build", cwd=TARGET)

    assert done.returncode == 2, done.stdout
    assert "n'est plus celle que airgap-install a vérifiée" in done.stdout


@pytest.fixture
def refreshed(machine: Machine, substituted_image: str) -> Iterator[None]:
    """Record the substituted image as verified, as airgap-install does for a later bundle."""
    noted = f"{TARGET}/{VERIFIED_FILE.name}"
    change = f"sed -i.avant '/pod:/s/sha256:[0-9a-f]*/{substituted_image}/' {noted}"
    assert machine.run("sh", "-c", change).returncode == 0
    yield
    machine.run("mv", f"{noted}.avant", noted)


def test_refreshed_image(machine: Machine, refreshed: None) -> None:
    """The cluster uses an image that a later bundle has replaced under the same name."""
    done = machine.run("./bootstrap", "invoke", "build", cwd=TARGET)

    assert done.returncode == 0, done.stdout
    assert "Image pod, du bundle" in done.stdout
    assert "Image etcd" not in done.stdout
    assert "citadelle/pod" in images(machine, "--filter=label=essai=1")


def test_destroy_keeps_the_images_of_the_bundle(machine: Machine, running: str) -> None:
    """The next cluster needs them."""
    done = machine.run(*("./bootstrap", "invoke", "destroy", "--yes", "--images"), cwd=TARGET)

    assert done.returncode == 0, done.stdout
    # Dangling images are ignored, because test_refreshed_image leaves one.
    left = images(machine, "--filter=dangling=false")
    # `verify` keeps the images of its own cluster for its next run.
    left = {name for name in left if not name.startswith("verify-")}
    assert left == {f"citadelle-airgap/{stage}" for stage in (*STAGES, "base")}
