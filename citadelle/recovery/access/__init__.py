"""Keep today's access when the data go back in time, by a restore or by `upgrade --back`."""
