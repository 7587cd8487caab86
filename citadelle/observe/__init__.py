"""Observe a running cluster: status, diagnosis, alerts, sessions, logs and privileges."""
