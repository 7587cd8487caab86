"""Start, change and stop a cluster: compute a plan, then apply it while the service goes on."""
