"""Compare the rendered templates of ``config/`` with golden files that are reviewed in diffs.

After a change of a template: ``pytest tests/unit/deploy/test_render.py --write-golden``.
"""

from __future__ import annotations

import re

import pytest
import yaml
from jinja2 import UndefinedError

from citadelle.base.workspace import ROOT
from citadelle.deploy import render
from citadelle.model.cluster import Cluster
from citadelle.model.topology.roles import OPERATOR, Container
from citadelle.observe import show
from tests.laboratory import CONTAINERS
from tests.unit import factory
from tests.unit.factory import CLUSTER
from tests.unit.test_comments import COMMENTED

GOLDEN = ROOT / "tests" / "unit" / "golden"
FINGERPRINT = "0123456789abcdef"
COMMENT = ("#", ";;", "--")
READERS = {container.name: container for container in (*CONTAINERS, OPERATOR)}
# These cover the main roles, with both a local and a remote PostgreSQL.
SHOWN = (
    *("etcd1", "pg1", "pg3", "pg1-gw", "pg1-net", "pg1-log", "etcd1-net"),
    *("haproxy1", "pgbouncer1-net", "pgbouncer1", "tools"),
)
FILES = [(name, file) for name in SHOWN for file in render.TEMPLATES[READERS[name].role]]
EVERY = [(name, file) for name in READERS for file in render.TEMPLATES[READERS[name].role]]
# test_comments.py checks each comment of the other files.
COUNTED = [row for row in EVERY if render.TEMPLATES[READERS[row[0]].role][row[1]] not in COMMENTED]
# pg3 is in another datacentre, with its own rank: its golden file shows what that changes.
REMOTE = {"pg3": {"datacenter": "dc2", "priority": 10}}


def rendered(name: str, file: str) -> str:
    """Render one file of the cluster under test."""
    return render.files(factory.topology(**REMOTE), READERS[name], FINGERPRINT)[file]


@pytest.mark.parametrize(("name", "file"), FILES)
def test_file_is_as_reviewed(name: str, file: str, *, write_golden: bool) -> None:
    """Every change of what a component reads shows in a diff."""
    golden = GOLDEN / name / file
    if write_golden:
        golden.parent.mkdir(parents=True, exist_ok=True)
        golden.write_text(rendered(name, file), encoding="utf-8")

    assert rendered(name, file) == golden.read_text(encoding="utf-8")


def test_no_golden_file_is_left_over() -> None:
    """A golden file that nothing renders would prove nothing."""
    found = {path.relative_to(GOLDEN).as_posix() for path in GOLDEN.rglob("*") if path.is_file()}

    assert found == {f"{name}/{file}" for name, file in FILES}


@pytest.mark.parametrize(("name", "file"), EVERY)
def test_file_starts_with_what_it_is(name: str, file: str) -> None:
    """An operator who opens the file in a container sees its name on the first line."""
    first = rendered(name, file).splitlines()[0]

    assert first.lstrip("#;- ").startswith(f"{file} : ")


@pytest.mark.parametrize(("name", "file"), COUNTED)
def test_comments_are_kept(name: str, file: str) -> None:
    """A file has at least as many comment lines as its template."""
    template = (ROOT / "config" / render.TEMPLATES[READERS[name].role][file]).read_text()
    # Ignore the blocks that need an extension, a logical slot, a load balancer or archives.
    template = re.sub(
        r"(?s){% if [^%]*(preloaded|logical|balancers|archived)[^%]*%}.*?{% endif %}", "", template
    )
    # Also ignore those that need an LDAP directory or a DBA.
    template = re.sub(r"(?s){% if [^%]*(ldap|dba)_[^%]*%}.*?{% endif %}", "", template)
    # And those that need a second monitoring node.
    template = re.sub(r"(?s){% for peer in peers %}.*?{% endfor %}", "", template)
    comments = [line.lstrip().startswith(COMMENT) for line in template.splitlines()]
    kept = [line.lstrip().startswith(COMMENT) for line in rendered(name, file).splitlines()]

    assert sum(kept) >= sum(comments) > 0


@pytest.mark.parametrize(("name", "file"), [row for row in EVERY if row[1].endswith(".yml")])
def test_yaml_is_readable(name: str, file: str) -> None:
    """An indentation error must be caught before it reaches a container."""
    assert isinstance(yaml.safe_load(rendered(name, file)), dict)


def test_dynamic_configuration_is_readable() -> None:
    """It is the same YAML on its own and inside patroni.yml."""
    alone = yaml.safe_load(render.dynamic_configuration(CLUSTER.topology))

    assert yaml.safe_load(rendered("pg1", "patroni.yml"))["bootstrap"]["dcs"] == alone


def test_undefined_name_is_an_error() -> None:
    """A missing value must never be rendered as an empty string."""
    with pytest.raises(UndefinedError, match="'digest' is undefined"):
        render.template("postgresql/schema.sql.j2", s=CLUSTER.settings)


def test_rendering_is_repeatable() -> None:
    """Otherwise each ``invoke up`` would replace every container."""
    again = render.files.__wrapped__  # bypass the cache

    assert again(CLUSTER.topology, READERS["haproxy1"], FINGERPRINT) == render.files(
        CLUSTER.topology, READERS["haproxy1"], FINGERPRINT
    )


def test_haproxy_never_reads_its_password() -> None:
    """Its file holds only a hash, which cannot be used to log in."""
    password = CLUSTER.settings.haproxy_admin_password.reveal()

    assert password not in rendered("haproxy1", "haproxy.cfg")


@pytest.mark.parametrize("reader", READERS.values(), ids=lambda c: c.name)
def test_what_is_shown_hides_every_secret(certified_cluster: Cluster, reader: Container) -> None:
    """``invoke render`` may be copied into a ticket."""
    text = show.rendered(certified_cluster, reader.name, "")

    assert [n for n, s in CLUSTER.settings.secrets().items() if s.reveal() in text] == []
