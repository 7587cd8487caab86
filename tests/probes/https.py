"""Send HTTPS requests with the product's client and a longer timeout."""

from __future__ import annotations

from functools import partial

from citadelle.clients import https

# The product gives up sooner, to ask another node. A test asks one listener and wants its answer,
# also from a machine that is busy with other clusters.
SECONDS = 10.0

request = partial(https.request, seconds=SECONDS)
