"""Run a real MinIO over TLS on a local address, by default that of Docker's bridge."""

import base64
import hashlib
import json
import os
import secrets
import shutil
import socket
import subprocess
from contextlib import contextmanager
from dataclasses import dataclass
from ipaddress import ip_network
from pathlib import Path
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from tests import conda
from tests.operator import change_env

NAME, USER = "s3.example.test", "citadelle"
PACKAGE = "minio-server=2025.01.20.14.49.07"
CLIENT_PACKAGE = "minio-client=2025.08.13.08.35.41"
LOCK = (
    "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>"
    "<DefaultRetention><Mode>{}</Mode><Days>{}</Days></DefaultRetention>"
    "</Rule></ObjectLockConfiguration>"
)
KMS_KEY = "sauvegardes"
ENCRYPTION = (
    "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>"
    f"<SSEAlgorithm>aws:kms</SSEAlgorithm><KMSMasterKeyID>{KMS_KEY}</KMSMasterKeyID>"
    "</ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>"
)


def program():
    """Return MinIO's server, installed from conda-forge unless the machine has one."""
    return conda.program("minio", PACKAGE)


@dataclass(frozen=True)
class Minio:
    """A MinIO server, whose first account has every right and is also used by the cluster."""

    address: str
    port: int
    secret: str
    authority: Path

    def ask(self, method, path, body="", *headers):
        """Return the status and the text of a signed request."""
        md5 = base64.b64encode(hashlib.md5(body.encode(), usedforsecurity=False).digest()).decode()
        sha = hashlib.sha256(body.encode()).hexdigest()
        argv = ["curl", "-s", "--noproxy", "*", "-X", method, "-w", "%{http_code}", "-K", "-"]
        argv += ["--aws-sigv4", "aws:amz:us-east-1:s3", "--cacert", self.authority]
        argv += ["--resolve", f"{NAME}:{self.port}:{self.address}", "--data-binary", body]
        for header in (f"Content-MD5: {md5}", f"x-amz-content-sha256: {sha}", *headers):
            argv += ["-H", header]
        argv += ["-H", "Content-Type: application/xml", f"https://{NAME}:{self.port}/{path}"]
        user = f"user = {USER}:{self.secret}"
        said = subprocess.run(argv, input=user, capture_output=True, text=True, check=False).stdout
        return int(said[-3:]), said[:-3]

    def describe(self, home, bucket):
        """Configure a bucket of this server in a cluster's ``.env``."""
        shutil.copy(self.authority, home.path / "s3.crt")
        values = {"ADDRESS": self.address, "PORT": str(self.port), "NAME": NAME}
        values |= {"CA": "s3.crt", "BUCKET": bucket, "KEY": USER, "SECRET": self.secret}
        change_env(home, **{f"BACKUP_S3_{name}": value for name, value in values.items()})

    def lock(self, bucket, mode, days=60):
        """Set a bucket's default retention."""
        assert self.ask("PUT", f"{bucket}?object-lock=", LOCK.format(mode, days)) == (200, "")

    def encrypt(self, bucket):
        """Make SSE-KMS a bucket's default encryption."""
        assert self.ask("PUT", f"{bucket}?encryption=", ENCRYPTION) == (200, "")

    def add_account(self, name, rights):
        """Create an account with the same secret, which has only these rights."""
        folder = self.authority.parents[1] / "mc"
        (folder / "certs/CAs").mkdir(parents=True, exist_ok=True)
        shutil.copy(self.authority, folder / "certs/CAs")
        actions = [f"s3:{right}" for right in rights]
        allowed = {"Effect": "Allow", "Action": actions, "Resource": ["arn:aws:s3:::*"]}
        policy = folder / f"{name}.json"
        policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": [allowed]}))
        url = f"https://{USER}:{self.secret}@{self.address}:{self.port}"
        # Midnight Commander is also named mc, so the machine's own program is never taken.
        client = conda.installed("mc", CLIENT_PACKAGE)
        for words in (
            ("user", "add", "own"),
            ("policy", "create", "own", name, policy),
            ("policy", "attach", "own", name, "--user", name),
        ):
            subprocess.run(
                [client, "--config-dir", folder, "admin", *words],
                input=f"{name}\n{self.secret}\n",
                env={"MC_HOST_own": url, "MC_UPDATE": "off", "HOME": str(folder)},
                text=True,
                check=True,
            )

    def versions(self, bucket):
        """Return the path and the identifier of each version."""
        rows, query = [], {"max-keys": "100", "versions": ""}
        while True:
            # curl signs the query as it is written: S3 wants it sorted and encoded.
            path = f"{bucket}?{urlencode(sorted(query.items()), quote_via=quote)}"
            page = ElementTree.fromstring(self.ask("GET", path)[1])  # noqa: S314
            assert page.findtext("{*}IsTruncated"), ElementTree.tostring(page)
            rows += page.iterfind("{*}Version")
            if page.findtext("{*}IsTruncated") == "false":
                break
            query["key-marker"] = page.findtext("{*}NextKeyMarker")
            query["version-id-marker"] = page.findtext("{*}NextVersionIdMarker")
        return [
            (f"{bucket}/{quote(r.findtext('{*}Key'))}", r.findtext("{*}VersionId")) for r in rows
        ]


@contextmanager
def running(folder, address=""):
    """Run MinIO, with its data and its certificate in a folder."""
    (bridge,) = engine.api.inspect("network", "bridge")
    address = address or str(ip_network(bridge["IPAM"]["Config"][0]["Subnet"])[1])
    with socket.create_server((address, 0)) as free:
        port = free.getsockname()[1]
    (certs := folder / "certs").mkdir()
    make = f"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN={NAME} -keyout private.key"
    make += f" -out public.crt -addext subjectAltName=DNS:{NAME},IP:{address}"
    subprocess.run(make.split(), cwd=certs, check=True, capture_output=True)
    server = Minio(address, port, secrets.token_hex() + "/+", certs / "public.crt")
    variables = {
        "ROOT_USER": USER,
        "ROOT_PASSWORD": server.secret,
        "KMS_SECRET_KEY": f"{KMS_KEY}:{base64.b64encode(secrets.token_bytes(32)).decode()}",
        "BROWSER": "off",
        "UPDATE": "off",
    }
    environment = os.environ | {f"MINIO_{name}": value for name, value in variables.items()}
    argv = [program(), "server", "--quiet", f"--address={address}:{port}", f"--certs-dir={certs}"]
    with subprocess.Popen([*argv, folder / "data"], env=environment) as process:
        try:
            wait_until(
                lambda: None if (a := server.ask("GET", ""))[0] == 200 else str(a), "MinIO", 60
            )
            yield server
        finally:
            process.terminate()
