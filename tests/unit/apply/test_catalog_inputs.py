"""Test that ``databases.yml`` gives the inputs that released versions have stored."""

from citadelle.apply.record import applied_inputs, catalog_inputs
from citadelle.model.catalog import catalog_file

DECLARED = """
archive_recipients: [age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p]
databases:
  vide: {}
  l'été: {extensions: [vector], access: closed, lc_collate: en_US.UTF-8, lc_ctype: C}
  dpi:
    owner: chef
    encoding: LATIN9
    locale: fr-FR
    extensions: [vector, pg_trgm: recherche]
    settings: {work_mem: 32MB, app.key: {secret: cle}}
    access: read-only
    connection_limit: 100
    pool_mode: session
    pool_size: 10
    reuse_sessions: oui
    trace_reads: [public.patients]
    trace_writes: [public.sejours]
    archives: {monthly: 12, yearly: 10}
    slots: {un: {role: cdc}, deux: {role: cdc, plugin: wal2json, all_tables: oui}}
    servers: {labo: {database: resultats, address: 192.0.2.40, port: 5433}}
roles:
  seul: {}
  +soins: {databases: {dpi: read-write}, networks: [10.20.0.0/16], ldap: oui}
  léa:
    databases: {dpi: read-only, vide: owner, l'été: connect}
    groups: [soins]
    settings: {timezone: Europe/Paris}
    connection_limit: 5
    expires: 2027-06-30
    login: non
    list_databases: oui
  admin: {dba: oui}
"""
# The code of release 1.3.0 computed these values. Running clusters hold them: never edit them.
RELEASED = {
    "archive_recipients": "databases.yml (c335be93)",
    "base dpi": "databases.yml (2ad4d704)",
    "base dpi, archives": "monthly: 12, yearly: 10",
    "base dpi, connection_limit": "100",
    "base dpi, reuse_sessions": "oui",
    "base l'été": "databases.yml (b75e71e5)",
    "base l'été, connection_limit": "0",
    "base l'été, lc_collate": "en_US.UTF-8",
    "base l'été, lc_ctype": "C",
    "base vide": "databases.yml (914ed1b1)",
    "rôle admin": "databases.yml (5ad3a408)",
    "rôle léa": "databases.yml (2d6d81f7)",
    "rôle léa, login": "non",
    "rôle léa, settings": "databases.yml (c564ceb7)",
    "rôle seul": "databases.yml (edf06135)",
    "rôle soins": "databases.yml (cf1e9a90)",
}
RELEASED_IDENTITY = "b68f4ce65810bd1e"


def test_inputs_are_the_released_ones():
    """Another digest would show as a change in the history, or as a conflict."""
    assert catalog_inputs.inputs(catalog_file.parse(DECLARED)) == RELEASED


def test_identity_is_the_released_one():
    """A workstation proves that it is up to date by this value of ``build/applique``."""
    found = catalog_inputs.inputs(catalog_file.parse(DECLARED))
    found["base dpi, session_state"] = "refus"  # that release's sample had this key too

    assert applied_inputs.identity(found) == RELEASED_IDENTITY
