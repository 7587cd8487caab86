"""Planned switchover, and the PgBouncer pause that hides it from pooled clients."""
