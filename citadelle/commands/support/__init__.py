"""Write the archive of `invoke doctor --report`, which leaves the site (docs/urgence.md)."""
