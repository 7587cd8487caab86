"""`invoke airgap.rpms`: resolve the RPMs of a RHEL-family host, list them and download them."""

from citadelle.airgap.rpms.resolution import FOLDER, Request, Resolution, parse_request, report, run

__all__ = [
    "FOLDER",
    "Request",
    "Resolution",
    "parse_request",
    "report",
    "run",
]
