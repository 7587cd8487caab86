"""Test what a load says about the roles that it creates."""

from types import SimpleNamespace

import pytest

from citadelle.base.workspace import Home
from citadelle.databases import declared
from citadelle.databases.dump import dump_text
from citadelle.databases.dump.carry_over import CarryOver
from citadelle.databases.dump.dump_survey import Survey
from citadelle.model import env
from citadelle.model.catalog import Database
from citadelle.model.cluster import Cluster

DUMP = b"CREATE TABLE public.t ();\nGRANT SELECT ON public.t TO anne, lea;\n"


@pytest.mark.parametrize(
    ("family", "announced"), [((), ["anne, lea"]), (["anne"], ["lea"]), (["anne", "lea"], [])]
)
def test_roles_of_a_pg_dumpall_are_not_said_to_lose_their_login(
    tmp_path, monkeypatch, family, announced
):
    """The trial still creates them, since they do not exist yet."""
    env.create(home := Home(tmp_path))
    env.create_inventory(home)
    monkeypatch.setattr(declared, "observe", lambda *_: SimpleNamespace(roles={}))
    survey, notes = Survey.of(dump_text.read([DUMP]), script=True), []
    place = (Cluster.load(home).topology, "pg1", Database("dpi", "dpi"), survey)
    load = CarryOver(*place, same_roles=False, trusted=False, strangers=(), family=family)

    assert load.roles(notes).new == {"anne", "dpi", "lea"}
    assert notes == [f"Rôles créés, sans connexion : {names}." for names in announced]
