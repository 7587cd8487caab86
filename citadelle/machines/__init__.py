"""Checks and preparation of the servers that host the cluster."""
