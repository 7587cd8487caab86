"""Every setting has a French sentence of its own, in the rendered files and in the examples."""

from __future__ import annotations

import re
from functools import cache

import pytest

from citadelle.base.workspace import ROOT
from citadelle.deploy import render
from citadelle.model.cluster import validated_topology
from citadelle.model.env import env_file
from citadelle.model.settings import FIELDS, KINDS
from citadelle.model.topology import inventory
from tests.several import SEVERAL
from tests.unit import factory

CONFIG = ROOT / "config"
TEMPLATES = sorted(path.relative_to(CONFIG).as_posix() for path in CONFIG.rglob("*.j2"))
# These are the templates of Patroni, etcd, HAProxy and PgBouncer.
COMMENTED = (
    "etcd/etcd.yml.j2",
    "gateway/haproxy.cfg.j2",
    "haproxy/haproxy.cfg.j2",
    "patroni/patroni.yml.j2",
    "pgbouncer/databases.ini.j2",
    "pgbouncer/pgbouncer.ini.j2",
    "pgbouncer/pgbouncer_hba.conf.j2",
    "pgbouncer/pools.ini.j2",
    "pgbouncer/userlist.txt.j2",
    "postgresql/postgresql.base.conf.j2",
    "tools/patronictl.yml.j2",
)
INCLUDED = ("patroni/dcs.yml.j2", "patroni/members.yml.j2")
BENCHMARK = ("bench/haproxy.cfg.j2", "bench/pgbouncer.ini.j2")
EXAMPLES = (".env.example", "databases.example.yml", "machines.example.yml")
# Between them, these layouts take every branch of the templates.
LAYOUTS = ("laboratory", "options", "servers")
OPTIONS = {
    "BIND_ADDRESS": "192.0.2.7",
    "HAPROXY_RO_PRIMARY": "secours",
    "PG_EXTENSIONS": "cron",
    "PG_PRELOAD": "auto_explain",
    "PG_SETTINGS": "work_mem=64MB",
    "LDAP_ADDRESS": "annuaire.example.org",
    "LDAP_CA": "annuaire.crt",
    "LDAP_USER_DN": "$username@example.org",
}
DATABASES = """
databases:
  dpi: {pool_mode: session, pool_size: 5, slots: {entrepot: {role: cdc}}}
roles:
  cdc: {databases: {dpi: read-only}, networks: [10.0.0.0/8], connection_limit: 5}
  marie: {databases: {dpi: read-only}, ldap: oui}
"""

COMMENT = re.compile(r"\s*(?:#|;;) ?(.*)")
# A section's name sets nothing. In YAML, it is a key that has other keys below it.
SECTION = re.compile(r"\[\w+\]|global|defaults|(frontend|backend|listen|userlist) \S+")
YAML_KEY = re.compile(r"\s*[\w.+-]+:( &\w+)?")
# The value of each of these keys takes several lines.
LONG_VALUE = re.compile(r"\s*(members:|settings:|[\w.]+: >-)")
# Only these neighbours make one setting, and share a comment.
ONE_SETTING = (
    # This is a certificate and its key.
    re.compile(r"(\w*)cert([\w-]*)\b.*\n\1key\2\b.*"),
    # These are an account and its password.
    re.compile(r"username: .*\npassword: .*"),
    re.compile(r"(\w+)_(USER|DN)=.*\n\1_PASSWORD="),
    re.compile(r"BACKUP_S3_KEY=\nBACKUP_S3_SECRET="),
    # These are the nodes of one kind.
    re.compile(r"([a-z]+)\d: \{.*\n\1\d: \{.*"),
)
# Almost every French sentence has one of these words or accents.
FRENCH = re.compile(r"\b(le|la|les|de|des|du|un|une|ce|ces|cette|et|au|en|est|sont)\b|[éèàê]", re.I)
# A comment that starts like this says nothing without the previous one.
DEPENDENT = ("De même", "Idem", "...", "…")
SHORTEST_SENTENCE_WORDS = 4


def topology_of(layout):
    if layout == "laboratory":
        return factory.topology()
    if layout == "options":
        return factory.topology(**OPTIONS, databases=DATABASES, backup1=None)
    settings = env_file.parse(factory.env(POOLED_PATH_BETWEEN_MACHINES="tunnel"))
    return validated_topology(settings, inventory.parse(SEVERAL))


@cache
def rendered(layout, template):
    """Return the texts that a template gives for the containers of a layout."""
    topology = topology_of(layout)
    return [
        render.files(topology, container, "0123456789abcdef")[file]
        for container in topology.consumers
        for file, source in render.TEMPLATES[container.role].items()
        if source == template
    ]


def indentation(line):
    return len(line) - len(line.lstrip())


def is_section(line, following):
    if SECTION.fullmatch(line):
        return True
    has_children = indentation(following) > indentation(line)
    return bool(YAML_KEY.fullmatch(line)) and has_children and not LONG_VALUE.fullmatch(line)


def settings_of(text):
    """Yield each line that sets something, with the comment and the line just above it."""
    lines = text.splitlines()
    comment = []
    long_value_indentation = None
    for above, line, following in zip(["", *lines], lines, [*lines[1:], ""], strict=False):
        if long_value_indentation is not None and indentation(line) > long_value_indentation:
            continue
        long_value_indentation = indentation(line) if LONG_VALUE.fullmatch(line) else None
        if found := COMMENT.fullmatch(line):
            if not found[1].startswith(("---", "Exemple :")):
                comment.append(found[1])
            continue
        if line and not is_section(line, following):
            yield line.strip(), " ".join(comment), above.strip()
        comment = []


def is_sentence(comment):
    return (
        comment.endswith((".", "…"))
        and len(comment.split()) >= SHORTEST_SENTENCE_WORDS
        and bool(FRENCH.search(comment))
        and not comment.startswith(DEPENDENT)
    )


def unexplained(text):
    """Return the settings that have no sentence of their own."""
    return [
        line
        for line, comment, above in settings_of(text)
        if not is_sentence(comment)
        and not any(pair.fullmatch(f"{above}\n{line}") for pair in ONE_SETTING)
    ]


@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize("template", COMMENTED)
def test_every_rendered_setting_has_its_sentence(layout, template):
    texts = rendered(layout, template)

    assert texts
    assert [line for text in texts for line in unexplained(text)] == []


@pytest.mark.parametrize("template", COMMENTED + INCLUDED)
def test_layouts_render_every_line_of_the_template(template):
    """A setting in a branch that no layout takes would escape the previous test."""
    parent = "patroni/patroni.yml.j2" if template in INCLUDED else template
    output = "".join(text for layout in LAYOUTS for text in rendered(layout, parent))
    source = (CONFIG / template).read_text(encoding="utf-8")
    literals = re.split(r"(?s)\{\{.*?\}\}|\{%.*?%\}|\{#.*?#\}|\n", source)

    assert [literal for literal in literals if literal.strip() not in output] == []


@pytest.mark.parametrize("template", BENCHMARK)
def test_every_setting_of_the_benchmark_has_its_sentence(template):
    """These templates have no branch, so their lines are those of the rendered files."""
    assert unexplained((CONFIG / template).read_text(encoding="utf-8")) == []


@pytest.mark.parametrize("name", EXAMPLES)
def test_every_setting_of_an_example_has_its_sentence(name):
    assert unexplained((ROOT / name).read_text(encoding="utf-8")) == []


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("# Le port est ouvert.\nport: 1\nhost: a", ["host: a"]),
        ("# Le journal est réglé ici.\nlog:\n  level: INFO", ["level: INFO"]),
        ("# Le port est ouvert.\n\nport = 1", ["port = 1"]),
        ("# --- Le port est ouvert.\nport = 1", ["port = 1"]),
        ("# Le port.\nport = 1", ["port = 1"]),
        ("# This port stays open.\nport = 1", ["port = 1"]),
        ("# De même pour le port.\nport = 1", ["port = 1"]),
        ("# Ce certificat a cette clé.\ncertfile: a\nkeyfile: b\ncafile: c", ["cafile: c"]),
        ("certfile: a\nkeyfile: b", ["certfile: a"]),
        ("# Cette table donne les adresses.\nmembers:\n  pg1: a\nttl: 1", ["ttl: 1"]),
    ],
)
def test_setting_without_its_sentence_is_found(text, expected):
    assert unexplained(text) == expected


@pytest.mark.parametrize(
    "name", [name for name in FIELDS if KINDS[name] == "integer" and not name.endswith("_PORT")]
)
def test_example_gives_the_bounds_that_are_enforced(name):
    variables = settings_of(env_file.EXAMPLE.read_text(encoding="utf-8"))
    [comment] = [comment for line, comment, _ in variables if line.startswith(f"{name}=")]
    [(lowest, highest)] = re.findall(r"La valeur va de (\d+) à (\d+)", comment)
    parse = FIELDS[name].metadata["parse"]

    assert (parse(lowest), parse(highest)) == (int(lowest), int(highest))
    for outside in (int(lowest) - 1, int(highest) + 1):
        with pytest.raises(ValueError, match=highest):
            parse(str(outside))


@pytest.mark.parametrize("name", TEMPLATES)
def test_template_starts_with_a_comment(name):
    text = (CONFIG / name).read_text(encoding="utf-8")

    assert text.lstrip().startswith(("#", ";;", "--", "//"))


@pytest.mark.parametrize("name", TEMPLATES)
def test_template_writes_no_address(name):
    """The topology is the only source of addresses."""
    assert "10.209." not in (CONFIG / name).read_text(encoding="utf-8")
