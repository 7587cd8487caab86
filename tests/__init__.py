"""The test suite: unit tests, tests on running clusters, and their shared helpers."""
