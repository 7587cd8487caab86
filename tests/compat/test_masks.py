"""Test the masks and the encrypted dumps that each release wrote, on one PostgreSQL.

With CITADELLE_PG_IMAGE, which names a mask image, these tests build no image.
"""

import json

import pytest

from citadelle.clients import engine
from citadelle.databases.dump import encrypted, reader
from citadelle.databases.dump.source import Source
from citadelle.model.env import identity
from tests import masks, standalone, team
from tests.compat import _releases
from tests.compat._releases import since

PEOPLE = """
CREATE TABLE personnes AS
SELECT n AS id,
       'Patronyme' || chr(97 + n % 26) AS nom,
       '1' || lpad(n::text, 12, '0') AS nir,
       'FR76' || lpad(n::text, 23, '0') AS iban,
       '06' || lpad(n::text, 8, '0') AS telephone,
       'personne' || n || '@hopital.test' AS courriel,
       date '1950-01-01' + n AS naissance,
       'diagnostic ' || n AS diagnostic
FROM generate_series(1, 200) AS n;
ALTER TABLE personnes ADD PRIMARY KEY (id);
"""
READ_PEOPLE = "SELECT * FROM personnes ORDER BY id;"
MASK = """
public.personnes:
  id: key
  nom: last_name
  nir: nir
  iban: iban
  telephone: phone
  courriel: email
  naissance: {shift: id}
  diagnostic: label
"""
STAYS = """
CREATE TABLE sejours (personne int REFERENCES personnes, entree date);
INSERT INTO sejours SELECT id, naissance + 100 FROM personnes;
"""
READ_STAYS = "SELECT DISTINCT entree - naissance FROM personnes JOIN sejours ON personne = id;"
# A release's workstation runs that release's programs, which are in /tmp/RELEASE of the container.
START = """
import json, pathlib, sys
from citadelle.clients import pgbackrest
from citadelle.databases.dump.source import Source
release, container, database, *more = json.loads(sys.argv[1])
copy, path = Source(container, database), f"PYTHONPATH=/tmp/{release}"
"""
APPLY = """
from citadelle.databases.masking import job
from tests import masks
job.PROGRAM = ("env", f"{path}:/usr/lib/python3/dist-packages", *job.PROGRAM[2:])
masks.apply(copy, *more)
"""
DRAFT = """
from tests import masks
print(masks.accepted_draft(copy, persons="personnes"))
"""
DUMP = """
from citadelle.databases.sealed_writer import SealedWriter
pgbackrest.program = lambda name: ("env", path, "python3", "-S", f"/tmp/{release}/backup/{name}.py")
SealedWriter(copy, more[:1], 1767225600).write(pathlib.Path(more[1]), len)
"""


@pytest.fixture(scope="module")
def server(mask_image):
    with standalone.postgresql(mask_image) as container:
        for release in since("1.3.0"):
            _releases.install_programs(release, container, f"/tmp/{release}")
        yield Source(container, "postgres")


def run_release(release, script, copy, *more):
    arguments = json.dumps([release, copy.container, copy.database, *more])
    return _releases.python(release, "-c", START + script, arguments)


@pytest.mark.parametrize("release", since("1.4.0"))
def test_mask_gives_the_pseudonyms_that_it_gave(server, release):
    before = masks.database(server, PEOPLE)
    now = masks.database(server, PEOPLE)
    clear = masks.ask(now, READ_PEOPLE)

    run_release(release, APPLY, before, MASK)
    masks.apply(now, MASK)

    assert masks.ask(now, READ_PEOPLE) == masks.ask(before, READ_PEOPLE)
    assert set(clear).isdisjoint(masks.ask(now, READ_PEOPLE))


@pytest.mark.parametrize("release", since("1.5.0"))
def test_mask_still_names_its_table_of_persons(server, release):
    """The dates of a new table follow their person, without `--persons`."""
    copy = masks.database(server, PEOPLE)
    stored = run_release(release, DRAFT, copy)
    masks.ask(copy, STAYS)

    completed = masks.accepted_draft(copy, stored)
    masks.apply(copy, completed.replace(": todo", ": empty"))

    assert masks.ask(copy, READ_STAYS) == ["100"]


@pytest.mark.parametrize("release", since("1.3.0"))
def test_encrypted_dump_matches_its_manifest_and_has_its_rows(server, release, tmp_path):
    alice, dump = team.with_age_key(tmp_path, "alice"), tmp_path / "dpi.dump.age"
    alice.file.chmod(0o600)
    copy = masks.database(server, PEOPLE)
    run_release(release, DUMP, copy, alice.recipient.line.split()[0], str(dump))
    key = identity.from_file(str(alice.file), "--identity")

    manifest = reader.verify(dump, key, len)
    with dump.open("rb") as file, encrypted.decrypted(dump, file, key) as clear:
        sql = engine.execute(server.container, "pg_restore", "--file=-", stdin=clear.read())

    assert (manifest.database, manifest.instant.year) == (copy.database, 2026)
    assert sql.count("@hopital.test") == 200
