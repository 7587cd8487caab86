"""Test that the folders, vaults and exports that each release wrote open whole, with no cluster."""

import json
from types import SimpleNamespace

import pytest

from citadelle import pki
from citadelle.backup import vault
from citadelle.backup.export import ExportSet
from citadelle.base.workspace import ROOT, Home
from citadelle.clients import engine
from citadelle.deploy.migration import older_images
from citadelle.model.cluster import Cluster
from citadelle.model.env import migration, private_files
from citadelle.model.parsing.variables import Secret
from tests import team
from tests.compat import _releases
from tests.compat._data import secrets
from tests.compat._releases import COMMITS, since
from tests.operator import environment, invoke

PASSPHRASE = "quatre mots pour un essai\n"
SETTING = "la clé d'un essai"
# The keys that each release added to databases.yml.
DATABASES = {
    "format-3": """
databases:
  DPI-Prod:
    owner: dpi
    extensions: [pg_trgm]
    settings: {work_mem: 7MB}
    slots: {entrepot: {role: cdc, plugin: test_decoding}}
""",
    "1.1.0": """
databases:
  DPI-Prod:
    owner: dpi
    lc_collate: fr_FR.UTF-8
    session_state: avertissement
roles:
  portail:
    databases: {DPI-Prod: connect}
    settings: {work_mem: 7MB}
""",
    "1.2.0": """
databases:
  DPI-Prod: {owner: dpi, connection_limit: 50, reuse_sessions: oui}
  archives: {access: read-only}
  ancien_dpi: {access: closed}
roles:
  marie.dupont:
    login: non
    databases: {DPI-Prod: read-only}
""",
    "1.3.0": """
databases:
  DPI-Prod:
    owner: dpi
    settings:
      app.jwt_secret: {secret: api-jwt}
""",
}
ENCRYPTED = ("1.2.0", "1.5.0", "2.0.0")
WRITE_EXPORT = """
import io, pathlib, sys
from citadelle.backup.export_set import ExportSet
from citadelle.model.variables import Secret
export = ExportSet.resumed(pathlib.Path(sys.argv[1]))
export.add("depot/backup/main/backup.info", 12.0, io.BytesIO(b"contenu"), int)
export.seal(Secret("clé d'essai"), int)
"""


def succeed(home, *task, stdin=""):
    done = invoke(home, *task, stdin=stdin)
    assert done.returncode == 0, done.stdout + done.stderr


def vault_files(home):
    return {name: path.read_bytes() for name, path in vault.contents(home).items()}


@pytest.fixture(scope="module", params=since("format-2"))
def site(request, tmp_path_factory):
    """Yield what a release stored, as its operator; test_format1.py covers format 1."""
    release = request.param
    folder = tmp_path_factory.mktemp("site")
    home = Home(folder / "cluster")
    alice = team.with_age_key(folder, "alice")

    def run(*task, stdin=""):
        _releases.python(release, "-m", "invoke", *task, env=environment(home), input=stdin)

    home.path.mkdir()
    # Otherwise the release notes the key in this clone's .git, where the note outlives the home.
    team.git(home.path, "init", "-q")
    run("env")
    databases = DATABASES.get(release, "")
    if databases:
        home.databases.write_text(databases)
    if "api-jwt" in databases:
        run("secrets.set", "build/reglages/api-jwt", stdin=f"{SETTING}\n")
    run("certs")
    stored = SimpleNamespace(release=release, home=home, databases=databases)
    stored.clear_secrets = secrets(home)
    stored.authorities = pki.authorities(home)
    with pytest.MonkeyPatch.context() as patch:
        alice.acts(patch)
        if release in ENCRYPTED:
            run("secrets.encrypt", "--recipient", alice.recipient.line)
        stored.vault = folder / "coffre.age"
        run("vault.export", f"--to={stored.vault}", stdin=PASSPHRASE)
        stored.secrets = secrets(home)
        stored.files = vault_files(home)
        yield stored


def assert_means_the_same(home, site):
    settings = Cluster.load(home).settings
    clear = {name: secret.reveal() for name, secret in settings.secrets().items()}

    assert [name for name, one in site.clear_secrets.items() if one and clear[name] != one] == []
    assert site.authorities.items() <= pki.authorities(home).items()
    if site.databases:
        assert settings.databases["DPI-Prod"] == "dpi"
    if "api-jwt" in site.databases:
        assert (
            private_files.read(home, home.secret_settings / "api-jwt").decode().strip() == SETTING
        )


def test_vault_gives_its_files_to_an_operator_who_has_only_its_passphrase(
    site, tmp_path, monkeypatch
):
    other = Home(tmp_path / "cluster")
    other.path.mkdir()
    team.with_ssh_key(tmp_path, "bob").acts(monkeypatch)

    succeed(other, "vault.import", str(site.vault), stdin=PASSPHRASE)

    restored = vault_files(other)
    different = [name for name, content in site.files.items() if restored[name] != content]
    assert different == ([other.keyring.name] if site.release in ENCRYPTED else [])
    assert_means_the_same(other, site)


def test_folder_is_converted_whole(site):
    """The text of the secrets stays, so that a team's git shows no difference in them."""
    home = site.home

    succeed(home, "certs", "render")

    assert not migration.is_needed(home)
    assert site.secrets.items() <= secrets(home).items()
    assert_means_the_same(home, site)
    if site.databases:
        retired = "    session_state: avertissement\n"
        assert home.databases.read_text() == site.databases.replace(retired, "")
    if site.release in ENCRYPTED:
        # The .gitignore of 1.2.0 left the secret settings out of git.
        assert "!/build/reglages/*\n" in (home.path / ".gitignore").read_text()


def test_export_of_the_first_release_that_had_them_opens(tmp_path):
    _releases.python("format-3", "-c", WRITE_EXPORT, tmp_path / "export")

    export = ExportSet.opened(tmp_path, Secret("clé d'essai"))

    assert [b"".join(export.read(name)) for name in export.files] == [b"contenu"]


@pytest.mark.parametrize("release", [*COMMITS, "this checkout"])
def test_only_releases_before_1_6_0_are_stopped_for_their_upgrade(release):
    folder = _releases.extracted(COMMITS[release]) if release in COMMITS else ROOT
    lines = (folder / "docker/Dockerfile").read_text().splitlines()
    entrypoints = [line.partition(" ")[2] for line in lines if line.startswith("ENTRYPOINT [")]
    containers = [
        engine.Container("any", lasting=True, entrypoint=tuple(json.loads(entrypoint)))
        for entrypoint in entrypoints
        if entrypoint.endswith("]")
    ]

    assert any(older_images.HAPROXY in container.entrypoint for container in containers)
    assert older_images.are_among(containers) is (release not in (*since("1.6.0"), "this checkout"))
