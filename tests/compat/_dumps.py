"""Helpers to write an encrypted dump with one version, and to load it with another."""

from citadelle.clients.patroni import Patroni
from citadelle.databases.dump.source import Source
from citadelle.model.cluster import Cluster
from tests.compat._data import READ


def masked_dump(checkout, reader, rules, name):
    """Write a pseudonymised dump for the reader's key, and return its path."""
    mask, dump = checkout.home.path / "masque.yml", checkout.home.path / f"{name}.dump.age"
    mask.write_text(rules)
    options = (f"--recipient={reader.recipient.line}", f"--mask={mask}", f"--to={dump}")
    checkout.invoke("db.dump", "DPI-Prod", *options)
    return dump


def loaded_rows(checkout, reader, dump, database, query=READ):
    """Load an encrypted dump as a new database; return the count and checksum of its rows."""
    checkout.invoke("db.load", str(dump), f"--base={database}", f"--identity={reader.file}")
    cluster = Cluster.load(checkout.home)
    primary = Source.node(cluster.topology, Patroni(cluster).require_leader(), database)
    count, checksum = primary.ask(f"SET search_path = public; {query};").split("|")
    return int(count), checksum
