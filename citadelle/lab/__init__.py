"""The test lab: load generation, fault injection, benchmarks, packet capture and their reports."""
