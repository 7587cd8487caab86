"""Build the real Dockerfile with a recent Docker and BuildKit, behind a proxy."""

import shutil
from pathlib import Path

import pytest

from citadelle.deploy import images
from citadelle.deploy.images import pip_settings
from tests import operator
from tests.engine import _bundles, _proxy, _testing
from tests.engine._bundles import DIST, STATE, TARGET, check_output
from tests.objects import named

INVOKE = (f"{TARGET}/bootstrap", "invoke")


@pytest.fixture(scope="module")
def builder(sender, bundle):
    """A machine without a route or DNS, which takes only its base image from the bundle."""
    found = _testing.machine(sender.settings, DIST, STATE / "builder")
    try:
        found.start_engine()
        _bundles.install(found, bundle)
        check_output(found, "rm", f"{TARGET}/{images.VERIFIED_FILE.name}")
        _bundles.invoke(found, "certs")
        base = f"s,^BASE_IMAGE=.*,BASE_IMAGE={images.bundle_name('base')},"
        check_output(found, "sed", "-i", base, f"{TARGET}/.env")
        yield found
    finally:
        found.stop()


def test_engine_whose_networks_are_elsewhere_is_refused_before_the_build(sender, builder):
    """Seen from this host, the machine's engine is like a rootless one or Docker Desktop."""
    elsewhere = f"unix:///proc/{builder.pid}/root/run/docker.sock"

    done = operator.invoke(sender.home, "up", DOCKER_HOST=elsewhere)

    assert done.returncode == 2, done.stdout + done.stderr
    assert "Les réseaux de ce moteur ne sont pas sur cette machine" in done.stderr
    assert "docker.io" in done.stderr
    for kind in ("image", "network", "volume", "container"):
        assert sender.name not in check_output(builder, "docker", kind, "ls")
    assert named("container", sender.name) == []


def test_https_proxy_alone_is_named_as_the_cause(builder):
    done = builder.run("env", "HTTPS_PROXY=http://127.0.0.1:1", *INVOKE, "build")

    assert done.returncode == 2, done.stdout
    assert "exportez aussi http_proxy" in done.stdout


def test_every_image_is_built_through_the_proxy(builder):
    """The shell has only HTTP_PROXY, in capitals, so pip finds its proxy in pip.conf alone."""
    folder = Path(f"/proc/{builder.pid}/root/root/.pip")
    folder.mkdir()
    settings = pip_settings.read()
    for key in settings.keys() & pip_settings.FILES:
        shutil.copyfile(settings[key], folder / key)
        settings[key] = f"/root/.pip/{key}"

    with _proxy.serving(builder) as (url, requests):
        lines = [f"{key} = {value}" for key, value in (settings | {"proxy": url}).items()]
        (folder / "pip.conf").write_text("\n".join(["[global]", *lines]))
        check_output(builder, "env", f"HTTP_PROXY={url}", *INVOKE, "build")

    listed = check_output(builder, "docker", "images", "--format={{.Repository}}:{{.Tag}}").split()
    built = {images.stage_of(name): name for name in listed if name.startswith("citadelle/")}
    assert built.keys() >= {*images.STAGES}
    assert requests
    history = check_output(builder, "docker", "history", "--no-trunc", built["pg"])
    assert "buildkit" in history
    assert _proxy.PROXY_ADDRESS not in history
    version = ("docker", "run", "--rm", "--entrypoint=patroni", built["pg"], "--version")
    assert check_output(builder, *version).startswith("patroni 4.")
