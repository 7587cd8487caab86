"""Ordered procedures: disaster recovery, repairs, restores and major upgrades."""
