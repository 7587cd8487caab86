"""A cluster with every option enabled, on three hardened servers; srv1 runs Podman."""

import shutil

import pytest

from citadelle import pki
from citadelle.apply.components import teardown
from citadelle.clients import engine
from citadelle.deploy import images
from citadelle.lab import sandbox
from citadelle.model import env
from citadelle.model.cluster import Cluster
from tests.authority import Site as Authority
from tests.backup import _minio
from tests.databases._site import Site
from tests.machines._cluster import accept_unencrypted, invoke, open_firewalls, servers
from tests.machines._laboratory import NETWORK, OPERATOR
from tests.machines._server import DOCKER
from tests.operator import change_env
from tests.several import SEVERAL
from tests.site import _dns, _ldap

PURPOSE, BUCKET = "options", "sauvegardes"
ADDRESS = str(NETWORK[100])
DATABASES = """
databases:
  mesures:
    extensions: [pg_cron, timescaledb]
    slots: {entrepot: {role: cdc, plugin: test_decoding}}
roles:
  marie.dupont: {ldap: oui, databases: {mesures: read-only}}
"""


@pytest.fixture(scope="session")
def lab(tmp_path_factory):
    """The servers, whose DNS is on this machine."""
    names = {"srv1": DOCKER, "srv2": (), "srv3": ()}
    with servers(names, tmp_path_factory) as found:
        for host in found.hosts.values():
            host.sh(f"echo nameserver {OPERATOR} > /etc/resolv.conf")
        yield found


@pytest.fixture(scope="session")
def minio(lab, tmp_path_factory):
    """A MinIO server on the servers' network, with a locked bucket."""
    with _minio.running(tmp_path_factory.mktemp("minio"), str(OPERATOR)) as server:
        assert server.ask("PUT", BUCKET, "", "x-amz-bucket-object-lock-enabled: true")[0] == 200
        server.lock(BUCKET, "COMPLIANCE")
        yield server


@pytest.fixture(scope="session")
def authority(tmp_path_factory):
    """The site's certificate authority."""
    return Authority(tmp_path_factory.mktemp("autorite") / "site")


@pytest.fixture(scope="session")
def described(minio):
    """The cluster's files, with the LDAP server that they name running."""
    home = sandbox.home(PURPOSE)
    shutil.rmtree(home.path, ignore_errors=True)
    env.create(home, sandbox.overrides(PURPOSE))
    disk = "disks: {wal: /var/lib/disks}, priority:"
    home.machines.write_text(SEVERAL.replace("priority:", disk))
    accept_unencrypted(home)
    with _ldap.running(Cluster.load(home), str(OPERATOR)) as ldap:
        (home.path / _ldap.SEARCH["LDAP_CA"]).write_text(ldap.authority())
        change_env(home, LDAP_ADDRESS=_ldap.NAME, **_ldap.SEARCH)
        change_env(home, VIRTUAL_ADDRESS=f"{ADDRESS}/{NETWORK.prefixlen}")
        change_env(home, PG_EXTENSIONS="cron,timescaledb")
        minio.describe(home, BUCKET)
        change_env(home, BACKUP_S3_ADDRESS=_minio.NAME)
        home.databases.write_text(DATABASES)
        yield Cluster.load(home)


@pytest.fixture(scope="session")
def prepared(lab, described, authority, tmp_path_factory):
    """The cluster with the site's certificates and prepared machines.

    The teardown restores the checkout's image edition.
    """
    edition, requests = images.current_edition(), tmp_path_factory.mktemp("demandes") / "csr"
    invoke(described, "certs", "certs.request", f"--to={requests}")
    invoke(described, "certs.import", f"--file={authority.pkcs7(authority.answer(requests))}")
    open_firewalls(lab, described)
    invoke(described, "machines.prepare", "--yes")
    yield described
    images.EDITION.write_text(edition)
    teardown.remove_images(described.name, pki.fingerprint(described.home))


@pytest.fixture(scope="session")
def dns(prepared, tmp_path_factory):
    """A DNS server that resolves the names of the LDAP server and of MinIO."""
    invoke(prepared, "build")
    image, here = "citadelle-essai-dns", [str(OPERATOR)]
    # The image gets a name that `update` does not remove.
    engine.images.derive(images.name(prepared.topology, "pod"), image, {"cluster": ""})
    with _dns.serving(
        f"dns-{prepared.name}", image, tmp_path_factory.mktemp("dns"), (), here
    ) as server:
        server.publish({_ldap.NAME: here, _minio.NAME: here})
        yield
    engine.images.remove(image)


@pytest.fixture(scope="session")
def site(prepared, dns):
    """The cluster, started by a single `up`."""
    invoke(prepared, "machines.check", "up")
    return Site(prepared.home)
