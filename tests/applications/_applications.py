"""Four applications, each set up as its guide says and driven through its HTTP interface."""

from __future__ import annotations

import base64
import json
import re
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote, urlsplit

import httpx

from tests.applications._server import CA, SECONDS, Server, free_port

PYPI = "/opt/pypi/bin"
# The password of the applications' own accounts, which exist only during the tests.
PASSWORD = "essai-des-applications"


@dataclass(frozen=True, repr=False)
class Login:
    """The password and the first address (PgBouncer's) that `invoke db.password` prints."""

    user: str
    password: str
    poolers: str
    database: str

    @classmethod
    def read(cls, shown: str) -> Login:
        """Read the command's output."""
        address = urlsplit(re.findall(r"postgresql://\S+", shown)[0])
        user, _, poolers = address.netloc.partition("@")
        return cls(user, re.findall(r"seule fois : (\S+)", shown)[0], poolers, address.path[1:])

    def uri(self, database: str) -> str:
        """Return a libpq URI that includes the password."""
        account = f"{self.user}:{quote(self.password, safe='')}"
        tls = f"sslmode=verify-full&sslrootcert={CA}"
        return f"postgresql://{account}@{self.poolers}/{database}?{tls}"

    def keywords(self) -> dict[str, str]:
        """Return the login as libpq keywords."""
        hosts, ports = zip(*(one.split(":") for one in self.poolers.split(",")), strict=True)
        where = {"host": ",".join(hosts), "port": ",".join(ports), "dbname": self.database}
        tls = {"sslmode": "verify-full", "sslrootcert": CA}
        return {"user": self.user, "password": self.password, **where, **tls}


class Application:
    """An application whose database is ``name``.

    In each subclass, `store` writes a word, and `stored` returns all the words written.
    """

    name: str

    def __init__(self, server: Server) -> None:
        self.server, self.port = server, free_port()
        self.home, self.log = f"/tmp/{self.name}", f"/tmp/{self.name}.log"
        address, fresh = f"http://127.0.0.1:{self.port}", {"Connection": "close"}
        self.web = httpx.Client(base_url=address, headers=fresh, timeout=SECONDS, trust_env=False)

    def serve(self, *argv: str) -> None:
        """Start the application, and wait until it answers."""
        self.server.serve(self.log, *argv)
        self.server.wait(self.log, self.web, "/")

    def ask(self, method: str, path: str, body: object = None, **headers: str):
        """Send a request and return the JSON answer, or fail with the application's log."""
        answer = self.web.request(method, path, json=body, headers=headers)
        assert answer.is_success, f"{answer.text[:500]}\n{self.server.tail(self.log)}"
        return answer.json()


class Orthanc(Application):
    """Orthanc, with its index and files in PostgreSQL (Orthanc Book, "PostgreSQL plugins")."""

    name = "orthanc"

    def install(self, login: Login) -> None:
        """Start Orthanc, which creates its tables."""
        plugins = "/usr/share/orthanc/plugins/libOrthancPostgreSQL"
        postgresql = {"EnableIndex": True, "EnableStorage": True, "IndexConnectionsCount": 5}
        settings = {
            "HttpPort": self.port,
            "DicomServerEnabled": False,
            "StorageDirectory": self.home,
            "Plugins": [f"{plugins}Index.so", f"{plugins}Storage.so"],
            "PostgreSQL": postgresql | {"ConnectionUri": login.uri(login.database)},
        }
        self.server.write(f"{self.home}/orthanc.json", json.dumps(settings))
        self.serve("/usr/sbin/Orthanc", f"{self.home}/orthanc.json")

    def store(self, word: str) -> None:
        """Store a DICOM instance."""
        self.ask("POST", "/tools/create-dicom", {"Tags": {"PatientName": f"ESSAI^{word}"}})

    def stored(self) -> set[str]:
        """Find the instances in the index, and read each one's file."""
        query = {"Level": "Instance", "Query": {"PatientName": "ESSAI^*"}}
        found = self.ask("POST", "/tools/find", query)
        tags = [self.ask("GET", f"/instances/{one}/simplified-tags") for one in found]
        return {one["PatientName"].removeprefix("ESSAI^") for one in tags}


class Synapse(Application):
    """Synapse, with one user in one room (its manual, "Installation" and "Using Postgres")."""

    name = "synapse"

    def install(self, login: Login) -> None:
        """Start Synapse, register a user and create a room."""
        first, ours = f"{self.home}/homeserver.yaml", f"{self.home}/local.yaml"
        listener = {"port": self.port, "bind_addresses": ["127.0.0.1"], "type": "http"}
        settings = {
            "database": {
                "name": "psycopg2",
                "args": login.keywords() | {"cp_min": 5, "cp_max": 10},
            },
            "listeners": [listener | {"resources": [{"names": ["client"]}]}],
            "rc_message": {"per_second": 100, "burst_count": 100},
            # Synapse contacts no other server, and logs to standard error.
            "trusted_key_servers": [],
            "federation_domain_whitelist": [],
            "log_config": None,
        }
        self.server.write(ours, json.dumps(settings))
        program = (f"{PYPI}/synapse_homeserver", f"--config-path={first}")
        new = ("--generate-config", "--server-name=localhost", "--report-stats=no")
        self.server.run(*program, *new, f"--data-directory={self.home}")
        self.serve(*program, f"--config-path={ours}")
        self.server.write(f"{self.home}/password", PASSWORD)
        user = ("--user=marie", f"--password-file={self.home}/password", "--no-admin")
        register = (f"{PYPI}/register_new_matrix_user", f"--config={first}", *user)
        self.server.run(*register, f"http://127.0.0.1:{self.port}")
        who = {"type": "m.login.password", "user": "marie", "password": PASSWORD}
        token = self.ask("POST", "/_matrix/client/v3/login", who)["access_token"]
        self.web.headers["Authorization"] = f"Bearer {token}"
        room = self.ask("POST", "/_matrix/client/v3/createRoom", {})["room_id"]
        self.room = f"/_matrix/client/v3/rooms/{quote(room)}"

    def store(self, word: str) -> None:
        """Send a message."""
        message = {"msgtype": "m.text", "body": word}
        self.ask("PUT", f"{self.room}/send/m.room.message/{word}", message)

    def stored(self) -> set[str]:
        """Read the room's history."""
        events = self.ask("GET", f"{self.room}/messages?dir=b&limit=1000")["chunk"]
        return {one["content"]["body"] for one in events if one["type"] == "m.room.message"}


class Tryton(Application):
    """Tryton, whose administrator creates user groups (its manual, "How to setup a database")."""

    name = "tryton"

    def install(self, login: Login) -> None:
        """Initialise the database, start Tryton and log in."""
        conf = self._configure(login)
        self.server.write(f"{self.home}/password", PASSWORD)
        admin = ("env", f"TRYTONPASSFILE={self.home}/password", "trytond-admin", "-c", conf)
        self.server.run(*admin, "-d", login.database, "--all", "--email=admin@example.org")
        self.start(login)

    def _configure(self, login: Login) -> str:
        conf, self.path = f"{self.home}/trytond.conf", f"/{login.database}/"
        lines = ("[database]", f"uri = {login.uri('')}", f"path = {self.home}")
        self.server.write(conf, "\n".join((*lines, "[web]", f"listen = 127.0.0.1:{self.port}")))
        return conf

    def start(self, login: Login) -> None:
        """Start Tryton on a database that has its tables, and log in."""
        self.serve("trytond", "-c", self._configure(login))
        user, key = self.call(self.path, "common.db.login", "admin", {"password": PASSWORD})[:2]
        session = base64.b64encode(f"admin:{user}:{key}".encode()).decode()
        self.session = {"Authorization": f"Session {session}"}

    def call(self, path: str, method: str, *parameters: object, **headers: str):
        """Return the result of a JSON-RPC call."""
        answer = self.ask(
            "POST", path, {"id": 1, "method": method, "params": parameters}, **headers
        )
        assert "error" not in answer, answer["error"]
        return answer["result"]

    def databases(self) -> list[str]:
        """Return the databases that the login screen offers."""
        return self.call("/", "common.db.list")

    def _groups(self, method: str, *parameters: object):
        return self.call(self.path, f"model.res.group.{method}", *parameters, {}, **self.session)

    def store(self, word: str) -> None:
        """Create a group."""
        self._groups("create", [{"name": f"essai {word}"}])

    def stored(self) -> set[str]:
        """Search the groups."""
        found = self._groups("search_read", [["name", "like", "essai %"]], 0, None, None, ["name"])
        return {one["name"].removeprefix("essai ") for one in found}


class Django(Application):
    """The Django project of project/: places, each with a vector and a position."""

    name = "django"

    def install(self, login: Login) -> None:
        """Run the migrations and start the server."""
        project = Path(__file__).with_name("project")
        for path in project.rglob("*.py"):
            self.server.write(f"{self.home}/{path.relative_to(project)}", path.read_text())
        self.server.write(f"{self.home}/login.json", json.dumps(login.keywords()))
        django, ours = (f"{PYPI}/python", "-m", "django"), f"--pythonpath={self.home}"
        self.server.run(*django, "migrate", ours, "--settings=settings")
        # With a single thread, the database connection is kept between requests.
        alone = ("--noreload", "--nothreading", f"127.0.0.1:{self.port}")
        self.serve(*django, "runserver", ours, "--settings=settings", *alone)

    def store(self, word: str, vector=(1, 0, 0), position=(2.35, 48.85)) -> None:
        """Create a place, in Paris by default."""
        self.ask("POST", "/create", {"name": word, "vector": vector, "position": position})

    def stored(self) -> set[str]:
        """Return the names of the places in Paris."""
        return set(self.ask("POST", "/around", (2.34, 48.86)))


ALL = (Orthanc, Synapse, Tryton, Django)
