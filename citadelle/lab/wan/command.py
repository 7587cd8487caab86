"""`invoke wan`: slow down, cut or restore the link between sites, and report its state.

The only state is an nftables table in each node's network namespace. Its comment describes the
impairment, and it disappears with the namespace. A slow link is applied at both ends, each of
which delays one direction; a cut is applied at one end and blocks both directions.
"""

from __future__ import annotations

from enum import Enum

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console
from citadelle.lab.wan import lab
from citadelle.lab.wan.link import Link, parse
from citadelle.lab.wan.state import LinkState
from citadelle.model.cluster import Cluster


class Action(Enum):
    """An action of `invoke wan` other than slowing the link down."""

    SHOW = "show"
    CUT = "cut"
    OFF = "off"


def parse_options(  # noqa: PLR0913  # one argument per option
    latency: str, jitter: str, loss: str, rate: str, *, cut: bool, off: bool, site: str
) -> Link | Action:
    """Return the link settings or the action that the command's options ask for.

    Raises:
        CitadelleError: the options are invalid or contradict each other.
    """
    slow = any((latency, jitter, loss, rate))
    if slow + cut + off > 1:
        raise CitadelleError("--cut, --off, ou les options d'un lien lent : un seul des trois.")
    if site and not (slow or cut):
        raise CitadelleError("--site va avec --cut ou avec les options d'un lien lent.")
    if slow:
        return parse(latency, jitter, loss, rate)
    return Action.CUT if cut else Action.OFF if off else Action.SHOW


def run(cluster: Cluster, asked: Link | Action, site: str = "") -> None:
    """Apply the link settings or the action, then print the state of the link."""
    steps = Steps()
    if isinstance(asked, Link):
        with steps.step(f"Lien entre centres : {asked}"):
            lab.slow(cluster, asked, site)
    elif asked is Action.CUT:
        with steps.step("Lien entre centres coupé"):
            lab.cut(cluster, site)
    elif asked is Action.OFF:
        with steps.step("Lien entre centres rétabli"):
            lab.off(cluster)
    show(lab.observe(cluster))


def show(state: LinkState) -> None:
    """Print the current impairment, and the nodes where it is not fully applied."""
    if state.impairment is None:
        console.print("Rien en place : le lien entre centres est celui de la machine.")
        return
    console.print(state.impairment.title(state.topology))
    problems = state.problems()
    if problems:
        console.print("[red]Partiel[/] : relancez la même commande, ou « invoke wan --off ».")
    for problem in problems:
        console.print(f"  [red]✘[/] {problem}")
