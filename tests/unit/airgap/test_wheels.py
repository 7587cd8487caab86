"""`invoke airgap.wheels` replaces its folder, and so refuses one that holds other files."""

import pytest

from citadelle.airgap import wheels
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from tests.unit import factory


@pytest.fixture
def folder(monkeypatch, tmp_path):
    """Return the folder of an earlier run, and make the next run write a single wheel."""

    def gather(target, *_):
        (target / "py3.11").mkdir(parents=True)
        (target / "py3.11/new.whl").touch()

    monkeypatch.setattr(wheels.image_build, "wheels", lambda *_: None)
    monkeypatch.setattr(wheels, "gather", gather)
    for name in ("py3.11", "patroni", "patroni-el/py3.12"):
        (tmp_path / "usb" / name).mkdir(parents=True)
    (tmp_path / "usb/py3.11/old.whl").touch()
    return tmp_path / "usb"


def test_earlier_wheels_are_replaced(folder):
    wheels.run(factory.cluster(), str(folder), Steps())

    assert [path.name for path in folder.rglob("*.whl")] == ["new.whl"]


@pytest.mark.parametrize("name", ["notes.txt", ".env", "dossiers/patient.pdf"])
def test_folder_with_other_files_is_left_alone(folder, name):
    """For example, --to may name the root of a removable disk."""
    (folder / name).parent.mkdir(exist_ok=True)
    (folder / name).write_text("à garder")

    with pytest.raises(CitadelleError, match="dossier neuf ou vide"):
        wheels.run(factory.cluster(), str(folder), Steps())
    assert (folder / name).read_text() == "à garder"
