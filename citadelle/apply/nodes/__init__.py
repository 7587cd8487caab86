"""Operations on nodes: add, remove, restart, move to another disk, and choose a leader."""
