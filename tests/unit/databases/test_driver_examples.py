"""Test the connection strings and the code that `db.show --driver` gives."""

import ast
import json
import re
from dataclasses import replace
from urllib.parse import parse_qs, urlsplit

import pytest
from psycopg.conninfo import conninfo_to_dict

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT
from citadelle.databases import driver_examples, listing
from citadelle.model.network import timeouts
from citadelle.model.network.connection_strings import Target
from tests import operator
from tests.unit import factory

DEFAULT = timeouts.of_clients(replace(factory.CLUSTER.settings, silent_machine_seconds=8))
HOSTS = (("192.0.2.11", 6432), ("192.0.2.12", 6432))
AWKWARD = Target(HOSTS, 'l\'été "$x" \\ &?#%', "d'Arc @:/", "/dépôt 100%/ca.crt", DEFAULT)


def test_libpq_reads_back_any_name():
    wanted = {key: str(value) for key, value in AWKWARD.keywords.items()}
    from_pdo = conninfo_to_dict(AWKWARD.pdo.removeprefix("pgsql:").replace(";", " "))

    assert conninfo_to_dict(AWKWARD.libpq) == wanted
    assert from_pdo.items() < wanted.items()
    assert wanted.keys() - from_pdo.keys() == {"user", "connect_timeout"}


@pytest.mark.parametrize("driver", ["django", "sqlalchemy", "asyncpg"])
def test_names_stay_text_in_python(driver):
    tree = ast.parse(driver_examples.example(driver, AWKWARD).text)
    texts = {node.value for node in ast.walk(tree) if isinstance(node, ast.Constant)}

    assert texts & {AWKWARD.database, AWKWARD.sqlalchemy, AWKWARD.each_host[1].url}


def test_pdo_cannot_name_a_database_with_a_semicolon():
    with pytest.raises(CitadelleError, match="pg_connect"):
        driver_examples.example("pdo", replace(AWKWARD, database="a;b"))


@pytest.mark.parametrize(("hosts", "seconds"), [(1, "3"), (2, "6"), (3, "9")])
def test_jdbc_has_a_share_of_its_time_out_for_each_host(hosts, seconds):
    """The kernel ends an attempt on a silent host, and the driver one on a frozen host."""
    example = driver_examples.example("jdbc", replace(AWKWARD, hosts=HOSTS[:1] * hosts))
    parameters = parse_qs(example.text.split()[-1].partition("?")[2])

    assert parameters["connectTimeout"] == [seconds]
    assert parameters["sslResponseTimeout"] == ["3000"]
    assert "loadBalanceHosts" not in parameters
    assert "net.ipv4.tcp_syn_retries = 1" in example.sysctl.splitlines()


def test_names_stay_text_for_npgsql():
    """Npgsql 8, 10 and 11 read these names back."""
    target = replace(AWKWARD, database=" a;Host=x;\"' ", user="a=b")

    assert driver_examples.example("npgsql", target).text.splitlines()[-1].split(";SSL ") == [
        'Host=192.0.2.11:6432,192.0.2.12:6432;Database=" a;Host=x;""\' ";Username="a=b"',
        'Mode=VerifyFull;Root Certificate="/dépôt 100%/ca.crt";GSS Encryption Mode=Disable;'
        "Timeout=3;Host Recheck Seconds=5;Tcp Keepalive Time=3;Tcp Keepalive Interval=1",
    ]


def test_npgsql_lets_a_bulk_load_wait_for_a_lock():
    bulk = replace(AWKWARD, timeouts=replace(DEFAULT, bulk=True))

    assert bulk.npgsql == f"{AWKWARD.npgsql};Command Timeout=0"


def test_former_json_keys_have_no_parameter_that_asyncpg_would_send_to_the_server():
    for forms in listing.addresses(factory.CLUSTER, "app", "app_owner").values():
        for key in ("url", "one_host"):
            assert parse_qs(urlsplit(forms[key]).query).keys() == {"sslmode", "sslrootcert"}


def test_tests_compile_the_dialer_that_users_are_given():
    text = driver_examples.example("pgx", AWKWARD).text
    compiled = (ROOT / "tests/clients/drivers/dialer.go").read_text(encoding="utf-8")

    assert compiled.endswith(re.sub(r"const URL.*\n\n", "", text[text.index("import (") :]))


def test_strings_of_the_manual_have_the_default_time_outs():
    wanted = {key: str(value) for key, value in DEFAULT.libpq.items()}
    page = (ROOT / "docs/connexion.md").read_text(encoding="utf-8")
    urls = re.findall(r"^postgresql://\S+", page, re.MULTILINE)
    example = (ROOT / "docs/exemples/application.py").read_text(encoding="utf-8")

    assert urls
    assert [url for url in urls if not wanted.items() < conninfo_to_dict(url).items()] == []
    assert [key for key, value in wanted.items() if f"{key}={value}" not in example] == []


@pytest.mark.parametrize(
    ("typed", "meant"), [("JDBC", "jdbc"), ("psycopg", "libpq"), (".NET", "npgsql")]
)
def test_command_needs_no_running_cluster(certified_cluster, typed, meant):
    done = operator.invoke(certified_cluster.home, "db.show", "app", "--driver", typed, "--json")
    shown = json.loads(done.stdout)

    assert shown["driver"] == meant
    assert re.search(r"/app_session\?|=app_session;", shown["text"])
    assert bool(shown["sysctl"]) == (meant != "libpq")


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        (["--driver", "odbc"], "pilote inconnu"),
        (["--driver", "pgx", "--entry", "5000"], "entrée inconnue"),
        (["--entry", "rw"], "vont avec --driver"),
    ],
)
def test_wrong_option_is_told(certified_cluster, options, cause):
    done = operator.invoke(certified_cluster.home, "db.show", "app", *options)

    assert done.returncode == 2
    assert cause in done.stderr
