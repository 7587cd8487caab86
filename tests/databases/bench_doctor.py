"""Time what `doctor` reads in a database of 2,000 tables, then of 20,000.

It prints figures and asserts none: pytest -s tests/databases/bench_doctor.py
CITADELLE_PG_IMAGE spares the cluster.
"""

import time

from citadelle.clients import postgres
from citadelle.databases import replica_identity
from citadelle.observe import doctor_bloat, doctor_facts, doctor_sequences
from tests.databases._server import BASE

# Every table has received an insertion and seems large, so none is left out early.
CREATE = r"""
SET ROLE owner;
SELECT format('CREATE TABLE public.t%s (id serial PRIMARY KEY, a int, b date);
    INSERT INTO public.t%1$s DEFAULT VALUES', n) FROM generate_series({}, {}) n \gexec
RESET ROLE; ANALYZE; UPDATE pg_class SET relpages = 1000 WHERE relname ~ '^t[0-9]';
"""
KEYS_MEMORY = "SELECT sum(total_bytes)::int8 >> 20 FROM pg_backend_memory_contexts;"
NEW = ("bloat", "unidentified")


def test_time_grows_with_the_number_of_tables(server):
    server.sql("CREATE PUBLICATION p FOR ALL TABLES")
    others = {name: sql for name, sql in doctor_facts.DATABASE.items() if name not in NEW}
    scripts = {
        "other rules": doctor_facts._query(others, doctor_facts.READ_SEQUENCES),
        "bloat": doctor_facts._query({"bloat": doctor_bloat.QUERY}),
        "identities": doctor_facts._query({"unidentified": replica_identity.PUBLISHED}),
        "keys": f"{doctor_facts.TIMEOUTS}{doctor_sequences.script()}{KEYS_MEMORY}",
    }
    for first, last in ((1, 2000), (2001, 20_000)):
        postgres.run_sql(server, "pg1", CREATE.format(first, last), database=BASE, seconds=3600)
        for name, script in scripts.items():
            start = time.monotonic()
            output = postgres.run_sql(server, "pg1", script, database=BASE, seconds=600)
            print(f"{last} tables, {name}: {time.monotonic() - start:.1f} s")
        print(f"{last} tables, keys: {int(output)} MiB")
