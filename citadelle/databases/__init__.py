"""Databases, roles and logical slots: their declared state, dumps, loads and imports."""
