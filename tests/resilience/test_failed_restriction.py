"""Test that a restriction holds on the node on which the `up` that brought it has failed."""

import pytest
import yaml

from citadelle.apply import executor
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, postgres
from citadelle.deploy import delivery
from citadelle.lab.faults.fault import FaultContext
from tests.jobs import ELSEWHERE, Jobs

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]


def test_node_that_missed_the_new_rules_refuses_the_account(arena, monkeypatch):
    jobs, roles = Jobs(arena.home), FaultContext(arena)
    jobs.add_database("narrowed")
    failed, deliver = roles.standby, delivery.deliver

    def deliver_to_the_others(cluster, image, consumers, only):
        deliver(cluster, image, [one for one in consumers if one.name != failed], only)
        raise CitadelleError(f"{failed} : disque plein")

    jobs.declare_roles(narrowed={"networks": [ELSEWHERE]})
    with monkeypatch.context() as patch:
        patch.setattr(delivery, "deliver", deliver_to_the_others)
        with pytest.raises(CitadelleError, match="disque plein"):
            # A restriction needs the consent that `up --yes` gives.
            executor.run(OperationContext(jobs.cluster), approve=lambda _plan: None)
    engine.containers.stop(roles.container(failed), grace=60)
    try:
        said = jobs.run("up", "--without", failed, "--yes")
        engine.containers.start(roles.container(failed))
        jobs.wait_members()

        assert said.count("L'accès de narrowed est restreint") == 1
        sql = f"SELECT pg_has_role('narrowed', 'citadelle_refuses_par_{failed}', 'MEMBER')"
        assert postgres.run_sql(arena.topology, roles.primary, sql).strip() == "t"
        assert not jobs.ways_in("narrowed")
    finally:
        declared = yaml.safe_load(arena.home.databases.read_text())
        del declared["roles"]["narrowed"]
        arena.home.databases.write_text(yaml.safe_dump(declared, sort_keys=False))
        jobs.run("up")
        jobs.run("db.drop", "narrowed", "--yes")
