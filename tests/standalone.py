"""Run one PostgreSQL that is set up like a restored copy, in a container without a network."""

import os
import secrets
from contextlib import contextmanager

from citadelle.base.waiting import wait_until
from citadelle.base.workspace import PACKAGE, ROOT
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import UNLISTED, Bind, Confined, Tmpfs, Volume
from citadelle.clients.oneoff.jobs import PROGRAMS_FOLDER
from citadelle.deploy.images import image_build
from citadelle.model.topology.roles import UID, Role
from citadelle.shared.data_paths import PGDATA

START = f"""
initdb --no-sync --auth=trust --encoding=UTF8 {PGDATA}/main > /dev/null
exec postgres.distrib -D {PGDATA}/main --hot-standby=off --fsync=off --max-prepared-transactions=2
"""
# The checkout's programs need its shared package, which may be newer than the image's.
SHARED = Bind(str(PACKAGE / "shared"), f"{PROGRAMS_FOLDER}/citadelle/shared", read_only=True)


def pg_image(request):
    """Return the image that CITADELLE_PG_IMAGE names, or else the test cluster's `mask`."""
    given = os.environ.get("CITADELLE_PG_IMAGE")
    return given or image_build.provide(request.getfixturevalue("arena"), "mask")


@contextmanager
def postgresql(image, start=START, more_mounts=(), sockets=None):
    """Yield the name of the container, which runs this checkout's docker/backup.

    ``sockets`` is a volume for /run/postgresql, through which another container can connect.
    """
    name = f"citadelle-standalone-{secrets.token_hex(4)}"
    code = Bind(str(ROOT / "docker/backup"), f"{PROGRAMS_FOLDER}/backup", read_only=True)
    sockets = sockets or Tmpfs("/run/postgresql", UID[Role.COPY])
    scratch = Tmpfs("/tmp", UID[Role.COPY])
    mounts = [code, SHARED, Volume("", PGDATA), scratch, sockets, *more_mounts]
    server = Confined(image, user="postgres", mounts=mounts, labels=UNLISTED)
    server.detach(name, "sh", "-euc", start)

    def starting():
        return engine.execute(name, "sh", "-c", "pg_isready -q || echo starting") or None

    try:
        wait_until(starting, "PostgreSQL", 120)
        yield name
    finally:
        engine.cli.docker("rm", "--force", "--volumes", name)
