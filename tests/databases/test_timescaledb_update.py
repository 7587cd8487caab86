"""Test the update of TimescaleDB, which refuses it in a session that has loaded its library."""

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.databases import extensions
from citadelle.databases.dump.source import Source
from citadelle.deploy import images
from tests import standalone

# Debian ships one version. The earlier one is made from it, under a number of the same length.
RECIPE = r"""
FROM {image}
USER root
RUN apt-get update && apt-get install -y postgresql-17-timescaledb \
 && cd /usr/share/postgresql/17/extension && lib=/usr/lib/postgresql/17/lib/timescaledb \
 && set -- $(ls timescaledb--*--*.sql | sort -V | tail -n 1 | sed 's/--/ /g; s/.sql//') \
 && perl -pe "s/\Q$3\E/$2/g" $lib-$3.so > $lib-$2.so \
 && perl -pe "s/\Q$3\E/$2/g" timescaledb--$3.sql > timescaledb--$2.sql && echo $2 > /earlier
"""
START = f"{standalone.START.rstrip()} --shared-preload-libraries=timescaledb"
HYPERTABLE = """
CREATE TABLE public.pouls AS SELECT now() AS at;
SELECT public.create_hypertable('public.pouls', 'at', migrate_data => true);
"""


@pytest.fixture
def server(site):
    name = "citadelle-timescaledb:test"
    recipe = RECIPE.format(image=images.name(site.cluster.topology, "pg"))
    engine.cli.docker("build", f"--tag={name}", "-", stdin=recipe.encode())
    with standalone.postgresql(name, START) as container:
        yield Source(container, "postgres")
    engine.images.remove(name)


def test_update_runs_before_the_earlier_library_is_loaded(server, monkeypatch):
    def run_sql(_topology, _node, sql, **_):
        psql = ("psql", "-qAtX", "--set=ON_ERROR_STOP=1")
        return engine.execute(server.container, *psql, stdin=sql.encode())

    monkeypatch.setattr(extensions, "run_sql", run_sql)
    earlier = engine.execute(server.container, "cat", "/earlier").strip()
    run_sql(None, "", f"CREATE EXTENSION timescaledb VERSION '{earlier}'; {HYPERTABLE}")
    with pytest.raises(CitadelleError, match="already been loaded"):
        run_sql(None, "", "SELECT 1; ALTER EXTENSION timescaledb UPDATE;")

    before, after = extensions.update(None, "", "postgres", "timescaledb")

    assert before == earlier != after
    server.ask("INSERT INTO public.pouls VALUES (now() + interval '30 days');")
    assert server.ask("SELECT count(*) FROM public.show_chunks('public.pouls');") == "2"
