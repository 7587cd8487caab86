"""The `db.*` tasks, which manage the applications' databases and roles."""
