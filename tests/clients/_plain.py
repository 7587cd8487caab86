"""Run a stock PostgreSQL 17 beside the cluster, as the reference for what applications expect."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from cryptography.hazmat.primitives.serialization import Encoding

from citadelle.clients import engine
from citadelle.databases import accounts
from citadelle.deploy import images
from citadelle.model.cluster import Cluster
from citadelle.model.parsing import passwords
from citadelle.model.topology.certificate_specs import CertificateSpec
from citadelle.model.topology.roles import UID, Role
from tests.confined import Confined, labels
from tests.probes import minted

# The container exits after this long, even if the tests are killed.
LIFE_SECONDS = 3600
# A step takes seconds; starting PostgreSQL takes about ten on a busy machine.
STEP_SECONDS = 120
PORT = 5432
# The dump tests use these two extra databases as their source and their final target.
DUMPED, RESTORED = "ici", "retour"
START = """
initdb --pgdata=/tmp/plain --username=postgres --auth-local=trust --locale=C.UTF-8 > /tmp/initdb.log
echo 'hostssl all all all scram-sha-256' >> /tmp/plain/pg_hba.conf
pg_ctl --pgdata=/tmp/plain --log=/tmp/plain.log --wait start --options="-c listen_addresses=* \
    -c unix_socket_directories=/tmp -c port={port} -c max_connections={most} \
    -c shared_buffers=16MB -c ssl=on -c ssl_cert_file=/tmp/server.pem \
    -c ssl_key_file=/tmp/server.pem" > /tmp/start.log
psql --host=/tmp --username=postgres --quiet --set=ON_ERROR_STOP=1
"""


class Plain:
    """The container that holds the stock server and PostgreSQL's client programs."""

    def __init__(self, container: str, network: str) -> None:
        self.container = container
        [found] = engine.api.inspect("container", container)
        networks = found["NetworkSettings"]["Networks"]
        self.address = str(networks[network]["IPAddress"])

    def put(self, name: str, content: bytes) -> None:
        """Write a file that only the server's account reads."""
        script = ("sh", "-c", 'umask 077; cat > "$0"', f"/tmp/{name}")  # a private tmpfs
        engine.execute(self.container, *script, stdin=content)

    def run(self, script: str, stdin: str = "") -> str:
        """Run a shell script and return its output; raise CitadelleError if a command fails."""
        argv = ("bash", "-euc", f"exec 2>&1\nexport PGPASSFILE=/tmp/pgpass\n{script}")
        return engine.execute(self.container, *argv, stdin=stdin.encode(), seconds=STEP_SECONDS)


@contextmanager
def running(cluster: Cluster, network: str, node: str = "plain") -> Iterator[Plain]:
    """Run the server during the block, with the application's role, password and database."""
    name = cluster.topology.container(node)
    if engine.cli.docker("container", "ls", "--all", "--quiet", f"--filter=name=^{name}$").strip():
        engine.cli.docker("rm", "--force", name)
    uid = UID[Role.TOOLS]
    options = ["--detach", f"--name={name}", "--pids-limit=500", *labels(cluster)]
    options += [f"--tmpfs=/tmp:mode=0700,uid={uid}", "--env=HOME=/tmp"]
    image = images.name(cluster.topology, "tools")
    Confined(image, network, uid, options=options).run("sleep", str(LIFE_SECONDS))
    try:
        yield _started(cluster, Plain(name, network))
    finally:
        engine.cli.docker("rm", "--force", name)


def _started(cluster: Cluster, plain: Plain) -> Plain:
    """Give the server a certificate of the authority that applications know, and start it."""
    s = cluster.settings
    spec = CertificateSpec("server", "plain", "plain", (), (plain.address,), True, False, "", "")
    pair = minted.issued(cluster.home, spec)
    authority = minted.authority(cluster.home, "server").certificate
    plain.put("server.pem", minted.pem(pair))
    plain.put("ca.crt", authority.public_bytes(Encoding.PEM))
    plain.put("pgpass", f"*:*:*:*:{passwords.pgpass(s.app_password.reveal())}\n".encode())
    verifier = accounts.verifier(s.app_user, s.app_password.reveal())
    role = f"CREATE ROLE \"{s.app_user}\" LOGIN PASSWORD '{verifier}';"
    names = (s.app_database, DUMPED, RESTORED)
    databases = [f'CREATE DATABASE "{name}" OWNER "{s.app_user}";' for name in names]
    start = START.format(port=PORT, most=s.pg_max_connections)
    plain.run(start, "\n".join([role, *databases]))
    return plain
