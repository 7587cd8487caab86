"""The mixed workload: what applications do beside short writes, and the verdict after it."""
