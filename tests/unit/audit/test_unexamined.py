"""Test that no control passes, or is excused, when its subject was not examined."""

import io
import shutil
import socket
import subprocess
import tarfile
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, date, datetime, timedelta
from types import SimpleNamespace

import httpx
import psycopg
import pytest
import yaml

from citadelle.audit import reads, runner
from citadelle.audit.controls import CONTROLS, backups, known_limits, pgbouncer, roles
from citadelle.audit.deviations import Deviation
from citadelle.audit.inspection import confinement, isolation, versions, volume_files
from citadelle.audit.inspection.privileges import expected_containers
from citadelle.audit.limits import LIMITS
from citadelle.audit.runner import State
from citadelle.backup import repository
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT, Home
from citadelle.clients import engine, https, postgres, ssh, streams
from citadelle.clients.engine.images import Image
from citadelle.clients.patroni import Patroni
from citadelle.databases.drift import internal
from citadelle.databases.every_database import CLOSED, Answers, Unread
from citadelle.model.cluster import Cluster
from citadelle.model.topology import NETWORKS, Topology, inventory
from citadelle.observe import drift
from citadelle.observe.drift.poolers import Pooler
from tests.several import SEVERAL
from tests.unit import factory

BY_IDENTIFIER = {control.identifier: control for control in CONTROLS}
ACCEPTED = {name: Deviation(name, "Essai.", "moi", date.min, date.max) for name in BY_IDENTIFIER}
# These controls read only the operator's files.
LOCAL = {name for name in BY_IDENTIFIER if name.startswith("CE-")}
LOCAL |= {"PG-08", "LI-09", "LI-11", "SE-05", "SE-06"}
# These say that the default settings give them nothing to examine, or no collector to ask.
NOT_APPLICABLE = {"TL-09", "TL-10", "PG-27", "CT-30", "LI-15"}
# These ask for offenders, or for SELinux, with a command that fails if it cannot look.
EMPTY_IS_AN_ANSWER = {"PG-34", "PG-40", "PG-43", "LI-04", "CT-24"}
ON_THE_CLUSTER = sorted(BY_IDENTIFIER.keys() - LOCAL - NOT_APPLICABLE)
NOW = datetime.now(UTC)
TIMED_OUT, CONNECTED = "code 124\n", "code 0\n"
FILTER = "type filter hook output priority filter; policy drop;\n"


def verdict(identifier, cluster, exemptions=LIMITS):
    control = BY_IDENTIFIER[identifier]
    return runner.run_control("Essais", control, reads.fresh(cluster), exemptions, NOW.date())


def on_servers(machines=SEVERAL, home=factory.NOWHERE):
    return Cluster(Topology(factory.CLUSTER.settings, inventory.parse(machines)), home)


def raising(error):
    def call(*_, **__):
        raise error

    return call


def hung_up(*_):
    """Return a connection as an SSH tunnel gives it when nothing listens at the other end."""
    ours, theirs = socket.socketpair()
    theirs.close()
    return ours


@contextmanager
def empty_stream(*_, **__):
    yield io.BytesIO()


@pytest.fixture(autouse=True)
def _nothing_is_read(monkeypatch):
    """Make every command succeed without output, every list empty, and every port hang up."""
    monkeypatch.setattr(engine, "execute", lambda *_, **__: "")
    monkeypatch.setattr(engine, "names", lambda *_, **__: [])
    monkeypatch.setattr(engine.api, "call", raising(CitadelleError("moteur muet")))
    monkeypatch.setattr(engine.cli, "command", lambda *argv, **_: list(argv))
    monkeypatch.setattr(streams, "command", empty_stream)
    monkeypatch.setattr(ssh, "run", lambda *_, **__: "")
    monkeypatch.setattr(https, "connection", hung_up)
    monkeypatch.setattr(https, "request", raising(httpx.RemoteProtocolError("coupé")))
    closed = psycopg.OperationalError("server closed the connection unexpectedly")
    monkeypatch.setattr(psycopg, "connect", raising(closed))
    monkeypatch.setattr(Patroni, "leader", lambda _: "pg1")
    monkeypatch.setattr(isolation, "outside_target", lambda: ("192.0.2.1", 53))


@pytest.mark.parametrize("identifier", sorted({*ON_THE_CLUSTER} - EMPTY_IS_AN_ANSWER))
def test_control_fails_when_nothing_was_read(certified_cluster, identifier):
    assert verdict(identifier, certified_cluster).state in runner.FAILURES


# An empty list of containers is the fault that CT-01 looks for.
@pytest.mark.parametrize("identifier", [name for name in ON_THE_CLUSTER if name != "CT-01"])
def test_no_deviation_excuses_a_control_whose_reads_fail(
    monkeypatch, certified_cluster, identifier
):
    for module, name in ((engine, "execute"), (streams, "command"), (ssh, "run")):
        monkeypatch.setattr(module, name, raising(CitadelleError("conteneur figé")))

    assert verdict(identifier, certified_cluster, ACCEPTED).state is State.UNKNOWN


@pytest.fixture
def damaged(certified_cluster, tmp_path):
    """Return a copy of a valid cluster, whose files the test may damage."""
    shutil.copytree(certified_cluster.home.path, tmp_path / "home")
    return factory.cluster(Home(tmp_path / "home"))


@pytest.mark.parametrize("identifier", ["CE-02", "CE-03", "CE-05", "CE-06", "CE-07"])
def test_unreadable_certificate_is_named(damaged, identifier):
    (damaged.home.pki / "dcs-client" / "operator.crt").write_text("")

    found = verdict(identifier, damaged)

    assert (found.state, "dcs-client/operator.crt" in found.seen) == (State.UNKNOWN, True)
    assert verdict("CE-01", damaged).state is State.FAILING


def test_authority_key_that_cannot_be_searched_for_is_named(monkeypatch, damaged):
    (damaged.home.pki / "server" / "ca.key").unlink()
    monkeypatch.setattr(volume_files, "delivered", lambda _: {})
    monkeypatch.setattr(volume_files, "secrets_in_data", lambda _: ())

    found = verdict("SE-11", damaged)

    assert (found.state, "autorité server" in found.seen) == (State.UNKNOWN, True)


def test_reader_of_volumes_that_prints_nothing_is_unverifiable(monkeypatch, certified_cluster):
    monkeypatch.setattr(volume_files, "_reader", lambda *_: [])

    assert verdict("SE-09", certified_cluster).state is State.UNKNOWN


# --- Known limits ---------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("refusal", "state"),
    [
        ("channel binding is required, but server did not offer…", State.KNOWN_LIMIT),
        ("FATAL:  no such database: app", State.UNKNOWN),
    ],
)
def test_limit_on_channel_binding_covers_no_other_refusal(monkeypatch, refusal, state):
    monkeypatch.setattr(known_limits, "refused", lambda *_, **__: refusal)

    assert verdict("LI-13", factory.CLUSTER).state is state


def test_limit_on_etcd_does_not_cover_an_unknown_version(monkeypatch):
    monkeypatch.setattr(versions, "inside", lambda *_: "etcd-server\t\n")

    assert verdict("LI-07", factory.CLUSTER).state is State.UNKNOWN


@pytest.mark.parametrize(("folder", "fails"), [("absent", True), ("/var/lib/wal", False)])
def test_only_the_folder_of_the_wal_may_be_missing(tmp_path, folder, fails):
    argv = ["sh", "-c", known_limits.LIST_UNENCRYPTED, "sh", tmp_path, folder]

    done = subprocess.run(argv, cwd=tmp_path, capture_output=True, check=False)

    assert bool(done.returncode) is fails


# --- PostgreSQL and PgBouncer ---------------------------------------------------------------------


def test_deviation_does_not_excuse_an_unread_database(monkeypatch, certified_cluster):
    answers = Answers({"postgres": "", "app": "extension dblink\n"}, [Unread("paie", CLOSED)])
    monkeypatch.setattr(roles, "in_databases", lambda *_: answers)

    found = verdict("PG-36", certified_cluster, ACCEPTED)

    assert found.state is State.UNKNOWN
    assert "« paie » n'a pas été lue" in found.seen
    assert "app : extension dblink" in found.seen


@pytest.mark.parametrize(
    ("rows", "state"), [((), State.FAILING), (("marie : pgaudit.log=all",), State.CONFORMING)]
)
def test_declared_dba_must_be_seen(monkeypatch, certified_cluster, rows, state):
    monkeypatch.setattr(roles, "sql", lambda *_: rows)
    cluster = factory.cluster(certified_cluster.home, databases="roles: {marie: {dba: oui}}")

    assert verdict("PG-43", cluster).state is state


@pytest.mark.parametrize(
    ("current", "applied", "held", "state"),
    [
        (True, True, False, State.CONFORMING),
        (False, True, False, State.UNKNOWN),
        (True, False, False, State.UNKNOWN),
        (True, True, True, State.UNKNOWN),
    ],
    ids=["compared", "earlier schema", "nothing applied", "pooler held"],
)
def test_drift_must_have_been_compared(monkeypatch, current, applied, held, state):
    """In the last three cases, the readers of drift leave out a part without an error."""
    digest = internal.schema_digest(factory.CLUSTER.settings) if current else "ancien"
    reading = (digest, None, SimpleNamespace(applied=applied))
    pooler = Pooler("pgbouncer1", held, {}, [], [], active=True)
    monkeypatch.setattr(roles, "leader", lambda _: "pg1")
    monkeypatch.setattr(postgres, "run_sql", lambda *_: "")
    monkeypatch.setattr(roles.catalog_drift, "parse", lambda _: reading)
    for reader in ("read", "of"):
        monkeypatch.setattr(roles.catalog_drift, reader, lambda *_: [])
    monkeypatch.setattr(drift, "runtime", lambda _: drift.Runtime(poolers=[pooler]))

    assert verdict("PG-44", factory.CLUSTER).state is state


def test_pooler_without_a_pool_is_unverifiable(monkeypatch):
    monkeypatch.setattr(pgbouncer, "inside", lambda *_: "[databases]\n")
    monkeypatch.setattr(pgbouncer, "configuration", lambda *_: pgbouncer.RESET_QUERY)
    monkeypatch.setattr(pgbouncer, "resets", lambda *_: "on")

    assert verdict("PB-09", factory.CLUSTER).state is State.UNKNOWN


# --- Backups --------------------------------------------------------------------------------------


def backup(days):
    moment = NOW - timedelta(days)
    return repository.Backup("F", "full", moment, moment, 1, 1, 1, 1, error=False)


@pytest.mark.parametrize(
    ("command", "state"),
    [("/bin/true", State.FAILING), (None, State.CONFORMING)],
    ids=["other", "delivered"],
)
def test_archive_command_is_read(monkeypatch, command, state):
    delivered = (ROOT / "tests/unit/golden/pg1/patroni.yml").read_text(encoding="utf-8")
    found = yaml.safe_load(delivered)["postgresql"]["parameters"] | {"archive_timeout": "60"}
    found["archive_command"] = command or found["archive_command"]
    monkeypatch.setattr(backups, "parameters", lambda *_: found)

    assert verdict("SA-01", factory.CLUSTER).state is state


@pytest.mark.parametrize(("silences", "state"), [(1, State.CONFORMING), (3, State.UNKNOWN)])
def test_archiving_is_unknown_while_the_primary_is_silent(
    monkeypatch, certified_cluster, silences, state
):
    sound = repository.Repository((backup(0),), (), NOW)
    answers = iter([*[replace(sound, silent_primary="pg1")] * silences, sound])
    monkeypatch.setattr(repository, "observe", lambda *_: next(answers))

    assert verdict("SA-02", certified_cluster).state is state


@pytest.mark.parametrize(
    ("kept", "state"),
    [((), State.FAILING), ((backup(40),), State.FAILING), ((backup(1),), State.CONFORMING)],
    ids=["no backup", "old backup", "first month"],
)
def test_repository_without_a_drill_passes_only_in_its_first_month(monkeypatch, kept, state):
    monkeypatch.setattr(repository, "observe", lambda *_: repository.Repository(kept, (), NOW))

    assert verdict("SA-03", factory.CLUSTER).state is state


def test_cluster_without_a_repository_has_restored_nothing():
    found = verdict("SA-03", on_servers(SEVERAL.replace("backup1: {},", "")))

    assert (found.state, found.seen) == (State.FAILING, backups.NO_REPOSITORY)


# --- Images ---------------------------------------------------------------------------------------


@pytest.fixture
def other_image_on_srv2(monkeypatch, certified_cluster):
    """Return a cluster whose second server runs an image that the operator does not have."""
    cluster = on_servers(home=certified_cluster.home)
    ours = Image("1", {"base": "debian@sha256:1"}, ("a",))
    other = Image("2", {"base": "debian:latest"}, ("b",), variables=("JETON",))
    described = {}
    for row in expected_containers(cluster.topology):
        image_id = cluster.topology.there("sha256:1", row.name)
        container = SimpleNamespace(image=row.image, image_id=image_id)
        described[row.name] = SimpleNamespace(container=container)
    monkeypatch.setattr(confinement, "inspected", lambda _: described)
    monkeypatch.setattr(engine.images, "identifiers", lambda _: {})
    monkeypatch.setattr(
        engine.images, "get", lambda name: other if engine.where(name).name == "srv2" else ours
    )
    return cluster


@pytest.mark.parametrize(("identifier", "said"), [("CT-20", "(srv2)"), ("CT-21", "debian:latest")])
def test_images_are_read_on_each_server(other_image_on_srv2, identifier, said):
    found = verdict(identifier, other_image_on_srv2)

    assert (found.state, said in found.seen) == (State.FAILING, True)


def test_layers_that_only_a_server_has_are_searched(monkeypatch, other_image_on_srv2):
    secret = factory.CLUSTER.settings.app_password.reveal().encode()
    saved = []

    @contextmanager
    def save(argv):
        saved.append(engine.where(argv[-1]).name)
        content = secret if saved[-1] == "srv2" else b"rien"
        member, stream = tarfile.TarInfo("couche"), io.BytesIO()
        member.size = len(content)
        with tarfile.open(fileobj=stream, mode="w") as archive:
            archive.addfile(member, io.BytesIO(content))
        yield io.BytesIO(stream.getvalue())

    monkeypatch.setattr(streams, "command", save)

    assert verdict("SE-01", other_image_on_srv2).seen == "APP_PASSWORD trouvé dans image, couche"
    assert saved == [inventory.HERE.name, "srv2"]


def test_engine_that_lists_no_container_is_unverifiable(monkeypatch, other_image_on_srv2):
    monkeypatch.setattr(engine, "described", lambda *_: "[]")
    monkeypatch.setattr(engine.images, "history", lambda _: [])

    assert verdict("SE-02", other_image_on_srv2).state is State.UNKNOWN


# --- Egress ---------------------------------------------------------------------------------------


@pytest.fixture
def egress(monkeypatch):
    """Make every container's connection time out; record the targets, and give the filters."""
    found = SimpleNamespace(tried={}, unfiltered="")

    def execute(container, *argv):
        if argv[0] == "nft":
            return "" if container == f"citadelle-{found.unfiltered}" else FILTER
        found.tried.setdefault(container.removeprefix("citadelle-"), argv[-2])
        return TIMED_OUT

    monkeypatch.setattr(engine, "execute", execute)
    return found


@pytest.mark.parametrize(
    ("unfiltered", "state"), [("", State.CONFORMING), ("pg2-log", State.FAILING)]
)
def test_firewall_of_the_host_does_not_hide_a_missing_filter(egress, unfiltered, state):
    egress.unfiltered = unfiltered

    assert verdict("CT-15", factory.CLUSTER).state is state


def test_filter_that_the_audit_expects_is_the_keeper_s():
    assert isolation.CLOSED_OUTPUT in (ROOT / "docker/log/keep").read_text(encoding="utf-8")


@pytest.mark.parametrize(("between", "target"), [(CONNECTED, "13"), (TIMED_OUT, "11")])
def test_containers_try_an_address_that_answers_their_server(monkeypatch, egress, between, target):
    """A site's firewall may close SSH between its servers."""
    monkeypatch.setattr(
        ssh, "run", lambda machine, command: CONNECTED if machine.address in command else between
    )

    assert verdict("CT-15", on_servers()).state is State.CONFORMING
    assert egress.tried["pg1-net"] == f"198.18.0.{target}"


@pytest.mark.usefixtures("egress")
@pytest.mark.parametrize("output", [TIMED_OUT, "bash: not found\ncode 127\n"])
def test_egress_is_unverifiable_if_nothing_answers_the_server(monkeypatch, output):
    monkeypatch.setattr(ssh, "run", lambda *_: output)

    assert verdict("CT-15", on_servers()).state is State.UNKNOWN


def test_router_of_the_operator_proves_nothing_about_a_server(monkeypatch, egress):
    first_server = SEVERAL[: SEVERAL.index("  srv2:")].replace(", remote", "")
    opened = SimpleNamespace(name="réseau", internal=False, closed=False, needs_filter=False)
    monkeypatch.setattr(isolation, "described", lambda _: [(name, opened) for name in NETWORKS])

    found = verdict("CT-15", on_servers(first_server))

    assert (found.state, "a une sortie" in found.seen) == (State.FAILING, True)
    assert "192.0.2.1" not in egress.tried.values()
