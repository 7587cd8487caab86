"""Take the series of a healthy cluster, and extend them in time for promtool.

promtool's clock starts at 0, which stands for the moment when the series were taken.
"""

from __future__ import annotations

import itertools
import re
import time
from dataclasses import dataclass

from citadelle.base.waiting import wait_until
from citadelle.clients.prometheus import FIRING

DAY = 86400
STALE, NO_SAMPLE = "stale", "_"
# The logins that earlier tests had refused count for two minutes, and a failover for five.
CALM_SECONDS = 330
# Only the sources' own periods refresh these files; any other file grows old.
REWRITTEN_SECONDS = {"measures.prom": 20, "logins.prom": 600, "dumps.prom": 20}
COPY_SECONDS = 600
# This gives the scrape job of a metric that a healthy cluster lacks, by the start of its name.
JOBS = {
    "citadelle_(database|logical|import)|pg_": "postgresql",
    "citadelle_(primary|repair|checksum|failover|commits)|patroni_": "patroni",
    "pgbouncer_": "pgbouncer",
    "alertmanager_": "alertes",
    "citadelle_refused": "machine",
    "citadelle_|node_|disque:": "depot",
}
SITES = {"pg1": "dc1", "pg2": "dc1", "pg3": "remote"}


@dataclass(frozen=True)
class Series:
    """A metric's name and labels; as a selector, it may lack some labels."""

    name: str
    labels: frozenset[tuple[str, str]]

    def label(self, name):
        return dict(self.labels).get(name, "")

    @property
    def source(self):
        return self.label("job"), self.label("instance")

    def selects(self, other):
        return self.name == other.name and self.labels <= other.labels

    def __str__(self):
        inside = ",".join(f'{key}="{value}"' for key, value in sorted(self.labels))
        return f"{self.name}{{{inside}}}"


def series(name, /, **labels):
    return Series(name, frozenset(labels.items()))


def metrics_read_by(expressions):
    """Return the names of the scraped or recorded metrics that these expressions select."""
    prefixes = "patroni|etcd|haproxy|pgbouncer|pg|node|citadelle|alertmanager|promhttp"
    return {"up", *re.findall(rf"\b(?:{prefixes})_\w+", " ".join(expressions))}


class Healthy:
    """The series that the rules read, as a healthy cluster gives them.

    The PostgreSQL nodes are renamed, so that pg1 is the primary and pg2 its synchronous standby.
    """

    def __init__(self, cluster, prometheus, names):
        self.settings = cluster.settings

        def unwell():
            rows = prometheus.query(FIRING.replace('alertstate="firing", ', ""))
            if rows or prometheus.query("up == 0"):
                return ", ".join(row["alertname"] for row in rows) or "source muette"
            scraped = prometheus.query('up{job="postgresql"}')
            return None if len(scraped) == len(cluster.pg) else "PostgreSQL pas encore lu"

        wait_until(unwell, "Cluster sans alerte", CALM_SECONDS)
        rows = prometheus.query(f'{{__name__=~"{"|".join(sorted(names))}"}}')
        now = time.time()
        renamed = _names_by_role(rows)
        self.values = {}
        for row in rows:
            value, name = row.pop("value"), row.pop("__name__")
            if row.get("instance") in renamed:
                row["instance"] = renamed[row["instance"]]
                row["datacentre"] = SITES[row["instance"]]
            is_date = name.endswith(("_timestamp_seconds", "_mtime_seconds"))
            self.values[series(name, **row)] = value - now if is_date else value

    def extended(self, step, count):
        """Return ``count`` samples of each series of a quiet cluster, whose jobs run on time."""
        moments = range(0, step * count, step)
        found = {
            one: [self._value(one, first, moment) for moment in moments]
            for one, first in self.values.items()
        }
        drill = self.new(series("citadelle_drill_last_timestamp_seconds", instance="backup1"))
        if self.settings.backup_drill and drill not in found:
            period = self._period(drill)
            found[drill] = [t - t % period if t >= period else NO_SAMPLE for t in moments]
        return found

    def new(self, selector):
        """Return a series that the cluster lacks, with the labels that its scrape would add."""
        job = next(job for start, job in JOBS.items() if re.match(start, selector.name))
        target = series("up", job=job, instance=selector.label("instance"))
        (up,) = filter(target.selects, self.values)
        return series(selector.name, **dict(up.labels) | dict(selector.labels))

    def _value(self, one, first, moment):
        s = self.settings
        if one.name == "node_time_seconds":
            return moment
        if one.name.endswith("_bucket"):  # the same latencies go on
            return first * (1 + moment // 60)
        if one.name == "pg_stat_archiver_archived_count":
            return first + moment // s.backup_archive_seconds
        if one.name == "citadelle_certificate_end_timestamp_seconds":
            renewal = first - s.cert_renew_days * DAY + DAY  # the timer runs once a day
            return first if moment < renewal else renewal + s.cert_days * DAY
        period = self._period(one)
        if period and moment >= period:
            return moment - moment % period
        return first

    def _period(self, one):
        """Return how often a job renews this date, or None if it never does."""
        s = self.settings
        if one.name == "node_textfile_mtime_seconds":
            return REWRITTEN_SECONDS.get(one.label("file").rpartition("/")[2])
        scheduled = {
            "citadelle_verify_last_timestamp_seconds": s.backup_verify,
            "citadelle_drill_last_timestamp_seconds": s.backup_drill,
        }
        if job := scheduled.get(one.name):
            return DAY if job.day is None else 7 * DAY
        return {
            "citadelle_archive_last_timestamp_seconds": s.backup_archive_seconds,
            "citadelle_copy_last_timestamp_seconds": COPY_SECONDS,
        }.get(one.name)


def _names_by_role(rows):
    def node(name):
        return next(r["instance"] for r in rows if r["__name__"] == name and r["value"] == 1)

    order = dict.fromkeys((node("patroni_primary"), node("patroni_sync_standby"), *SITES))
    return dict(zip(order, SITES, strict=True))


def expand(notation, count):
    """Return ``count`` samples from promtool's notation; a single number lasts throughout."""
    if "x" not in notation:
        return [float(notation)] * count
    samples = []
    for word in notation.split():
        first, _, times = word.partition("x")
        if first in (STALE, NO_SAMPLE):
            samples += [first] * int(times or 1)
        else:
            start, _, increment = first.partition("+")
            steps = range(int(times or 0) + 1)
            samples += [float(start) + float(increment or 0) * step for step in steps]
    return (samples + [NO_SAMPLE] * count)[:count]


def notation(samples):
    """Return samples as promtool reads them."""
    words = []
    for sample, same in itertools.groupby(samples):
        count = len(list(same))
        if sample == STALE:
            words.append(f"{STALE} _x{count - 1}" if count > 1 else STALE)
        elif sample == NO_SAMPLE:
            words.append(f"_x{count}")
        else:
            words.append(f"{sample:f}x{count - 1}" if count > 1 else f"{sample:f}")
    return " ".join(words)
