"""Pseudonymise a restored copy of a database, according to a mask file."""
