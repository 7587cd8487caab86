"""Index the sampled values of the columns that may refer to a key, for joins.py.

A key is then compared with the few columns that have its values, and not with every column.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from pathlib import Path

from backup.mask import scratch
from backup.mask.text import encoded

# A few references may lead nowhere.
JOINED_SHARE = 0.9
# A column's anchors are so many of its values that any key which it joins has one of them. Its
# reach bounds the keys that it may join, by their largest number.
SCHEMA = """
CREATE TABLE probes (value TEXT, result BLOB, number INTEGER,
  PRIMARY KEY (value, result, number)) WITHOUT ROWID;
CREATE TABLE anchors (value TEXT, reach REAL, number INTEGER,
  PRIMARY KEY (value, reach, number)) WITHOUT ROWID;
CREATE TABLE columns (number INTEGER PRIMARY KEY, results TEXT);
"""
PROBED = """
SELECT given.value FROM json_each(?) AS given
WHERE EXISTS (SELECT 1 FROM probes WHERE probes.value = given.value)
"""
# CROSS JOIN sets the order of SQLite's loops.
ANCHORED = """
SELECT number FROM json_each(?) AS given
CROSS JOIN anchors ON anchors.value = given.value AND reach >= ?
"""
# Two ranges of the index skip the equal results, which `<>` would read.
DISAGREEING = """
SELECT number FROM probes WHERE value = :value AND result < :result
UNION ALL SELECT number FROM probes WHERE value = :value AND result > :result
"""


class Probes:
    """Columns, by number, with the masked form of some of their values; it is kept in a file."""

    def __init__(self, path: Path) -> None:
        self._file = scratch.create(path, SCHEMA)
        # The reach of each column.
        self.reaches: dict[int, float] = {}
        # The number of values of all columns.
        self.size = 0

    def add(self, number: int, results: Mapping[str, str], reach: float) -> None:
        """Record a column."""
        self.reaches[number] = reach
        self.size += len(results)
        self._file.execute("INSERT INTO columns VALUES (?, ?)", (number, json.dumps(results)))
        self._file.executemany("INSERT INTO probes VALUES (?, ?, ?)", _probes(number, results))
        anchors = [(value, reach, number) for value in _anchors(results)]
        self._file.executemany("INSERT INTO anchors VALUES (?, ?, ?)", anchors)

    def remove(self, number: int) -> None:
        """Leave a column out of the later searches."""
        results = self.results(number)
        reach = self.reaches.pop(number)
        self.size -= len(results)
        probe = "DELETE FROM probes WHERE (value, result, number) = (?, ?, ?)"
        self._file.executemany(probe, _probes(number, results))
        anchor = "DELETE FROM anchors WHERE (value, reach, number) = (?, ?, ?)"
        self._file.executemany(anchor, [(value, reach, number) for value in _anchors(results)])

    def results(self, number: int) -> dict[str, str]:
        """Return the masked form of each value of a column."""
        query = "SELECT results FROM columns WHERE number = ?"
        results: dict[str, str] = json.loads(self._file.execute(query, (number,)).fetchone()[0])
        return results

    def probed(self, values: Collection[str]) -> set[str]:
        """Return those of these values that some column has."""
        return {value for (value,) in self._file.execute(PROBED, (json.dumps(values),))}

    def anchored(self, values: Collection[str], reach: float) -> set[int]:
        """Return the columns of at least this reach that have an anchor among these values."""
        return {number for (number,) in self._file.execute(ANCHORED, (json.dumps(values), reach))}

    def disagreeing(self, results: Mapping[str, str]) -> set[int]:
        """Return the columns in which one of these values has another masked form."""
        numbers: set[int] = set()
        for value, result in results.items():
            rows = self._file.execute(DISAGREEING, {"value": value, "result": encoded(result)})
            numbers.update(number for (number,) in rows)
        return numbers


def _probes(number: int, results: Mapping[str, str]) -> list[tuple[str, bytes, int]]:
    return [(value, encoded(result), number) for value, result in results.items()]


def _anchors(values: Collection[str]) -> list[str]:
    """Return one value more than a joined key may lack: the largest, which the fewest keys have."""
    may_lack = len(values) - int(JOINED_SHARE * len(values))
    return sorted(values, key=lambda value: (len(value), value), reverse=True)[: may_lack + 1]
