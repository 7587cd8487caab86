"""Test the engine client against a small fake Engine API on a Unix socket."""

import json
import socketserver
import struct
import threading
from contextlib import nullcontext
from http.server import BaseHTTPRequestHandler

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.model.topology.inventory import HERE, Machine

# The paths are relative to tmp_path, because a socket's path is limited to 107 bytes.
DOCKER, PODMAN = "./run/docker.sock", "./run/podman-citadelle.sock"
ENDED, RUNS = {"Running": False, "ExitCode": 0}, {"Running": True, "ExitCode": None}
both = pytest.mark.parametrize("api", [DOCKER, PODMAN], indirect=True)


class Handler(BaseHTTPRequestHandler):
    """A handler that answers by path and ignores filters; a callable answer gets the stream."""

    def do_GET(self):
        """Answer any request."""
        path, answers = self.path.partition("?")[0], self.server.answers
        self.server.bodies[path] = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        answer = answers.get(path, {"message": "No such object"})
        self.send_response_only(101 if callable(answer) else 200 if path in answers else 404)
        self.end_headers()
        if content := answer(self.rfile) if callable(answer) else json.dumps(answer).encode():
            self.wfile.write(content)

    do_POST = do_GET  # noqa: N815  # http.server's name


@pytest.fixture
def api(request, tmp_path, monkeypatch):
    """Serve a fake engine, on Docker's socket unless the test names another."""
    path = getattr(request, "param", DOCKER)
    (tmp_path / "run").mkdir()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DOCKER_HOST", f"unix://{path}")
    with socketserver.ThreadingUnixStreamServer(path, Handler) as server:
        server.answers = {"/containers/pg1/exec": {"Id": "1"}, "/exec/1/json": ENDED}
        server.bodies, server.daemon_threads = {}, True
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


def frame(content, stream=1):
    """Return one frame of a program's multiplexed output."""
    return struct.pack(">BxxxI", stream, len(content)) + content


@both
def test_output_excludes_standard_error(api):
    """Standard error is left out, even when it arrives inside a UTF-8 character."""
    api.answers["/exec/1/start"] = lambda _: frame(b"cl\xc3") + frame(b"avis", 2) + frame(b"\xa9")

    assert engine.execute("pg1", "echo", "a b", user="902") == "clé"
    asked = json.loads(api.bodies["/containers/pg1/exec"])
    assert (asked["Cmd"], asked["User"], asked["AttachStdin"]) == (["echo", "a b"], "902", False)


def test_empty_input_is_not_attached(api):
    """Docker can lose its end, which left psql waiting until the time-out."""
    api.answers["/exec/1/start"] = lambda _: b""

    assert engine.execute("pg1", "cat", stdin=b"") == ""
    assert not json.loads(api.bodies["/containers/pg1/exec"])["AttachStdin"]


@pytest.mark.parametrize("size", [1, 2**21])
def test_input_is_read_to_its_end(api, size):
    """The input is either one byte or larger than a socket's buffer."""
    api.answers["/exec/1/start"] = lambda entry: frame(entry.read())

    assert engine.execute("pg1", "cat", stdin=b"x" * size) == "x" * size
    assert json.loads(api.bodies["/containers/pg1/exec"])["AttachStdin"]


@pytest.mark.parametrize(("name", "said"), [("pg1", "a échoué : ERROR: non"), ("pg9", "No such")])
def test_failure_has_its_reason(api, name, said):
    """The error quotes the program's message or the engine's."""
    api.answers["/exec/1/start"] = lambda _: frame(b"ERROR: non\n", 2)
    api.answers["/exec/1/json"] = ENDED | {"ExitCode": 3}
    with pytest.raises(CitadelleError, match=said):
        engine.execute(name, "psql")


def test_program_that_does_not_end(api):
    """The program prints nothing, so the client must time out."""
    api.answers["/exec/1/start"] = lambda entry: entry.read()
    with pytest.raises(CitadelleError, match="n'a pas fini en 1 s"):
        engine.execute("pg1", "sleep", seconds=1)


@both
@pytest.mark.parametrize(("kept", "state"), [(3, ENDED), (10, ENDED), (0, RUNS)])
def test_cut_output_is_an_error(api, monkeypatch, kept, state):
    """The stream ends inside a header, inside a frame, or while the program still runs."""
    monkeypatch.setattr(engine.cli, "ENDING_SECONDS", 0.05)
    api.answers["/exec/1/start"] = lambda _: frame(b"un") + frame(b"deux")[:kept]
    api.answers["/exec/1/json"] = state
    with pytest.raises(CitadelleError, match="réponse coupée"):
        engine.execute("pg1", "psql")


def volume(name, **ours):
    """Return a row of the list of volumes."""
    labels = {f"fr.citadelle.{key}": value for key, value in ours.items()} or None
    return {"Name": name, "Labels": labels, "Driver": "local", "Options": None, "Mountpoint": ""}


@both
def test_every_label_must_match(api):
    """Podman matches any one label, so `destroy` could remove another cluster's volumes."""
    rows = [volume("ours", cluster="c", ca="1"), volume("namesake", cluster="c", ca="2")]
    api.answers["/volumes"] = {"Volumes": [*rows, volume("half", cluster="c"), volume("bare")]}

    assert engine.names("volume", cluster="c", ca="1") == ["ours"]
    assert engine.names("volume", cluster="c", ca=None) == ["namesake", "ours"]
    assert [one.name for one in engine.volumes.find(HERE, cluster="c", ca="1")] == ["ours"]


@both
def test_absent_volume_is_never_named(api, monkeypatch):
    """Podman would remove another volume whose name starts with the absent one's."""
    sent = []
    monkeypatch.setattr(engine.cli, "docker", lambda *argv, **_: sent.append(argv))
    api.answers["/volumes"] = {"Volumes": [volume("data-pg10"), volume("log-pg1")]}
    engine.volumes.remove("data-pg1")
    engine.volumes.remove("data-pg1", "log-pg1")

    assert [[w for w in argv if w[0] != "-"] for argv in sent] == [["volume", "rm", "log-pg1"]]


@pytest.mark.parametrize(
    ("api", "found", "wanted", "said"),
    [
        (DOCKER, "Docker 20.10.24+dfsg1", "", ""),
        (PODMAN, "Podman 5.4.2", "podman", ""),
        (PODMAN, "Podman 5.10.0-dev", "", ""),
        (DOCKER, "Docker 19.03.1", "", "20.10 au moins"),
        (PODMAN, "Podman 4.9.4-rhel", "", "5.4 au moins"),
        (DOCKER, "Podman 5.4.2 name=rootless", "", "Podman rootless"),
        (DOCKER, "Podman 5.4.2", "", "ne relancerait pas les nœuds"),
        (DOCKER, "Docker 29.0.0", "podman", "au lieu de « engine: podman »"),
        (PODMAN, "Podman 5.4.2", "docker", "au lieu de « engine: docker »"),
    ],
    indirect=["api"],
)
def test_unsuitable_engine_is_refused(api, found, wanted, said):
    """An engine is refused if it is old, rootless, unprepared or not the one declared."""
    product, version, *options = found.split()
    info = {"ServerVersion": version, "SecurityOptions": options or None}
    info |= {"BuildahVersion": "1.39"} if product == "Podman" else {}
    api.answers["/info"] = info | {"MemoryLimit": True, "PidsLimit": True}
    machine = Machine("srv1", engine=wanted)
    reasons = engine.system.refusals(engine.system.info(machine), machine)

    assert [said in one for one in reasons] == [True] * bool(said)


@pytest.mark.parametrize("api", [PODMAN], indirect=True)
@pytest.mark.parametrize(
    ("status", "holder", "down"),
    [
        ("stopped", "running", False),
        ("stopped", "stopped", False),
        ("running", "exited", False),
        ("stopped", "exited", True),
        ("exited", "running", True),
    ],
)
@pytest.mark.ci
def test_stop_is_read_back(api, monkeypatch, status, holder, down):
    """Podman ignores each stop here, which is an error unless the container cannot restart."""
    monkeypatch.setattr(engine.cli, "docker", lambda *_, **__: "")
    monkeypatch.setattr(engine.containers, "SECONDS", 1)
    path = engine.api.LIBPOD + "/containers/{}/json"
    api.answers[path.format("net")] = {"State": {"Status": holder}}
    api.answers[path.format("pg1")] = {"State": {"Status": status}, "Dependencies": ["net"]}

    with nullcontext() if down else pytest.raises(CitadelleError, match="sudo podman stop pg1"):
        engine.containers.stop("removed", "pg1")
