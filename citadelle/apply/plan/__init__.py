"""Compare the desired state with the observed state, and compute the actions to apply."""
