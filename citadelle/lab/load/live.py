"""One line that says how the run goes."""

from __future__ import annotations

from rich.live import Live
from rich.text import Text

from citadelle.base.numbers import amount, count, duration
from citadelle.base.progress import console
from citadelle.lab.load.load import Load
from citadelle.lab.load.recorder import Snapshot

# How often the progress line is refreshed on a terminal, and printed in a log.
TERMINAL_SECONDS = 0.25
LOG_SECONDS = 5.0


def show_progress(load: Load) -> None:
    """Show the progress line until the clients have ended; a terminal updates it in place."""
    if not console.is_terminal:
        while not load.wait(LOG_SECONDS):
            console.print(progress_line(load.snapshot()))
        return
    with Live(progress_line(load.snapshot()), console=console, auto_refresh=False) as shown:
        while not load.wait(TERMINAL_SECONDS):
            shown.update(progress_line(load.snapshot()), refresh=True)


def progress_line(seen: Snapshot) -> Text:
    """Return elapsed time, rate and latencies of the last full second, longest gap, errors."""
    text = Text(f"{duration(seen.elapsed)}  ")
    if seen.last:
        latencies = (amount(seen.last.p50_ms), amount(seen.last.p99_ms))
        text.append(f"{count(seen.last.answered)} req/s  p50/p99 {'/'.join(latencies)} ms  ")
    if seen.gap_seconds is not None:
        text.append(f"coupure max {amount(seen.gap_seconds)} s  ")
    errors = ", ".join(f"{e.stage} {e.name} × {count(e.count)}" for e in seen.errors)
    return text.append(errors or "aucune erreur", style="red" if errors else "green")
