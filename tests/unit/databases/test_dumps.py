"""Test how a dump is split into statements, surveyed and rewritten for an ordinary role."""

from __future__ import annotations

from dataclasses import replace

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.databases import dropping
from citadelle.databases.dump import dump_text, dumpall, loading, reader
from citadelle.databases.dump.dump_survey import Survey
from citadelle.databases.dump.rewrite import SYSTEM_PRIVILEGE, Rewriter, Roles, Step
from citadelle.databases.dump.source import Source
from citadelle.model import catalog_edit
from citadelle.model.catalog import Role
from citadelle.model.parsing.quoting import parse_list
from tests.unit import factory

END = "\n-- PostgreSQL database dump complete\n"
ROLES = Roles("dpi", frozenset({"chef"}), frozenset({"postgres"}), frozenset({"monitoring"}))
ROLES = replace(
    ROLES,
    merged=ROLES.merged | {"avant", "tiers"},
    cluster={"postgres": "postgres"},
    former="avant",
)
RESERVED = {
    ("FUNCTION", "pg_catalog", "pg_read_file"): (),
    ("TABLE", "public", "spatial_ref_sys"): ("SELECT", "INSERT"),
}


def _read(text, encoding="utf-8"):
    return dump_text.read((text + END).encode(encoding).splitlines(keepends=True))


def _rewritten(text, roles=ROLES):
    rewriter = Rewriter(roles, {("SCHEMA", "public")}, RESERVED, trusted=roles.same)
    return "".join(map(_text, rewriter.steps(_read(text)))).strip(), rewriter


def _text(step):
    if isinstance(step, Step):
        return f"{step.refusal or step.statement.text}\n"
    return (step.data + dump_text.END_OF_ROWS * step.last).decode()


@pytest.mark.parametrize(
    "text",
    [
        "COMMENT ON TABLE t IS 'l''a;\nALTER TABLE t OWNER TO postgres;\n\\';",
        "COMMENT ON TABLE t IS E'\\';\nALTER TABLE t OWNER TO postgres;\n''\\\\';",
        "CREATE FUNCTION f() AS $_$ $$;\nALTER TABLE t OWNER TO postgres;\n\\! x\n$_$;",
        'ALTER TABLE "a"";\n OWNER TO postgres;" OWNER TO "chef";',
        "COPY t (a$b$) FROM stdin;\nALTER TABLE t OWNER TO postgres;\n'\n\\\\.\n\\.",
    ],
)
def test_text_and_rows_stay_as_they_are(text):
    """They are not rewritten even when they look like statements."""
    assert _rewritten(text)[0] == text
    assert "postgres" not in Survey.of(_read(text)).owners


@pytest.mark.parametrize(
    ("text", "given"),
    [
        ("ALTER TABLE t OWNER TO postgres;", 'ALTER TABLE t OWNER TO "dpi";'),
        ("GRANT ALL ON TABLE s.t TO monitoring;", ""),
        ("CREATE POLICY p ON s.t TO postgres, b;", "CREATE POLICY p ON s.t TO postgres, b;"),
        ("CREATE POLICY p ON s.t TO avant, tiers;", 'CREATE POLICY p ON s.t TO "dpi", tiers;'),
        (
            "CREATE POLICY p ON s.t AS RESTRICTIVE TO tiers;",
            'CREATE POLICY p ON s.t AS RESTRICTIVE TO "dpi";',
        ),
        ("SET SESSION AUTHORIZATION 'chef';", 'SET ROLE "chef";'),
        ("SET SESSION AUTHORIZATION postgres;", 'SET ROLE "dpi";'),
        ("alter table t owner to SESSION_USER;", 'alter table t owner to "dpi";'),
        ("grant all on é to tiers, chef;", 'grant all on é to "dpi", chef;'),
        ("CREATE SCHEMA AUTHORIZATION tiers;", 'CREATE SCHEMA "tiers" AUTHORIZATION "dpi";'),
        ("SET LOCAL ROLE chef; RESET ROLE;", 'SET LOCAL ROLE "chef";\nSET ROLE TO DEFAULT;'),
        (
            "CREATE OR REPLACE VIEW v AS SELECT NULL::citext;\nALTER TABLE t ALTER a DROP DEFAULT;",
            "",
        ),
        ("DROP SCHEMA public;\nCREATE SCHEMA public;\n\\connect x", ""),
    ],
)
def test_roles_are_those_of_this_cluster(text, given):
    """Objects that already exist are left alone."""
    assert _rewritten(text)[0] == given


def test_a_restore_gives_the_application_no_right_of_the_superuser():
    """The objects that change owner are reported."""
    defaults = 'ALTER DEFAULT PRIVILEGES FOR ROLE postgres GRANT SELECT ON TABLES TO "chef";'
    text = f"GRANT ALL ON TABLE s.t TO postgres;\n{defaults}\nALTER TABLE s.u OWNER TO postgres;"
    given, rewriter = _rewritten(text, replace(ROLES, same=True))

    assert given == 'GRANT ALL ON TABLE s.t TO postgres;\nALTER TABLE s.u OWNER TO "dpi";'
    assert (rewriter.later, rewriter.given) == ([defaults], ["TABLE s.u"])


@pytest.mark.parametrize("role", ["postgres", "tiers", "voisin"])
def test_another_role_s_mapping_is_left_out(role):
    """The note that reports it does not contain the mapping's password."""
    text = "CREATE USER MAPPING FOR {} SERVER s OPTIONS (password 'secret');"
    given, rewriter = _rewritten(text.format(role))

    assert given == ""
    assert [*rewriter.notes] == [f"Correspondance (USER MAPPING) de {role} non reprise."]
    assert 'FOR "dpi" SERVER' in _rewritten(text.format("avant"))[0]


def test_a_role_that_has_a_group_outlives_its_database():
    """The role's second account is kept too."""
    roles = {"dpi": [], "dpi_2": ["dpi"], "dpi_lecture": []}

    assert dropping.without_access(roles) == sorted(roles)
    assert dropping.without_access(roles | {"dpi": ["soignants"]}) == ["dpi_lecture"]


def test_a_file_opens_nothing_of_the_superuser():
    """Such grants would expose the server's files, or let an extension's update run a trigger."""
    text = "GRANT ALL ON FUNCTION pg_catalog.pg_read_file(text) TO chef;\n"
    given, rewriter = _rewritten(text + "GRANT ALL ON TABLE public.spatial_ref_sys TO chef;")

    assert given == SYSTEM_PRIVILEGE
    assert rewriter.later == ['GRANT SELECT, INSERT ON TABLE "public"."spatial_ref_sys" TO "chef";']


@pytest.mark.parametrize("text", ["", "SELECT 'a", "COPY t FROM stdin;\n1\n", END + "SELECT 1"])
def test_a_dump_must_reach_its_end(text):
    """A dump that is cut between two statements would load without an error."""
    with pytest.raises(CitadelleError, match="tronqué"):
        Survey.of(dump_text.read([f"{dump_text.START}\n{text}".encode()]))


def test_a_name_cannot_lose_its_closing_quote():
    """Names of roles go into the superuser's SQL."""
    with pytest.raises(CitadelleError, match="octet nul"):
        Survey.of(_read('ALTER TABLE t OWNER TO "a\0";'))


def test_the_database_is_declared_as_the_dump_says():
    """Names are read in the dump's encoding. Settings that databases.yml refuses are omitted."""
    text = (
        "SET client_encoding = 'LATIN9';\n"
        "CREATE DATABASE \"Été\" WITH ENCODING = 'LATIN9' LOCALE = 'fr_FR@euro';\n"
        "ALTER DATABASE \"Été\" SET search_path TO '$user', 'Soins, \"24\"';\n"
        "ALTER DATABASE \"Été\" SET session_preload_libraries TO 'x';"
    )
    survey = Survey.of(_read(text, "latin9"))

    assert survey.name == "Été"
    assert loading.declaration(survey.name, survey) == {
        "encoding": "LATIN9",
        "lc_collate": "fr_FR.ISO-8859-15",
        "settings": {"search_path": '$user, "Soins, ""24"""'},
    }
    assert parse_list(survey.inventory.settings[""]["search_path"]) == ["$user", 'Soins, "24"']


@pytest.mark.parametrize("name", ["rh_bis", "rh_lecture"])
def test_a_server_older_than_11_is_declared_with_its_roles(tmp_path, name):
    """One of them is named like an extra account of the owner, and does not become that account."""
    text = (
        f"CREATE ROLE rh;\nALTER ROLE rh WITH LOGIN;\nALTER ROLE {name} WITH LOGIN;\n"
        "CREATE DATABASE paie WITH TEMPLATE = template0 OWNER = rh;\n\\connect paie\n"
        f"{dump_text.START}\nGRANT ALL ON SCHEMA public TO {name};{END}{dumpall.LAST}"
    )
    cluster = factory.cluster(Home(tmp_path))
    server = dumpall.Server.of(dump_text.read([text.encode()]))
    plan = dumpall.Plan(cluster.settings, server, server.databases, frozenset())
    s = catalog_edit.extended(cluster, plan.databases(), plan.declared_roles())[1].settings

    assert s.databases["paie"] == "rh"
    assert {"rh", "rh_bis", "rh_lecture"} - {*s.catalog.accounts(Role("rh"))} == {name}


DUMP = f"-- PostgreSQL database dump\nSET client_encoding = 'UTF8';\nSELECT 'été\n€ œ';{END}"


@pytest.mark.parametrize(
    "data",
    [
        DUMP.encode("utf-8-sig"),
        DUMP.replace("\n", "\r\n").encode(),
        DUMP.replace("\n", "\r\n").encode("utf-16"),
        f"\ufeff{DUMP}".encode("utf-16-be"),
    ],
    ids=range(4),
)
def test_a_file_from_windows_reads_as_pg_dump_wrote_it(tmp_path, data):
    (path := tmp_path / "x.sql").write_bytes(data)

    assert reader.DumpFile(None, "", path).kind is reader.Kind.SQL
    assert b"".join(reader.DumpFile(None, "", path).chunks(lambda _: None)).decode() == DUMP


@pytest.mark.parametrize("saved_as", ["utf-16", "utf-8-sig", "utf-8"])
@pytest.mark.parametrize("console", ["cp850", "cp437", "cp1252"])
@pytest.mark.parametrize(("declared", "codec"), [("UTF8", "utf-8"), ("WIN1252", "cp1252")])
def test_a_dump_that_powershell_recoded_is_refused(tmp_path, declared, codec, console, saved_as):
    """PowerShell decodes a program's output with the console's code page, and adds CRLF."""
    text = DUMP.replace("UTF8", declared).encode(codec).decode(console)
    (path := tmp_path / "x.sql").write_bytes(text.replace("\n", "\r\n").encode(saved_as))

    with pytest.raises(CitadelleError, match=r"PowerShell .*accents"):
        next(reader.DumpFile(None, "", path).chunks(lambda _: None))


@pytest.mark.parametrize(
    ("text", "codec"),
    [
        (DUMP.replace("€", "Ã©\n€"), "utf-8"),
        (DUMP.replace("UTF8", "WIN1252"), "cp1252"),
        (DUMP.replace("UTF8", "SQL_ASCII"), "utf-8"),
    ],
    ids=["a value that the database holds damaged", "WIN1252", "SQL_ASCII"],
)
def test_a_dump_that_pg_dump_wrote_on_windows_keeps_its_bytes(tmp_path, text, codec):
    (path := tmp_path / "x.sql").write_bytes(text.replace("\n", "\r\n").encode(codec))

    assert b"".join(reader.DumpFile(None, "", path).chunks(lambda _: None)) == text.encode(codec)


@pytest.mark.parametrize(
    ("data", "said"),
    [
        (DUMP.replace("UTF8", "WIN1252").encode("utf-16"), "SET client_encoding"),
        ("PGDMP\1".encode("utf-16"), "archive"),
        (DUMP.encode("utf-16")[:-1], "tronqué"),
        (DUMP.removesuffix(END).encode(), "tronqué"),
        (b"", "vide"),
    ],
    ids=range(5),
)
def test_a_damaged_file_is_no_script(tmp_path, data, said):
    """The file is refused even with --script."""
    (path := tmp_path / "x.sql").write_bytes(data)

    with pytest.raises(CitadelleError, match=said):
        Survey.of(reader.DumpFile(None, "", path, script=True).items(lambda _: None), script=True)


def test_a_node_whose_disk_cannot_be_measured_is_named(monkeypatch, capsys):
    """The load goes on, and may fill that disk."""
    topology = factory.topology()

    def disk_free(container, *_):
        if container == topology.container("pg2"):
            raise CitadelleError("délai dépassé")
        return "Avail\n1000\n"

    monkeypatch.setattr(Source, "ask", lambda *_: "/data")
    monkeypatch.setattr(engine, "execute", disk_free)
    space = loading.Space.of(topology)

    assert set(space.nodes) == set(topology.pg) - {"pg2"}
    assert capsys.readouterr().out == f"⚠ {loading.UNMEASURED.format('pg2')}\n"
