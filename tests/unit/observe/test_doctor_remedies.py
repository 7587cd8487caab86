"""Check that the remedy of each rule of `doctor` is played by a test, or cannot be."""

import re

import pytest

from citadelle.base.workspace import ROOT
from citadelle.observe import doctor

# A test of these modules plays a rule's remedy when it names that rule.
MODULES = (
    "tests/databases/test_remedies.py",
    "tests/databases/test_remedies_sql.py",
    "tests/databases/test_doctor_bloat.py",
    "tests/databases/test_doctor_locks.py",
    "tests/databases/test_doctor_sequences.py",
    "tests/databases/test_replica_identity.py",
    "tests/machines/test_cluster_pooled_path.py",
    "tests/machines/test_cluster_clients.py",
)
CANNOT_BE_PLAYED = {
    "session_needs": "The remedy is in the application, and the advice stays for 24 hours.",
    "temporary_files": "The role is unknown, and the counter only falls over days of work.",
    "cache_hit_ratio": "The ratio covers all the reads since the statistics were reset.",
}


@pytest.mark.parametrize("name", sorted({r.__name__ for r in doctor.RULES} | {*CANNOT_BE_PLAYED}))
def test_rule_is_either_played_or_listed(name):
    sources = "".join((ROOT / path).read_text(encoding="utf-8") for path in MODULES)
    played = name in re.findall(r"\bdoctor(?:_\w+)?\.(\w+)", sources)

    assert name in {rule.__name__ for rule in doctor.RULES}
    assert played != (name in CANNOT_BE_PLAYED)
