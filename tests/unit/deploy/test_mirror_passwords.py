"""Test that the password of a package mirror reaches no image, bundle or message."""

import subprocess

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients.engine import cli
from citadelle.deploy import secret_scan
from citadelle.deploy.images import debian
from tests.unit import factory

MIRROR = "https://moi:sesame@miroir.test/debian"
OPEN_MIRROR = "https://miroir.test/debian"


def settings(mirror):
    return factory.topology(DEBIAN_MIRROR=mirror).settings


@pytest.mark.parametrize(
    ("mirror", "of_machine", "has_base", "cause"),
    [
        (MIRROR, {}, True, "DEBIAN_MIRROR porte un compte"),
        (MIRROR, {}, False, "DEBIAN_MIRROR porte un compte"),
        ("", {"Debian": MIRROR}, False, "de cette machine porte un compte"),
        ("", {"Debian": OPEN_MIRROR, "Debian-Security": MIRROR}, False, "de cette machine"),
    ],
)
def test_build_is_refused(monkeypatch, capsys, mirror, of_machine, has_base, cause):
    """Even a base that was already built from this mirror is not used."""
    monkeypatch.setattr(debian, "_mirrors", lambda: of_machine)
    monkeypatch.setattr(debian, "_present", lambda name: has_base or "citadelle-base" in name)
    monkeypatch.setattr(debian, "_pulled", lambda _: False)
    monkeypatch.setattr(debian, "_warn_if_unpinned", lambda _: None)

    with pytest.raises(CitadelleError, match=cause) as refusal:
        debian.base_image(settings(mirror))

    assert "invoke secrets.set DEBIAN_MIRROR" in str(refusal.value)
    assert "sesame" not in str(refusal.value) + "".join(capsys.readouterr())


def test_open_mirror_takes_no_password_from_the_machines_security_archive(monkeypatch):
    monkeypatch.setattr(debian, "_mirrors", lambda: {"Debian-Security": MIRROR})

    lines = debian.sources(settings(OPEN_MIRROR))

    assert lines[-1] == f"deb {OPEN_MIRROR}-security/ trixie-security main"


@pytest.mark.parametrize(
    ("file", "text", "code"),
    [
        ("sources.list", f"deb {OPEN_MIRROR} trixie main", 0),
        ("sources.list", f"deb {MIRROR} trixie main", 1),
        ("sources.list.d/debian.sources", f"URIs: {MIRROR}", 1),
        ("auth.conf.d/miroir.conf", "machine miroir.test login moi password sesame", 1),
        ("apt.conf.d/proxy", 'Acquire::http::Proxy "http://moi:sesame@proxy.test";', 1),
    ],
)
def test_base_image_with_a_password_is_refused(tmp_path, file, text, code):
    (tmp_path / file).parent.mkdir(exist_ok=True)
    (tmp_path / file).write_text(f"{text}\n")
    script = debian.PASSWORD_CHECK.read_text(encoding="utf-8").replace("/etc/apt/", "./")

    result = subprocess.run(["sh", "-c", script], cwd=tmp_path, capture_output=True, check=False)

    assert result.returncode == code
    assert b"sesame" not in result.stdout + result.stderr


def test_failure_of_a_container_quotes_no_password():
    output = f"E: Failed to fetch {MIRROR}/InRelease 401\ndocker://debian@sha256:0"

    said = str(cli.failure("run --rm", output.encode()))

    assert said.endswith(f"{OPEN_MIRROR}/InRelease 401\ndocker://debian@sha256:0")


def test_export_and_audit_search_for_the_mirror():
    layer = ("image", [f"deb {MIRROR} trixie main".encode()])

    found = secret_scan.search([layer], secret_scan.of_settings(settings(f"{MIRROR}/")))

    assert [hit.name for hit in found.hits] == ["DEBIAN_MIRROR"]
