"""Defaults of the commands' options; the help reads them without importing what uses them."""

# How long clients may take to leave a pooler by themselves (`--drain`).
DRAIN_SECONDS = 30
# How long a long transaction is waited for (`--wait`).
WAIT_SECONDS = 120
