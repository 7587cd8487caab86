"""Check that an S3 bucket applies Object Lock to uploads, which rclone cannot query."""

from __future__ import annotations

import configparser
import json
import subprocess
from datetime import UTC, datetime
from email import message_from_string

CONFIGURATION, AUTHORITY = "/etc/citadelle/rclone.conf", "/etc/citadelle/tls/ca-s3.crt"
DAY = 86400


def headers(key: str) -> str:
    """Return the headers of an object; the keys go to curl by its standard input."""
    settings = configparser.ConfigParser(interpolation=None)
    settings.read(CONFIGURATION)
    s3, bucket = settings["s3"], settings["copie"]["remote"].partition(":")[2]
    user = json.dumps(f"{s3['access_key_id']}:{s3['secret_access_key']}", ensure_ascii=False)
    argv = ["curl", "--silent", "--show-error", "--fail", "--head", "--max-time", "60"]
    argv += ["--cacert", AUTHORITY, "--aws-sigv4", f"aws:amz:{s3['region']}:s3", "--config", "-"]
    argv.append(f"{s3['endpoint']}/{bucket}/{key}")
    done = subprocess.run(
        argv, input=f"user = {user}\n", capture_output=True, text=True, check=False
    )
    if done.returncode:
        raise OSError(done.stderr.strip())
    return done.stdout


def lock(said: str) -> tuple[str, float]:
    """Return the mode of an object's lock, if it has one, and the days that are left of it."""
    found = message_from_string(said.partition("\n")[2])
    mode, until = found["x-amz-object-lock-mode"], found["x-amz-object-lock-retain-until-date"]
    if not (mode and until and found["x-amz-version-id"]):
        return "", 0
    left = datetime.fromisoformat(until) - datetime.now(UTC)
    return mode.upper(), max(left.total_seconds() / DAY, 0)
