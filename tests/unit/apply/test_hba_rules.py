"""Which accounts new access rules restrict."""

import random
from ipaddress import IPv4Network

import pytest

from citadelle.apply.state import hba_rules

ACCOUNTS = {"dpi": [], 'Marie "D", fille': ["soins"]}
MARIE = '"Marie ""D"", fille"'


def restricted(old, new):
    before, after = (
        hba_rules.parse("\n".join(f"hostssl {line}" for line in text.split(";") if line))
        for text in (old, new)
    )
    return hba_rules.restricted(before, after, ACCOUNTS, hba_rules.databases([*before, *after]))


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("a dpi all scram", "a dpi 10.0.0.0/8 scram", ["dpi"]),
        ("a dpi 10.1.0.0/16 scram", "a dpi 10.0.0.0/8 scram", []),
        ("a dpi 10.0.0.0/8 scram", "a dpi 10.0.0.0/9 scram;a dpi 10.128.0.0/9 scram", []),
        ("a dpi all scram", "a,b dpi all scram", []),
        ("a,b dpi all scram", "a dpi all scram", ["dpi"]),
        ("a dpi all scram", "all all 10.1.2.3/32 reject;a dpi all scram", ["dpi"]),
        ("a dpi all scram", "a dpi all scram;all all 10.1.2.3/32 reject", []),
        ("a dpi all scram", "a dpi all scram clientcert=verify-full", ["dpi"]),
        ("all +soins 10.0.0.0/8 scram", "", ['Marie "D", fille']),
        (f'"a b" dpi,{MARIE} all scram', '"a b" dpi all scram', ['Marie "D", fille']),
    ],
)
def test_only_lost_access_counts(old, new, expected):
    assert restricted(old, new) == expected


def test_result_is_that_of_trying_every_address():
    chance, whole = random.Random(120), IPv4Network("10.0.0.0/28")  # noqa: S311  # seeded
    networks = [one for size in range(28, 33) for one in whole.subnets(new_prefix=size)]

    def admitted(rules):
        first = {ip: method for network, method in reversed(rules) for ip in network}
        return {ip for ip, method in first.items() if method != "reject"}

    for _ in range(500):
        old = [(chance.choice(networks), chance.choice(("scram", "reject"))) for _ in range(5)]
        new = chance.sample(old, 4)
        texts = (";".join(f"a dpi {net} {method}" for net, method in one) for one in (old, new))
        assert bool(restricted(*texts)) == bool(admitted(old) - admitted(new)), (old, new)
