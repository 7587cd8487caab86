"""Read the drift of the proxies and the poolers, and show the drift of the whole cluster."""

from citadelle.observe.drift.overview import Runtime, of_running, runtime, show, warnings

__all__ = [
    "Runtime",
    "of_running",
    "runtime",
    "show",
    "warnings",
]
