"""Citadelle deploys a secure, highly available PostgreSQL cluster and tests its guarantees.

The subpackages are layers. pyproject.toml enforces their import order, and CONTRIBUTING.md says
what each one holds.
"""
