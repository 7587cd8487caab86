"""Keep logical replication consumers from getting ahead of the failover candidate.

After a failover, a consumer would resume beyond the fork, and miss the new primary's first commits.
PostgreSQL holds it back for the slots of synchronized_standby_slots, which Patroni 4.1 does not
manage: here it is written with synchronous_standby_names, for the same members.
"""

from __future__ import annotations

import copy
import errno
import os
import re
from pathlib import Path

from patroni.collections import CaseInsensitiveDict
from patroni.postgresql.config import ConfigHandler

from overrides import override, require

DRAFT = Path("/run/patroni/postgresql.conf")


def _with_slots(handler: ConfigHandler, configuration: CaseInsensitiveDict | None = None) -> None:
    # Without a configuration, Patroni's method also falls back to the server's parameters.
    parameters = (configuration or handler._server_parameters).copy()
    members = re.findall(r"pg\d", parameters.get("synchronous_standby_names") or "")
    if members:
        parameters["synchronized_standby_slots"] = ",".join(members)
    try:
        _patroni_write(handler, parameters)
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise
        _write_in_place(handler, parameters)


def _write_in_place(handler: ConfigHandler, parameters: CaseInsensitiveDict) -> None:
    """Reuse the blocks of postgresql.conf, when the disk has none for Patroni's temporary file.

    Otherwise a full primary could never name the synchronous standby that is to replace it.
    """
    in_memory = copy.copy(handler)
    in_memory._postgresql_conf = str(DRAFT)
    _patroni_write(in_memory, parameters)
    content = DRAFT.read_bytes()
    with Path(handler._postgresql_conf).open("r+b") as file:
        if len(content) > 512 * os.fstat(file.fileno()).st_blocks:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), file.name)
        file.write(content)
        file.truncate()


require(ConfigHandler, "_server_parameters", "_postgresql_conf")
_patroni_write = override(ConfigHandler, "write_postgresql_conf", "884391c37889", _with_slots)
