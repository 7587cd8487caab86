"""Run CHECKPOINT for a machine's shutdown, which knows neither the port nor the superuser."""

from __future__ import annotations

import subprocess

import yaml
from postgres.launch import CONFIGURATION

if __name__ == "__main__":
    own = yaml.safe_load(CONFIGURATION.read_bytes())["postgresql"]
    user, port = own["authentication"]["superuser"]["username"], own["listen"].rpartition(":")[2]
    place = ("--host=/run/postgresql", f"--port={port}", f"--username={user}", "--dbname=postgres")
    raise SystemExit(subprocess.call(("psql", "-Xq", *place, "--command=CHECKPOINT")))
