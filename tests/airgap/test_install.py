"""Test that dnf installs the exported RPMs on an empty host, offline, with no other repository."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
import yaml

from citadelle.base.errors import CitadelleError
from tests.airgap._rpms import Signer, Spec
from tests.airgap.conftest import Upstream

APP = Spec("app", tags=("Requires: perl", "Recommends: luxury"))
PERL = Spec("perl", "5.16")
# The distribution's build system gives this label to the packages of a module.
OLD, NEW = (
    Spec("perl", version, tags=(f"ModularityLabel: perl:{version}:1:c0ffee",))
    for version in ("5.26", "5.30")
)


def stream(spec: Spec) -> dict[str, object]:
    """Return the modules.yaml document of a stream that contains this package."""
    data = {
        "name": spec.name,
        "stream": spec.version,
        "version": 1,
        "context": "c0ffee",
        "arch": "x86_64",
        "summary": "test",
        "description": "test",
        "license": {"module": ["MIT"]},
        "artifacts": {"rpms": [f"{spec.name}-0:{spec.version}-1.noarch"]},
    }
    return {"document": "modulemd", "version": 2, "data": data}


@pytest.fixture
def modular(upstream: Upstream) -> Path:
    """An EL 8 repository with two streams of a module, of which the older is the default."""
    place = upstream.add("base", APP, OLD, NEW, Spec("luxury"))
    default = {"module": "perl", "stream": OLD.version, "profiles": {}}
    documents = [stream(OLD), stream(NEW)]
    documents += [{"document": "modulemd-defaults", "version": 1, "data": default}]
    (place / "modules.yaml").write_text(yaml.safe_dump_all(documents, explicit_start=True))
    upstream.forge.workshop.index(place)
    upstream.el = "8"
    return place


def test_downloaded_packages_install(upstream: Upstream, modular: Path) -> None:
    """With signature checks on, dnf installs from the default stream rather than the newest."""
    repository = upstream.download()

    assert upstream.forge.workshop.install(repository, "app") == ["app-1.0", "perl-5.26"]


def test_dnf_needs_the_module_description(upstream: Upstream, modular: Path) -> None:
    """This shows that the test above depends on the exported modules.yaml."""
    repository = upstream.download()
    (repository / "modules.yaml").unlink()
    shutil.rmtree(repository / "repodata")  # createrepo_c would keep the old module metadata
    upstream.forge.workshop.index(repository)

    with pytest.raises(CitadelleError, match=r"(?i)no available modular metadata"):
        upstream.forge.workshop.install(repository, "app")


def test_disabled_module_hides_no_package(upstream: Upstream, modular: Path) -> None:
    """The distribution's PostgreSQL module would hide PGDG's packages of the same names."""
    upstream.add("pgdg", PERL)
    assert upstream.names() == ["app-1.0.noarch", "perl-5.26.noarch"]
    upstream.top["modules_desactives"] = ["perl"]

    assert upstream.names() == ["app-1.0.noarch", "perl-5.16.noarch"]


def test_produced_repository_checks_signatures(
    upstream: Upstream, untrusted_signer: Signer
) -> None:
    """The offline machine's dnf must refuse a package that was replaced after the export."""
    upstream.add("base", PERL)
    upstream.wanted = ["perl"]
    repository = upstream.download()
    shutil.copyfile(upstream.forge.build(PERL, untrusted_signer), next(repository.rglob(PERL.file)))
    upstream.forge.workshop.index(repository)

    with pytest.raises(CitadelleError, match="GPG check FAILED"):
        upstream.forge.workshop.install(repository, "perl")
