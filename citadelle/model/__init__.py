"""The validated description of a cluster, and everything that is derived from it alone."""
