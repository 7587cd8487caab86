"""The procedures that commands run on a cluster: rotations, updates, maintenance, removals."""
