"""Run the commands that `invoke watch.checks` writes, as Nagios would."""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess

from citadelle.model.cluster import Cluster
from citadelle.observe import alerts

PLUGINS = "/usr/lib/nagios/plugins"
OK, CRITICAL = 0, 2


def installed() -> str | None:
    """Return the plugin's path, if there is one."""
    return shutil.which("check_curl", path=PLUGINS)


def check(cluster: Cluster, alert: str, password: str = "") -> int:
    """Return the state of one alert's service: OK or CRITICAL."""
    text = alerts.nagios_config(cluster)
    service = re.search(rf"check_command +\w\S*!{alert}$", text, re.MULTILINE)
    command = re.search(r"command_line +(.+)", text)
    address = re.search(r"address +(\S+)", text)
    assert service
    assert command
    assert address
    password = password or cluster.settings.watch_password.reveal()
    macros = {
        "$USER1$": PLUGINS,
        "$USER5$": password.replace("'", "'\"'\"'"),
        "$HOSTADDRESS$": address[1],
        "$ARG1$": alert,
        f"/etc/nagios/{cluster.name}.crt": shlex.quote(str(cluster.home.pki / "admin" / "ca.crt")),
    }
    line = command[1]
    for macro, value in macros.items():
        line = line.replace(macro, value)
    # Its exit code is the answer, not a failure.
    return subprocess.run(shlex.split(line), check=False, capture_output=True).returncode
