"""Point-in-time recovery (PITR): in place, beside the cluster, or for a single database."""
