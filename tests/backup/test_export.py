"""Test that the disk written by `invoke backup.export` and the vault are enough to restore."""

from unittest.mock import Mock

import pytest

from citadelle.backup import export
from citadelle.backup.export import ExportSet
from citadelle.base.progress import Steps
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import owned
from citadelle.deploy import images
from citadelle.deploy.images import image_build
from citadelle.observe import status
from citadelle.recovery.restore import in_place, side_copy
from citadelle.recovery.restore.copies import Request
from tests.backup._repository import burn, refused, sql, take
from tests.busy._operations import succeed

UNKEPT = "ne sont gardées nulle part"


@pytest.fixture(scope="module")
def disk(arena, tmp_path_factory):
    """Return an export that was interrupted once, with rows that are only in its WAL."""
    place, add = tmp_path_factory.mktemp("disque é"), ExportSet.add
    arena.home.kept_images.unlink(missing_ok=True)
    assert UNKEPT in succeed(arena, "doctor")
    take(arena, "incr")
    sql(arena, "CREATE TABLE exported AS SELECT generate_series(1, 1000) AS n")

    def few(self, *arguments):
        if len(self.files) == 5:
            raise KeyboardInterrupt
        add(self, *arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ExportSet, "add", few)
        with pytest.raises(KeyboardInterrupt):
            export.write(arena, place, Steps())
    succeed(arena, "backup.export", "--to", str(place))
    sql(arena, "DROP TABLE exported")
    return place


def test_doctor_knows_that_the_images_are_kept(arena, disk):
    """The interrupted export was resumed, so the disk holds only one."""
    assert UNKEPT not in succeed(arena, "doctor")
    assert len([*disk.iterdir()]) == 1


@pytest.mark.essential
def test_table_comes_back_beside_a_repository_that_stays(arena, disk):
    """The first attempt names a damaged file, and the second succeeds once it is repaired."""
    task = ("restore", "--aside", "--from", str(disk), "--to", "dernier", "--table", "exported")
    file = next(disk.glob("*/depot/backup/main/*/bundle/1"))
    whole = file.read_bytes()
    file.write_bytes(whole[:-1] + bytes([whole[-1] ^ 1]))
    assert "bundle/1 est abîmé" in refused(arena, *task)
    file.write_bytes(whole)

    succeed(arena, *task)

    assert (sql(arena, "SELECT count(*) FROM exported"), side_copy.exists(arena)) == (1000, False)
    assert "garde déjà des sauvegardes" in refused(arena, "backup.fetch", "--from", str(disk))


def test_everything_burnt_and_no_image_is_built(arena, disk, monkeypatch):
    """A restore may happen years later, without Internet access."""
    burn(arena)
    assert "invoke restore --to dernier" in " ".join(refused(arena, "up").split())
    assert not owned(arena, "volume")
    names = images.available(arena.topology).values()
    engine.cli.docker("image", "rm", "--no-prune", *names)
    monkeypatch.setattr(image_build, "_make", Mock(side_effect=AssertionError("built")))

    in_place.run(arena, Request(export=disk), lambda _: None, Steps())

    assert sql(arena, "SELECT count(*) FROM exported") == 1000
    assert status.observe(arena).problems() == []
    sql(arena, "DROP TABLE exported")
