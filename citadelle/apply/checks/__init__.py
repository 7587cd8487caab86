"""Refuse a change that must not run, before anything is touched."""
