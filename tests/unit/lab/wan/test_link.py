"""Test that the options of a slow link are parsed, or refused before anything is changed."""

from __future__ import annotations

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.lab.wan import emulation
from citadelle.lab.wan.emulation import Action
from citadelle.lab.wan.link import Link, parse


@pytest.mark.parametrize(
    ("options", "link"),
    [
        (("40ms", "10ms", "1%", "100mbit"), Link(40, 10, 1, 100e6)),
        (("0.5s", "", "", ""), Link(500)),
        (("", "", "2,5 %", ""), Link(loss_percent=2.5)),
        (("", "", "", "1GBIT"), Link(rate_bits=1e9)),
        (("40ms", "40ms", "", ""), Link(40, 40)),
    ],
)
def test_link_options_are_parsed(options: tuple[str, str, str, str], link: Link) -> None:
    """The options take the units of tc, and accept a decimal comma."""
    assert parse(*options) == link


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        (("40", "", "", ""), "--latency : « 40 » illisible .* ms ou s"),
        (("-40ms", "", "", ""), "--latency : « -40ms » illisible"),
        (("40 minutes", "", "", ""), "illisible"),
        (("6s", "", "", ""), "au plus 5000 ms"),
        (("", "10ms", "", ""), "--jitter : 10 ms dépasse --latency"),
        (("10ms", "11ms", "", ""), "--jitter : 11 ms dépasse --latency"),
        (("", "", "100%", ""), "en dessous de 100 %"),
        (("", "", "1", ""), "--loss : « 1 » illisible"),
        (("", "", "", "10mo"), "--rate : « 10mo » illisible .* kbit ou mbit ou gbit"),
        (("", "", "", "0kbit"), "de 16kbit à 10gbit"),
        (("", "", "", "11gbit"), "de 16kbit à 10gbit"),
        (("0ms", "", "", ""), "Rien à poser"),
        (("nanms", "", "", ""), "illisible"),
    ],
)
def test_invalid_link_options_are_refused(options: tuple[str, str, str, str], reason: str) -> None:
    with pytest.raises(CitadelleError, match=reason):
        parse(*options)


def test_every_problem_at_once() -> None:
    """The operator can then correct every option in one go."""
    with pytest.raises(CitadelleError) as refused:
        parse("40", "10", "1", "100")
    assert [line.split()[0] for line in str(refused.value).splitlines()] == [
        "--latency",
        "--jitter",
        "--loss",
        "--rate",
    ]


@pytest.mark.parametrize("link", [Link(40, 10, 1, 100e6), Link(0.5), Link(0, 0, 99.9, 1e10)])
def test_printed_link_parses_back(link: Link) -> None:
    """The printed description of a link parses back to the same link."""
    words = dict(part.split("=") for part in str(link).split())

    assert parse(**words) == link


@pytest.mark.parametrize(
    ("flags", "order"),
    [({}, Action.SHOW), ({"cut": True}, Action.CUT), ({"off": True}, Action.OFF)],
)
def test_flags_select_the_action(flags: dict[str, bool], order: Action) -> None:
    """Without any option, the command only shows the state."""
    options = {"cut": False, "off": False} | flags
    assert emulation.parse_options("", "", "", "", site="", **options) == order


@pytest.mark.parametrize(
    ("latency", "cut", "off", "site"),
    [("40ms", True, False, ""), ("40ms", False, True, ""), ("", True, True, ""), ("", 0, 0, "dc2")],
)
def test_contradictory_options_are_refused(latency: str, cut: bool, off: bool, site: str) -> None:
    """Contradictory options are refused."""
    with pytest.raises(CitadelleError):
        emulation.parse_options(latency, "", "", "", cut=cut, off=off, site=site)
