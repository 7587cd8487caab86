"""Test that a packet capture is refused unless it is complete and ran to the end."""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import cast

import pytest

from citadelle.base import waiting
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.lab.wire import capture
from citadelle.lab.wire.capture import Tap, capturing
from citadelle.model.cluster import Cluster
from citadelle.model.topology import NETWORKS
from tests.unit import factory

LAST = b"derniers mots"
SAID = "tcpdump: listening on br-1, link-type EN10MB\n12 packets captured\n"
WHOLE = "0 packets dropped by kernel\n"


class Process:
    """A fake docker client process, which runs until it is stopped or has already exited."""

    def __init__(self, code: int | None) -> None:
        self.code = code

    def poll(self) -> int | None:
        """Return the exit code, if any."""
        return self.code

    def wait(self, _seconds: float) -> int:
        """Return at once, since the caller has already stopped the process."""
        return self.code or 0


class Taps:
    """Fake captures; ``ended`` names one that exited early, and ``said`` sets tcpdump's output."""

    def __init__(self, ended: str = "", said: dict[str, str] | None = None) -> None:
        self.ended, self.said = ended, said or {}
        self.stopped: list[str] = []

    def open(self, _cluster: Cluster, network: str, directory: Path) -> Tap:
        """Return a capture whose files are already complete."""
        packets, messages = directory / f"{network}.pcap", directory / f"{network}.log"
        packets.write_bytes(b"paquets" + LAST)
        messages.write_text(SAID + self.said.get(network, WHOLE), encoding="utf-8")
        process = Process(0 if network == self.ended else None)
        return Tap(
            network, f"c-{network}", cast(subprocess.Popen[bytes], process), packets, messages
        )

    def docker(self, *argv: str, **_options: object) -> str:
        """Note which container is told to stop."""
        self.stopped.append(argv[-1])
        return ""


@pytest.fixture
def run(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Callable[[Taps], dict[str, Path]]:
    """Return a function that captures an empty scenario."""

    def capture_nothing(taps: Taps) -> dict[str, Path]:
        monkeypatch.setattr(waiting, "POLL_SECONDS", 0.001)
        monkeypatch.setattr(capture, "_open", taps.open)
        monkeypatch.setattr(engine.cli, "docker", taps.docker)
        with capturing(factory.cluster(Home(tmp_path)), tmp_path, LAST) as found:
            return found

    return capture_nothing


def test_whole_capture_is_taken(run: Callable[[Taps], dict[str, Path]]) -> None:
    taps = Taps()

    assert set(run(taps)) == set(NETWORKS)
    assert taps.stopped == [f"c-{network}" for network in NETWORKS]


@pytest.mark.parametrize("network", NETWORKS)
def test_capture_that_ended_early_is_refused(
    run: Callable[[Taps], dict[str, Path]], network: str
) -> None:
    """A capture that hit a limit or was killed has missed the later traffic."""
    with pytest.raises(CitadelleError, match=f"« {network} » finie avant le scénario"):
        run(Taps(ended=network))


@pytest.mark.parametrize("network", NETWORKS)
@pytest.mark.parametrize(
    "said",
    ["7 packets dropped by kernel\n", "1 packet dropped by kernel\n", ""],
    ids=["sept", "un", "rien dit"],
)
def test_lost_packets_are_refused(
    run: Callable[[Taps], dict[str, Path]], network: str, said: str
) -> None:
    """A dropped packet may be the one in clear text, so tcpdump must report zero drops."""
    with pytest.raises(CitadelleError, match=f"« {network} » incomplète"):
        run(Taps(said={network: said}))


def test_capture_without_its_end_marker_is_refused(
    run: Callable[[Taps], dict[str, Path]], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The kernel delivers packets late, so a file is complete only once it has the end marker."""
    monkeypatch.setattr(capture, "STOP_SECONDS", 0.01)
    taps = Taps()
    monkeypatch.setattr(taps, "open", _without_end_marker(taps))

    with pytest.raises(CitadelleError, match="Derniers mots"):
        run(taps)
    assert len(taps.stopped) == len(NETWORKS)


def _without_end_marker(taps: Taps) -> Callable[[Cluster, str, Path], Tap]:
    opened = taps.open

    def open_(cluster: Cluster, network: str, directory: Path) -> Tap:
        tap = opened(cluster, network, directory)
        tap.packets.write_bytes(b"paquets")
        return tap

    return open_
