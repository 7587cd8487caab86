"""The security audit: controls that each check one property of a running cluster.

`invoke audit` writes their results as a report, and `nox -s security` requires them to pass. Tests
also break the most important properties on a copy, to prove that those controls can fail.
"""
