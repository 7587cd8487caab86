"""The one table of the values at which a measure becomes a finding.

The commands, the alert rules, the monitoring page, the nodes' monitor and the manual all read it.
"""

from __future__ import annotations

import math
from typing import NamedTuple

MIB, GIB = 2**20, 2**30
MINUTE, HOUR, DAY = 60, 3600, 86400
# No value is above or below this one.
NEVER = math.nan


class Threshold(NamedTuple):
    """The levels of one measure. The first three are severities (citadelle/model/finding.py)."""

    notice: float = NEVER
    warning: float = NEVER
    urgent: float = NEVER
    alert: float = NEVER
    switchover: float = NEVER
    # Whether the measure is bad below its levels, rather than above them.
    is_minimum: bool = False


# The page cannot measure less than its notice. A switchover leaves less than a second of replay.
REPLICA_LAG_BYTES = Threshold(notice=100_000, switchover=16 * MIB, alert=256 * MIB)
# The warning is a quarter of what a slot may retain by default (config/patroni/patroni.yml.j2).
SLOT_WAL_BYTES = Threshold(warning=GIB // 2, alert=GIB)
SLOT_UNREAD_SECONDS = Threshold(alert=HOUR)

# The repository knows which backup is due or running; `status` only knows the schedule's period.
BACKUP_DELAY_SECONDS = Threshold(warning=DAY, alert=3 * HOUR)
UNARCHIVED_WAL_BYTES = Threshold(alert=256 * MIB)
COPY_AGE_SECONDS = Threshold(warning=HOUR, alert=HOUR)
VERIFICATION_AGE_DAYS = Threshold(alert=15)
# After a month, operators have forgotten the procedure.
DRILL_AGE_DAYS = Threshold(warning=31, alert=31)

DISK_FREE_PERCENT = Threshold(warning=10, alert=10, is_minimum=True)
DISK_LEFT_DAYS = Threshold(notice=60, warning=14, alert=14, is_minimum=True)
MEMORY_FREE_PERCENT = Threshold(alert=5, is_minimum=True)
# The warning compares with the workstation, which keeps its time less well than a server.
CLOCK_SKEW_SECONDS = Threshold(warning=MINUTE, alert=2)
# CERT_RENEW_DAYS gives the earlier levels.
CERTIFICATE_LEFT_DAYS = Threshold(alert=7, is_minimum=True)
ETCD_QUOTA_PERCENT = Threshold(alert=80)
ETCD_FSYNC_SECONDS = Threshold(alert=0.5)

CONNECTIONS_PERCENT = Threshold(warning=80)
POOL_WAIT_SECONDS = Threshold(warning=1, alert=10)
PROXY_BUSY_PERCENT = Threshold(alert=90)
REFUSED_LOGINS = Threshold(alert=50)
LOCK_WAIT_SECONDS = Threshold(warning=10)
TRANSACTION_SECONDS = Threshold(warning=15 * MINUTE)

# VACUUM is said to be held back by what is older than this many transactions.
HELD_XID_AGE = Threshold(warning=1_000_000)
# VACUUM enters failsafe mode at 1.6 billion, and PostgreSQL refuses writes at 2.1 (manual, 24.1.5).
# Autovacuum freezes transactions from 200 million, and multixacts from 400.
XID_AGE = Threshold(warning=500_000_000, urgent=1_200_000_000, alert=1_200_000_000)
MULTIXACT_AGE = XID_AGE._replace(warning=700_000_000)
NOTIFY_QUEUE_PERCENT = Threshold(warning=10, urgent=50)
SEQUENCE_PERCENT = Threshold(warning=70, urgent=99)
# A B-tree that is filled in random order leaves a third of its pages empty, even after a REINDEX.
BLOAT_PERCENT = Threshold(notice=50)
