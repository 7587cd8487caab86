"""Helpers to keep the connection strings that a release gave, and to use them after an upgrade."""

import configparser
import json
import shutil
from types import SimpleNamespace
from urllib.parse import quote

import psycopg
import pytest

from citadelle.model.cluster import Cluster


def given(release, folder, forms):
    """Return what an application was given: its URLs, and copies of the files that they need."""
    server = release.home.pki / "server"
    shutil.copy(server / "ca.crt", folder)
    services = (server / "pg_service.conf").read_text()
    (folder / "pg_service.conf").write_text(services.replace(str(server), str(folder)))
    addresses = json.loads(release.invoke("db.show", "DPI-Prod", "--json"))["addresses"]
    urls = {
        (entry, form): offered[form].replace(quote(str(server)), quote(str(folder)))
        for entry, offered in addresses.items()
        for form in forms
    }
    return SimpleNamespace(urls=urls, services=folder / "pg_service.conf")


def _read_through(conninfo, password, query):
    """Return whether a connection leads to a replica, and the answer to a query."""
    with psycopg.connect(conninfo, password=password.reveal()) as connection:
        [(is_replica,)] = connection.execute("SELECT pg_is_in_recovery()").fetchall()
        return is_replica, connection.execute(query).fetchone()


def assert_urls_read(strings, owner, query, expected):
    """Check that each URL leads to the right kind of node, which gives the expected answer."""
    assert len(strings.urls) >= 8
    for (entry, form), url in strings.urls.items():
        answer = _read_through(url, owner["app_password"], query)
        assert answer == (entry.endswith("ro"), expected), (entry, form, answer)


def assert_services_read(strings, home, query, expected):
    """Check the same of each service of the application's `pg_service.conf`."""
    services = configparser.ConfigParser()
    services.read(strings.services)
    password = Cluster.load(home).settings.app_password
    assert len(services.sections()) >= 4
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PGSERVICEFILE", str(strings.services))
        for name in services.sections():
            answer = _read_through(f"service={name}", password, query)
            assert answer == (name.endswith("-lecture"), expected), (name, answer)
