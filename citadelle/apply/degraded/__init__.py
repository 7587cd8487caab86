"""Change a cluster while some of its nodes are absent, and prepare for their return."""
