"""Issue, renew and check the cluster's CAs and certificates.

The same checks (:mod:`citadelle.pki.checks`) decide what ``invoke certs`` reissues, what ``invoke
certs.check`` reports and what stops ``invoke up``.
"""

from citadelle.pki.inspection import (
    ABSENT,
    Row,
    authorities,
    expiry,
    expiry_timestamps,
    fingerprint,
    problems,
    require,
    require_own,
    rows,
    trusts,
)
from citadelle.pki.issuing import Issued, ensure, renew, renewal_warnings
from citadelle.pki.site.folder import clients_file, trust_file

__all__ = [
    "ABSENT",
    "Issued",
    "Row",
    "authorities",
    "clients_file",
    "ensure",
    "expiry",
    "expiry_timestamps",
    "fingerprint",
    "problems",
    "renew",
    "renewal_warnings",
    "require",
    "require_own",
    "rows",
    "trust_file",
    "trusts",
]
