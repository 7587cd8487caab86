"""Test that a server loads at boot every kernel module that the packet filters need."""

import os
import re
from ipaddress import IPv4Address

import pytest
from pod import resolver

from citadelle.base.workspace import ROOT
from citadelle.deploy import render
from citadelle.deploy.reloadable import FILTER
from citadelle.machines import survey
from citadelle.model.cluster import validated_topology
from citadelle.model.env import env_file
from citadelle.model.topology import inventory
from citadelle.model.topology.inventory import HERE
from citadelle.shared.name_resolution import ENGINE_RESOLVER
from tests.several import SEVERAL
from tests.unit import factory

AT_BOOT = re.findall(r"(?m)^\w+$", (ROOT / "scripts/server/modules.conf").read_text("utf-8"))
REQUIRED = [*survey.MODULES.split(), *survey.MERGED_MODULES.split()]
# These are the modules behind each keyword of nft. FAMILY stands for the table's family.
KEYWORDS = {
    "count": "nft_connlimit",
    "counter": "nft_counter",
    "ct": "nft_ct",
    "dnat": "nft_nat",
    "fib": "nft_fib_FAMILY",
    "group": "nfnetlink_log",
    "limit": "nft_limit",
    "log": "nft_log",
    "map": "nf_tables_set",
    "masquerade": "nft_masq",
    "nat": "nft_chain_nat",
    "numgen": "nft_numgen",
    "reject": "nft_reject_FAMILY",
    "set": "nf_tables_set",
    "snat": "nft_nat",
}
# These words belong to nf_tables itself, or are arguments of the keywords above.
OTHER_WORDS = """
accept ack add admin-prohibited burst daddr delete direction doff dport drop dstnat dynamic
established filter fin flags flush forward hook icmp icmpx iif iifname inc inet_service input ip
ipv4_addr l4proto local mark meta mod new oif oifname original output over packets policy
postrouting prefix prerouting priority proto-dst protocol psh queue-threshold rate related reply
reset rst saddr second size skuid sport srcnat state status syn tcp th timeout to type udp update
with
"""
# This matches comments, strings, shell expansions, and the names of tables, chains and sets.
NOT_KEYWORDS = re.compile(
    r'#.*|"[^"]*"|\$\S+|@\w+|\b(?:table|chain|rule|element|(?<!mark )set|jump) '
    r"(?:(?:inet|ip) \w+ ?)?\w*"
)


def needed_modules(rules):
    """Return the modules that a ruleset needs. A word that is in neither table is an error."""
    words = {*re.findall(r"\b[a-z][\w-]*", NOT_KEYWORDS.sub(" ", rules))}
    unknown = words - {*KEYWORDS, *OTHER_WORDS.split()}
    assert not unknown, f"add to KEYWORDS or OTHER_WORDS: {sorted(unknown)}"
    family = "ipv4" if "table ip " in rules else "inet"
    return {KEYWORDS[word].replace("FAMILY", family) for word in words & KEYWORDS.keys()}


def rendered(topology):
    """Yield the packet filter of each container that has one."""
    for container in topology.containers:
        if FILTER in render.TEMPLATES.get(container.role, ()):
            yield render.files(topology, container, "")[FILTER]


def every_ruleset():
    """Yield the filters of one machine and of several, then those that programs write."""
    yield from rendered(factory.CLUSTER.topology)
    options = factory.env(
        VIRTUAL_ADDRESS="198.18.0.100/24",
        IMPORT_ADDRESS="source.hopital.test",
        CANCEL_REQUESTS="strict",
    )
    yield from rendered(validated_topology(env_file.parse(options), inventory.parse(SEVERAL)))
    server = resolver.Server(1, "source.hopital.test", 5432, "192.0.2.9", 0)
    answer = server.rules([IPv4Address("192.0.2.1"), IPv4Address("192.0.2.2")], 0)
    for nameserver in (ENGINE_RESOLVER, "192.0.2.53"):
        yield resolver.table([server], [], [nameserver]) + answer
    for script in ("docker/log/keep", "scripts/server/citadelle-reseau-podman"):
        yield (ROOT / script).read_text("utf-8").split("RULES\n")[1]


def test_boot_list_has_the_modules_of_every_filter():
    """Under RHEL 9's SELinux policy, a pod cannot have a missing module loaded."""
    modules = {module for rules in every_ruleset() for module in needed_modules(rules)}

    assert {"nft_counter", "nft_fib_ipv4", "nft_fib_inet", "nft_numgen"} <= modules
    assert modules <= {*AT_BOOT}


def test_check_requires_the_modules_of_the_default_filters():
    """`machines.prepare` also loads every module that `machines.check` requires."""
    modules = {
        module for rules in rendered(factory.CLUSTER.topology) for module in needed_modules(rules)
    }

    assert modules <= {*REQUIRED} <= {*AT_BOOT}
    assert {*survey.IPTABLES_MODULES.split(), *survey.PODMAN_MODULES.split()} <= {*AT_BOOT}


def test_new_keyword_is_noticed():
    """Otherwise a new kind of rule could need a module that no list has."""
    with pytest.raises(AssertionError, match="synproxy"):
        needed_modules("tcp dport 5432 synproxy")


@pytest.mark.parametrize(
    ("is_module", "listed", "reported"),
    [(True, False, True), (True, True, False), (False, False, False)],
)
def test_counter_is_required_only_where_it_is_a_module(
    tmp_path, monkeypatch, is_module, listed, reported
):
    """An earlier release's list lacks nft_counter, and Debian has no such module."""
    boot = [name for name in AT_BOOT if listed or name != "nft_counter"]
    for name, text in {
        "sys/fs/selinux/enforce": "1",
        "sys/fs/selinux/booleans/domain_kernel_load_modules": "0 0",
        "etc/modules-load.d/citadelle.conf": "\n".join(boot),
        f"lib/modules/{os.uname().release}/modules.dep": "net/nft_counter.ko.xz:" * is_module,
    }.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.chdir(tmp_path)
    script = re.sub(r"(?<=[ =])(?=/(sys|etc|lib|run)/)", ".", survey.HARDENING_SCRIPT)

    facts = survey._facts(HERE, script)

    assert ("nft_counter" in facts["unloaded"]) == is_module
    assert facts.get("boot_modules", []) == ["nft_counter"] * reported
    assert any("SELinux" in one for one in survey.latent_problems(facts)) == reported
