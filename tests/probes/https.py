"""Send HTTPS requests with the product's client and a longer timeout."""

from __future__ import annotations

from functools import partial

from citadelle.clients import https

# The product times out sooner, because it can try another node. A test needs the answer of one
# listener, even on a machine that is busy with other clusters.
SECONDS = 10.0

request = partial(https.request, seconds=SECONDS)
client = partial(https.client, seconds=SECONDS)
