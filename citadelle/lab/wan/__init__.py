"""Emulate a slow, lossy or cut WAN link between the sites of a single-machine cluster."""
