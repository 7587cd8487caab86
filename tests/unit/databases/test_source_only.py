"""Test what `db.load --replace` takes out of a dump."""

from citadelle.databases.dump import dump_text, source_only

KEPT = "COPY public.cron (a) FROM stdin;\nx\n\\.\nGRANT ALL ON TABLE cron TO dpi;\n"
IN_CRON = """COPY cron.job (jobid) FROM stdin;\n1\n\\.
INSERT INTO "cron"."job" VALUES (2);
SELECT pg_catalog.setval('cron.jobid_seq', 2, true);
CREATE POLICY cron_job_policy ON cron.job USING (true);
ALTER TABLE cron.job ENABLE ROW LEVEL SECURITY;
GRANT USAGE ON SCHEMA cron TO dpi;
GRANT ALL ON FUNCTION cron.unschedule(bigint) TO dpi;
"""
OTHERS = """CREATE EXTENSION IF NOT EXISTS pg_cron WITH SCHEMA pg_catalog;
COMMENT ON EXTENSION pg_cron IS 'x';
CREATE USER MAPPING FOR public SERVER s OPTIONS (password 'x');
CREATE SUBSCRIPTION s CONNECTION 'x' PUBLICATION p WITH (connect = false);
ALTER SUBSCRIPTION s OWNER TO postgres;
"""


def data(items):
    return [one.data for one in items]


def read(text):
    return dump_text.read([text.encode()])


def test_jobs_subscriptions_and_mappings_are_removed_and_named():
    found = set()

    assert data(source_only.removed(read(OTHERS + IN_CRON + KEPT), found)) == data(read(KEPT))
    assert found == {source_only.JOBS, source_only.SUBSCRIPTIONS, source_only.MAPPINGS}


def test_an_applications_own_schema_named_cron_stays():
    text = f"CREATE SCHEMA cron;\n{IN_CRON}"

    assert data(source_only.removed(read(text), set())) == data(read(text))
