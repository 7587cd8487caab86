"""Test that Tryton works on a masked dump of its database, on one PostgreSQL.

With CITADELLE_PG_IMAGE and CITADELLE_APPLICATIONS_IMAGE, this test needs no cluster.
"""

import os
import re
import secrets
from dataclasses import replace
from pathlib import Path

import pytest

from citadelle.clients import engine
from citadelle.clients.oneoff.confined import Volume
from citadelle.databases.dump.source import Source
from tests import masks, standalone
from tests.applications import _image, _server
from tests.applications._applications import Login, Tryton

pytestmark = pytest.mark.slow

USERS = [
    {"name": f"Quitterine Zorglub {n}", "login": f"agent{n}", "email": f"zorglub{n}@chu.test"}
    for n in range(20)
]
# The draft gives the users' names, addresses and dates their rules.
MASK = """\
res_user:
  id: key
  login: {keep, intended: true}
  password_hash: {keep, intended: true}
ir_session: empty
"""
RELOAD = "createdb -O tryton recette && pg_dump -Fc production | pg_restore -e -d recette"


class SocketLogin(Login):
    """A login through the Unix socket that both containers share."""

    def uri(self, database):
        return f"postgresql://{self.user}@/{database}"


@pytest.fixture
def servers(request):
    """PostgreSQL, and the container of the applications."""
    image = os.environ.get("CITADELLE_APPLICATIONS_IMAGE")
    image = image or _image.ensure(request.getfixturevalue("arena").settings)
    sockets = Volume(f"citadelle-sockets-{secrets.token_hex(4)}", "/run/postgresql")
    try:
        with (
            standalone.postgresql(standalone.pg_image(request), sockets=sockets) as name,
            _server.running(f"{name}-tryton", image, Path(os.devnull), sockets) as server,
        ):
            yield Source(name, "postgres"), server
    finally:
        engine.cli.docker("volume", "rm", "--force", sockets.name)


def users(tryton, method, *parameters):
    return tryton.call(tryton.path, f"model.res.user.{method}", *parameters, {}, **tryton.session)


def mask_of(copy):
    """Return the accepted draft, with what Tryton's operator would change in it."""
    text = masks.accepted_draft(copy, MASK, "res_user")
    # The texts and the documents of the other tables define the application itself.
    text = re.sub(r": (todo|empty|label)  #", ": {keep, intended: true}  #", text)
    # No foreign key declares these references.
    return re.sub(r"(create_uid|write_uid): (keep|\{keep.*?\})", r"\1: {key: res_user.id}", text)


def test_tryton_starts_finds_a_user_and_creates_one(servers):
    postgres, server = servers
    postgres.ask("CREATE ROLE tryton LOGIN; CREATE DATABASE production OWNER tryton;")
    production, copy = Tryton(server), replace(postgres, database="production")
    production.install(SocketLogin("tryton", "", "", "production"))
    real_ids = users(production, "create", USERS)

    masks.apply(copy, mask_of(copy))
    engine.execute(postgres.container, "bash", "-o", "pipefail", "-c", RELOAD)
    tryton = Tryton(server)
    tryton.start(SocketLogin("tryton", "", "", "recette"))

    assert b"zorglub" not in b"".join(replace(copy, database="recette").dump()).lower()
    ids = users(tryton, "search", [["login", "like", "agent%"]], 0, None, None)
    assert len(ids) == len(USERS)
    assert set(ids) != set(real_ids)
    (user,) = users(tryton, "read", ids[:1], ["name", "email", "create_uid.login"])
    assert user["email"].endswith("@example.org")
    assert user["create_uid."]["login"] == "admin"
    assert user["id"] in users(tryton, "search", [["name", "=", user["name"]]], 0, None, None)
    (new,) = users(tryton, "create", [{"name": "Essai", "login": "essai"}])
    assert users(tryton, "search", [["login", "=", "essai"]], 0, None, None) == [new]
