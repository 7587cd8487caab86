"""Test that each option still works after each operation.

The tests run in order, each from the state that the previous one left.
"""

import json
from datetime import UTC, datetime, timedelta
from itertools import count

import psycopg
import pytest

from citadelle.backup import backups
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, postgres
from citadelle.clients.prometheus import Prometheus
from citadelle.databases import slots
from citadelle.deploy import containers, images
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.variables import Secret
from citadelle.recovery.dr import failback, promote
from citadelle.shared.data_paths import PGDATA, WAL_DISK
from tests.backup._repository import copied
from tests.machines._cluster import BACK_SECONDS, ensure_primary
from tests.options.conftest import ADDRESS, BUCKET
from tests.probes import audit
from tests.probes.slots import consuming
from tests.site import _ldap

SCHEMA = """
CREATE TABLE pouls (n int NOT NULL); SELECT create_hypertable('pouls', by_range('n', 2));
CREATE TABLE battement AS SELECT now() AS at;
SELECT cron.schedule('battement', '3 seconds', 'UPDATE battement SET at = now()');
"""
# Like a later Debian package, this image lacks the library version that the database loads.
LATER_TIMESCALEDB = """
FROM {}
USER 0
RUN cd /usr/lib/postgresql/17/lib && mv timescaledb-*.so timescaledb-99.0.0.so
USER postgres
"""


def until(condition, what):
    """Wait until the condition is true."""
    wait_until(lambda: None if condition() else "non", what, BACK_SECONDS, poll=1)


class Application:
    """A client that knows only the virtual address and the site's root certificate.

    ``rows`` holds the values that it has written.
    """

    def __init__(self, site, root, minio, consumer):
        self.site, self.root, self.minio, self.consumer = site, root, minio, consumer
        self.rows, self.numbers = set(), count(1)

    def sql(self, text, service="pooled", **account):
        """Run SQL, and return the first column of its result, if it has one."""
        known = self.site.parameters("mesures", "mesures", service)
        place = {"host": ADDRESS, "port": known["port"].partition(",")[0], "sslrootcert": self.root}
        with psycopg.connect(**known | place | account, autocommit=True) as session:
            cursor = session.execute(text)
            return [row[0] for row in cursor] if cursor.description else None

    def check(self, nodes=("pg1", "pg2", "pg3")):
        """Write one more row, and check that every option works with it."""
        cluster = self.site.cluster = Cluster.load(self.site.home)
        self.rows |= {*self.sql(f"INSERT INTO pouls VALUES ({next(self.numbers)}) RETURNING n")}  # noqa: S608  # a number
        person = {"user": "marie.dupont", "password": _ldap.PASSWORD}
        assert sorted(self.sql("TABLE pouls", "rw", **person)) == sorted(self.rows)
        before = self.sql("TABLE battement")
        until(lambda: self.sql("TABLE battement") > before, "Tâche de pg_cron")
        self.consumer.wait_for(self.rows)
        for node in nodes:
            self.wait_replayed(node)
            box = cluster.topology.container(node)
            assert engine.execute(box, "realpath", f"{PGDATA}/pg_wal").startswith(WAL_DISK)
        segment = self.site.sql("SELECT pg_walfile_name(pg_current_wal_lsn());")
        backups.flush(cluster)
        copied(cluster, "s3")
        assert [path for path, _ in self.minio.versions(BUCKET) if segment in path]

    def wait_replayed(self, node):
        """Wait until a node has every row."""
        asked = (self.site.cluster.topology, node, "TABLE public.pouls;")

        def rows():
            return {*map(int, postgres.run_sql(*asked, database="mesures").split())}

        until(lambda: rows() == self.rows, f"Lignes sur {node}")


@pytest.fixture(scope="session")
def application(site, authority, minio):
    """The application, with a hypertable, a pg_cron job and a consumer of its changes."""
    password = Secret(site.parameters("mesures", "cdc")["password"])
    cdc = site.cluster.with_settings(app_database="mesures", app_user="cdc", app_password=password)
    site.run("mesures", "mesures", SCHEMA)
    with consuming(cdc, "entrepot") as consumer:
        yield Application(site, str(authority.root), minio, consumer)


def test_up_enables_every_option_and_leaves_an_empty_plan(site, application):
    application.check()

    assert json.loads(site.task("plan", "--json"))["actions"] == []


@pytest.mark.parametrize("node", ["pg1", "etcd1", "haproxy1", "pgbouncer1", "pg3", "haproxy2"])
def test_no_outside_name_is_resolved(lab, site, node):
    """A DNS query is enough to leak data. The machine itself does resolve the name."""
    topology, lookup = site.cluster.topology, f"getent ahostsv4 {_ldap.NAME}. || [ $? = 2 ]"

    assert lab.hosts[topology.machine(node).name].sh(lookup)
    assert engine.execute(topology.container(node), "sh", "-c", lookup) == ""


def test_update(site, application):
    """The new images are already there, as after a bundle, and have another TimescaleDB."""
    topology = site.cluster.topology
    edition = f"{datetime.now(UTC) - timedelta(minutes=1):%Y%m%d-%H%M}"
    before = {one.image for one in containers.inspected(site.cluster).values()}
    for stage in images.available(topology):
        engine.images.tag(images.name(topology, stage), images.name(topology, stage, edition))
    image = images.name(topology, "pg", edition)
    recipe = LATER_TIMESCALEDB.format(image).encode()
    engine.cli.docker("build", f"--tag={image}", "-", stdin=recipe)

    site.task("update")

    assert before.isdisjoint(one.image for one in containers.inspected(site.cluster).values())
    application.check()


def test_rotate(site, application):
    """`rotate --all` replaces the secrets that only the cluster uses."""
    before = site.cluster.settings.replicator_password.reveal()
    site.task("rotate", "--all")

    application.check()
    assert site.cluster.settings.replicator_password.reveal() != before


def test_rebuild(site, application):
    """The rebuilt node then becomes the primary, and must have the logical slot."""
    (node,) = {"pg1", "pg2"} - {site.leader}
    site.task("node.rebuild", node, "--yes")
    application.check()
    ensure_primary(site.cluster, node)

    application.check()


def slot_alert(site):
    """Return the alert about the lost slot, whether it is pending or firing."""
    return Prometheus(site.cluster).query(
        'ALERTS{alertname="SlotLogiquePerdu",slot_name="entrepot"}'
    )


def test_pitr(site, application):
    """The restore loses the logical slot, which both the command and an alert report."""
    (moment,) = application.sql("SELECT clock_timestamp()::text")
    application.sql("TRUNCATE pouls")
    said = site.task("restore", f"--to={moment}", f"--confirm={site.cluster.name}")

    assert "(entrepot) seront perdus" in said
    until(lambda: slot_alert(site), "Alerte")
    site.task("db.slot", "entrepot", "--drop", "up")
    application.check()
    until(lambda: not slot_alert(site), "Fin de l'alerte")


def test_promote(lab, site, application):
    """The preferred datacentre loses its power, and the invalidated slot is made again."""
    slots.await_copies(site.cluster.topology, site.leader, "pg3")
    for name in ("srv1", "srv2"):
        lab.hosts[name].cut_power()
    said = site.task("dr.promote", "--confirm", promote.prepare(site.cluster, "pg3").sentence)

    assert "Les slots logiques seront invalidés (entrepot)" in said
    assert "Slots logiques invalidés : entrepot." in said
    site.task("db.slot", "entrepot", "--drop", "up")
    application.check(["pg3"])


def test_failback(lab, site, application):
    """The servers return with their old data, and failback is refused while a disk is missing."""
    lab.boot("srv1", "srv2")
    task = (
        "dr.failback",
        "--confirm",
        failback.confirmation_phrase(failback.require_takeover(site.home)),
    )
    lab.hosts["srv2"].sh("mount -t tmpfs vide /var/lib/disks")
    assert "Rien n'a été changé" in site.task(*task, code=2)
    lab.hosts["srv2"].sh("umount /var/lib/disks")
    site.task(*task)

    application.check()
    assert site.leader != "pg3"
    assert json.loads(site.task("plan", "--json"))["actions"] == []


def test_audit_is_clean_after_all_the_operations(site):
    site.task("backup", "drill.restore", "backup.check")
    audit.assert_clean(site.cluster)
