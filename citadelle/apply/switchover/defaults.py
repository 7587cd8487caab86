"""Defaults of command options, kept apart so that the help needs no heavy import."""

# How long clients may take to leave a pooler by themselves (`--drain`).
DRAIN_SECONDS = 30
# How long to wait for long transactions to end (`--wait`).
WAIT_SECONDS = 120
