"""Backups, the repository's copies and exports, and the vault of secrets."""
