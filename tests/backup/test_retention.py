"""Test that pgBackRest expires backups on a copy of the repository whose disk is full."""

import json

from citadelle.deploy import images
from citadelle.model.topology.roles import UID, Role
from tests.backup._repository import PLACE, take
from tests.confined import Confined

FILL = f"""
cp -r /source/. {PLACE}; cat /dev/zero > {PLACE}/filler
python3 -c '
import json, shutil
from backup import jobs
from backup.repository import contents, retention
for retention.DAY_SECONDS in (86400, 0):
    jobs.make_room()
    labels = [one["label"] for one in contents.state()["backups"]]
    print(json.dumps([labels, shutil.disk_usage("{PLACE}").free]))'
"""


def test_full_repository_frees_itself(arena):
    """Only the backups that are beyond the retention are removed."""
    take(arena, "full")
    kept = [take(arena, kind)["label"] for kind in ("full", "incr")]
    options = [
        *(f"--volume={arena.name}_{p}-backup1:/source/{p}:ro" for p in ("archive", "backup")),
        f"--volume={arena.name}_conf-backup1-jobs:/etc/citadelle:ro",
        *(f"--tmpfs={PLACE}:size=2g,uid={UID[Role.MIRROR]}", "--tmpfs=/tmp"),
    ]
    copy = Confined(images.name(arena.topology, "pg"), user="pgbackrest", options=options)

    (before, _), (after, free) = map(
        json.loads, copy.run("sh", "-c", FILL, seconds=300).splitlines()
    )

    assert (len(before) > len(kept), after, free > 2**20) == (True, kept, True)
