"""Places, found by their vector or their position."""
