"""Test the settings with which a build downloads, and what it says when it cannot."""

import os

import pytest

from citadelle.base.workspace import Home
from citadelle.deploy.images import debian, pip_settings
from citadelle.lab import sandbox
from tests.unit.env_files import write_env


@pytest.mark.parametrize(
    ("error", "cause"),
    [
        ("manifest for debian:99 not found: manifest unknown", "introuvable"),
        ("dial tcp: lookup registre.test: no such host", "registre injoignable"),
        ("proxyconnect tcp: dial tcp: connection refused", "le proxy du moteur"),
        ("x509: certificate signed by unknown authority", "le moteur ne reconnaît pas"),
        ("toomanyrequests: You have reached your pull rate limit", "le registre limite"),
        ("no space left on device", "téléchargement impossible"),
    ],
)
def test_failed_pull_names_its_cause(error, cause):
    message = debian.pull_failure(f"docker pull a échoué : Error response from daemon: {error}")

    assert message.startswith(cause)
    assert message.endswith(f"({error})")


def test_pip_variables_override_its_file_and_local_folders_are_left_out(tmp_path, monkeypatch):
    file = tmp_path / "pip.conf"
    file.write_text(
        "[global]\nindex_url = https://a:b%40@index.test/simple\ntimeout = 5\nfind-links = /ici\n"
        "[install]\ntrusted-host =\n  un.test\n  deux.test\n"
    )
    monkeypatch.setattr(pip_settings, "_files", lambda: [file])
    monkeypatch.setattr(os, "environ", {"PIP_DEFAULT_TIMEOUT": "60"})

    assert pip_settings.read() == {
        "index-url": "https://a:b%40@index.test/simple",
        "timeout": "60",
        "trusted-host": "un.test deux.test",
    }


def test_sandbox_builds_from_the_sources_of_the_site(tmp_path, monkeypatch):
    chosen = {"BASE_IMAGE": "registre.test/debian:13", "DEBIAN_MIRROR": "http://miroir.test/debian"}
    pgdg = {"PG_PACKAGES": "pgdg", "PGDG_MIRROR": "http://miroir.test/pgdg", "PGDG_KEY": "cle.asc"}
    write_env(tmp_path, **chosen, **pgdg)
    monkeypatch.setattr(sandbox, "current_home", lambda: Home(tmp_path))
    monkeypatch.setattr(sandbox, "SITE", tmp_path)
    monkeypatch.setattr(sandbox, "free_subnet", lambda: sandbox.SUBNETS[0])

    settings = sandbox.prepare("essai").settings

    assert (settings.base_image, settings.debian_mirror) == tuple(chosen.values())
    assert (settings.pg_packages, settings.pgdg_key) == ("pgdg", str(tmp_path / "cle.asc"))
