"""Test the conversion of the records that earlier releases left on a cluster."""

import shutil

from citadelle.base.workspace import Home
from citadelle.deploy import compose
from citadelle.deploy.migration import records
from tests.unit import factory


def test_images_of_1_4_0_all_have_the_tag_of_the_set(certified_cluster, tmp_path):
    home = Home(shutil.copytree(certified_cluster.home.path, tmp_path / "home"))
    cluster = factory.cluster(home)
    home.compose_env.write_text(f"CLUSTER_NAME={cluster.name}\nIMAGE_TAG=abc\n")

    assert compose.image(cluster, "pod") == f"{cluster.name}/pod:abc"


def test_current_variables_are_unchanged(certified_cluster):
    variables = compose.wanted(certified_cluster)

    assert [*records.compose_variables(variables).items()] == [*variables.items()]


def test_restore_that_1_2_0_began_reads_the_first_stanza():
    later = {"label": "F", "stanzas": ["main-20270101-000000"]}

    assert records.restore_plan({"label": "F"}) == {"label": "F", "stanzas": ["main"]}
    assert records.restore_plan(later) == later


def test_load_that_1_2_0_kept_still_knows_its_foreign_servers():
    stored = {"rows": 3, "present": [["SCHEMA", "soins"], ["SERVER", "labo"]]}
    converted = {"rows": 3, "present": [["SCHEMA", "soins"], ["FOREIGN SERVER", "labo"]]}

    assert records.kept_load(stored) == records.kept_load(converted) == converted
    assert records.kept_load({}) == {}
