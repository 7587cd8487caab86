"""A logical consumer is never ahead of the standby that would succeed.

After a failover it would resume beyond the fork, and miss the new primary's first commits.
PostgreSQL holds it back for the slots of synchronized_standby_slots, which Patroni 4.1 does not
manage: here it is written with synchronous_standby_names, for the same members. Imported by api.py.
"""

from __future__ import annotations

import re

from patroni.collections import CaseInsensitiveDict
from patroni.postgresql.config import ConfigHandler

_write = ConfigHandler.write_postgresql_conf


def _with_slots(handler: ConfigHandler, configuration: CaseInsensitiveDict | None = None) -> None:
    parameters = (configuration or handler._server_parameters).copy()  # its default
    members = re.findall(r"pg\d", parameters.get("synchronous_standby_names") or "")
    if members:
        parameters["synchronized_standby_slots"] = ",".join(members)
    _write(handler, parameters)


ConfigHandler.write_postgresql_conf = _with_slots
