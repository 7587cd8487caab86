"""Disaster recovery: promote the remote site when the preferred one is lost, then fail back."""
