"""The load generator, its ledger of acknowledged writes, and the mixed workload."""
