"""Observe what a running cluster has loaded, without changing anything."""
