"""Test backup exports on an untrusted disk, and exports that belong to another repository."""

import io

import pytest

from citadelle.backup.export import MANIFEST, ExportSet
from citadelle.base.errors import CitadelleError
from citadelle.model.parsing.variables import Secret

KEY, NAME = Secret("la-clé-du-dépôt"), "depot/backup/main/1/bundle/1"


@pytest.fixture
def unsealed_export(tmp_path):
    """Return an unsealed export that holds one file."""
    found = ExportSet.resumed(tmp_path / "one")
    found.add(NAME, 5.5, io.BytesIO(b"abc"), print)
    return found


def test_only_a_sealed_export_of_this_key_opens(unsealed_export, tmp_path):
    """The path may be the export's folder or the disk that holds it."""
    with pytest.raises(CitadelleError, match="aucun export terminé"):
        ExportSet.opened(tmp_path, KEY)
    unsealed_export.seal([KEY], print)

    for place in (tmp_path, unsealed_export.folder):
        assert [*ExportSet.opened(place, KEY).read(NAME)] == [b"abc"]
    with pytest.raises(CitadelleError, match="autre BACKUP_KEY"):
        ExportSet.opened(tmp_path, Secret("une autre"))
    (unsealed_export.folder / MANIFEST).write_text("")
    with pytest.raises(CitadelleError, match="manifeste modifié"):
        ExportSet.opened(tmp_path, KEY)


def test_what_the_disk_spoilt_is_written_again(unsealed_export):
    """The export cannot be sealed while the file is damaged."""
    assert ExportSet.resumed(unsealed_export.folder).files == unsealed_export.files
    unsealed_export.path(NAME).write_bytes(b"abd")
    with pytest.raises(CitadelleError, match="abîmé"):
        unsealed_export.seal([KEY], print)

    assert ExportSet.resumed(unsealed_export.folder).files == {}


@pytest.mark.parametrize(
    "name", ["../x", "depot/backup/main/../../../../x", MANIFEST, "depot/backup/main/link/x"]
)
def test_path_outside_the_export_is_refused(unsealed_export, tmp_path, name):
    """A symbolic link on the disk cannot lead out of the export either."""
    (unsealed_export.folder / "depot/backup/main/link").symlink_to(tmp_path)
    with pytest.raises(CitadelleError, match="refusé"):
        unsealed_export.add(name, 0, io.BytesIO(b"abc"), print)
