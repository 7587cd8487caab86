"""Keep logical replication consumers from getting ahead of the failover candidate.

After a failover, a consumer would resume beyond the fork, and miss the new primary's first commits.
PostgreSQL holds it back for the slots of synchronized_standby_slots, which Patroni 4.1 does not
manage: here it is written with synchronous_standby_names, for the same members.
"""

from __future__ import annotations

import re

from patroni.collections import CaseInsensitiveDict
from patroni.postgresql.config import ConfigHandler

from overrides import override, require


def _with_slots(handler: ConfigHandler, configuration: CaseInsensitiveDict | None = None) -> None:
    # Without a configuration, Patroni's method also falls back to the server's parameters.
    parameters = (configuration or handler._server_parameters).copy()
    members = re.findall(r"pg\d", parameters.get("synchronous_standby_names") or "")
    if members:
        parameters["synchronized_standby_slots"] = ",".join(members)
    _patroni_write(handler, parameters)


require(ConfigHandler, "_server_parameters")
_patroni_write = override(ConfigHandler, "write_postgresql_conf", "884391c37889", _with_slots)
