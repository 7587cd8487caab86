"""Shared utilities: errors, files, locks, signals, console output and HTML reports."""
