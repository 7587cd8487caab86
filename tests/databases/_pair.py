"""Two real servers in one container, between which a database is imported without a cluster."""

import re
from dataclasses import dataclass, replace
from types import SimpleNamespace

import yaml
from psycopg.conninfo import make_conninfo

from citadelle.base.workspace import ROOT
from citadelle.databases import role_settings
from citadelle.databases.imports import subscription, workers
from citadelle.model.catalog import Catalog, Database, Role
from citadelle.model.catalog.secret_settings import SecretSetting
from citadelle.model.parsing.quoting import identifier, literal
from tests.databases._server import BASE, OWNER, Server

PREPARE = (ROOT / "docs/exemples/ancien_serveur.sql").read_text(encoding="utf-8")
CLEAN_UP = (ROOT / "docs/exemples/ancien_serveur_nettoyage.sql").read_text(encoding="utf-8")
SOURCE_PORT = 5434
TLS = """
cd $PGDATA; umask 077
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ancien -keyout server.key -out server.crt
echo 'ssl = on
wal_level = logical' >> postgresql.conf
"""


class LocalImport(subscription.Import):
    """An import whose source is in the same container, and whose log is a plain file."""

    def _dsn(self, name, _password):
        return make_conninfo(
            host="/run/postgresql", port=SOURCE_PORT, user="citadelle", dbname=name
        )

    def _last_error(self):
        log = self.cluster.topology.sh("cat $PGDATA/log/*.json")
        return re.findall(r'"error_severity":"ERROR".*?"message":"(.*?)","', log)[-1]


@dataclass
class Pair:
    """The source server and the cluster's primary, each with the database `BASE`."""

    there: Server
    here: Server
    # What databases.yml would declare.
    database: Database = Database(BASE, OWNER)  # noqa: RUF009  # immutable
    role: Role = Role(OWNER)  # noqa: RUF009  # immutable

    @property
    def job(self):
        """The import of that database."""
        catalog = Catalog((self.database,), (self.role,)).merged_over(())
        settings = SimpleNamespace(databases={BASE: OWNER}, catalog=catalog)
        return LocalImport(SimpleNamespace(topology=self.here, settings=settings), "pg1", BASE)

    def declare(self, _cluster, _name, of_database, of_owner):
        """Do with new settings what databases.yml and `up` would."""
        self.database = replace(
            self.database, settings=(*self.database.settings, *of_database.items())
        )
        self.role = replace(self.role, settings=(*self.role.settings, *of_owner.items()))
        targets = {f"DATABASE {identifier(BASE)}": of_database, f"ROLE {OWNER}": of_owner}
        for target, settings in targets.items():
            for name, value in settings.items():
                if not isinstance(value, SecretSetting):
                    self.here.sql(role_settings.alter_sql(target, name, value))
                self.here.sql(role_settings.reset_overrides_sql([OWNER], [name]))
        return self.job.cluster

    def begin(self, warn=lambda *_: None):
        """Start the import."""
        self.job.begin(BASE, "", self.declare, warn)

    def compare(self):
        """Do what `db.import` does once it has begun."""
        self.follow()
        self.job.compare(lambda _: None)

    def finish(self):
        """Cut over, and return the differences."""
        return self.job.finish(lambda _: None, self.declare)

    def schema(self):
        """Return the source's schema, with its owners, privileges and publications."""
        dump = self.there.sh('PGDATABASE="$1" pg_dump --schema-only -U postgres', BASE)
        return re.sub(r"(?m)^\\(un)?restrict .*", "", dump)

    def create(self, sql):
        """Run SQL as the application on the source, and load the resulting schema here."""
        self.there.as_owner(sql)
        self.here.sql(self.schema())

    def subscribe(self):
        """Subscribe without any check, as release 1.5.0 did."""
        self.here.sql(
            f"CREATE SUBSCRIPTION citadelle_import CONNECTION {literal(self.job._dsn(BASE, ''))} "
            f"PUBLICATION citadelle WITH (slot_name = '{self.job._slot}');"
        )

    def follow(self):
        """Wait until the copy has caught up."""
        self.job.follow(lambda _: None)

    def stalled(self):
        """Return what `status` would name."""
        return workers.stalled(self.here, "pg1")

    def metrics(self):
        """Return the stalled imports and their errors, as the exporter's role reads them."""
        queries = yaml.safe_load((ROOT / "docker/watch/queries.yml").read_bytes())
        query = queries["citadelle_import"]["query"]
        return [*map(int, self.here.sql(f"SET ROLE pg_monitor; {query}", "postgres").split("|"))]
