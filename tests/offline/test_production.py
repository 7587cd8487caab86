"""Follow docs/production.md, from a bundle to a cluster on three servers that have no Internet.

A fourth test server is the workstation. The page's blocks are played as they stand; what it asks
in prose is done here, as a site's administrator would.
"""

from __future__ import annotations

import hashlib
import json
import shlex
import shutil

import pytest

from citadelle.base.waiting import wait_until
from citadelle.lab import sandbox
from citadelle.lab.wire.receivers import ALERT_SERVERS_SCRIPT
from citadelle.model.env import env_file
from tests.authority import Site as Authority
from tests.machines._cluster import FOLDER
from tests.machines._laboratory import NETWORK, Laboratory
from tests.machines._server import ACCOUNT, DOCKER, PASSWORD, system
from tests.offline._workstation import Workstation
from tests.offline.conftest import PURPOSE, TARGET

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not shutil.which("mmdebstrap"), reason="les serveurs demandent mmdebstrap"),
]

# srv1 has only Podman. The page gives the workstation the address that follows the servers'.
NAMES = {"srv1": DOCKER, "srv2": (), "srv3": (), "poste": ()}
SERVERS = ("srv1", "srv2", "srv3")
RELAY_NAME, RELAY_ADDRESS = "relais.hopital.example", NETWORK[25]
VAULT_PASSPHRASE = "quatre mots du dictionnaire"
# The operator's answers to the commands that ask questions.
ANSWERS = {
    "machines.prepare": "o\n" + f"{PASSWORD}\n" * len(SERVERS),
    "vault.export": f"{VAULT_PASSPHRASE}\n",
}
MAIL_SECONDS = 60
# This writes a row and reads it back, as an application that has the service file and the password.
APPLICATION = """
import sys, psycopg
with psycopg.connect(service="citadelle-session", password=sys.stdin.read().strip()) as connection:
    connection.execute("CREATE TABLE essai AS SELECT 42 AS answer")
    connection.commit()
    print(*connection.execute("SELECT answer FROM essai").fetchone())
"""


@pytest.fixture(scope="module")
def lab(bundle):
    """Four new servers; the workstation has a running Docker, and the bundle on a USB disk."""
    laboratory = Laboratory(FOLDER, NAMES, system(env_file.load(sandbox.home(PURPOSE).env_file)))
    try:
        workstation = laboratory.hosts["poste"]
        disk = f"/proc/{workstation.pid}/root/media/usb/{bundle.folder.name}"
        shutil.copytree(bundle.folder, disk)
        names = "".join(f"{laboratory.hosts[name].address} {name}\n" for name in SERVERS)
        workstation.sh(f"printf {shlex.quote(names)} >> /etc/hosts; systemctl start docker")
        yield laboratory
    finally:
        laboratory.stop()


def authorize(lab, line):
    """Add a line to the account's authorized_keys, on each server."""
    for name in SERVERS:
        lab.hosts[name].sh(f"echo {shlex.quote(line.strip())} >> /etc/ssh/authorized_keys")


def start_mail_relay(workstation, authority):
    """Start the site's mail relay, and put its authority beside .env."""
    certificate, key = authority.other_server(f"/CN={RELAY_NAME}", f"DNS:{RELAY_NAME}")
    server = workstation.server
    server.sh(f"mkdir /srv/relais; ip address add {RELAY_ADDRESS}/{NETWORK.prefixlen} dev eth0")
    server.sh("firewall-cmd --add-port=465/tcp")
    chain = certificate.read_text() + authority.issuer.read_text()
    workstation.write("/srv/relais/collector.crt", chain)
    workstation.write("/srv/relais/collector.key", key.read_text())
    workstation.write(f"{TARGET}/autorite-de-la-maison.crt", authority.root.read_text())
    image = server.sh("docker image ls citadelle-airgap/tools --format={{.Repository}}:{{.Tag}}")
    options = ["--name=relais", "--network=host", "--user=0", "-v/srv/relais:/etc/citadelle/tls"]
    script = ALERT_SERVERS_SCRIPT.read_text()
    program = ["/usr/bin/python3", "-uc", script, str(RELAY_ADDRESS), "465", "443"]
    server.sh(shlex.join(["docker", "run", "--detach", *options, image.strip(), *program]))

    def missing():
        listens = server.sh("ss --no-header --listening --tcp sport = 465")
        return None if listens else server.sh("docker logs relais") or "pas encore"

    wait_until(missing, "Relais de courriel", MAIL_SECONDS)


def do_what_the_prose_asks(lab, workstation, line):
    """Do what the page asks of the operator after a line."""
    if "ssh-add" in line:
        authorize(lab, workstation.server.sh("cat /root/.ssh/id_ed25519.pub"))
    elif "machines.prepare" in line:
        for name in SERVERS:
            lab.hosts[name].sh(f"usermod -aG docker {ACCOUNT}")
    elif line.startswith('echo "from='):
        authorize(lab, workstation.printed[line])


@pytest.fixture(scope="module")
def workstation(lab, bundle, tmp_path_factory):
    """The workstation, once every block of the page has been played on it."""
    values = {
        "BUNDLE": bundle.folder.name,
        "EMPREINTE": bundle.fingerprint,
        "192.0.2.": f"{NETWORK[0]}".removesuffix("0"),
        "citadelle@srv": f"{ACCOUNT}@srv",
        "citadelle@$serveur": f"{ACCOUNT}@$serveur",
    }
    workstation = Workstation(lab.hosts["poste"], values)
    export, *blocks = workstation.blocks()
    # The `bundle` fixture has run this on the connected machine.
    assert export == ("console", "$ ./bootstrap invoke certs airgap.export\n")
    for language, text in blocks:
        if language == "yaml":
            workstation.write(f"{TARGET}/machines.yml", workstation.adapted(text))
        elif language == "shell":
            start_mail_relay(workstation, Authority(tmp_path_factory.mktemp("autorite")))
            workstation.set_variables(f"{TARGET}/.env", text)
        else:
            for line in (one.removeprefix("# ") for one in text.splitlines()):
                answers = [typed for task, typed in ANSWERS.items() if task in line]
                workstation.type(line, *answers)
                do_what_the_prose_asks(lab, workstation, line)
    return workstation


def test_commands_print_what_the_page_says(workstation, bundle):
    installer = hashlib.sha256((bundle.folder / "airgap-install").read_bytes()).hexdigest()

    assert installer in workstation.output_of("sha256sum")
    assert "Bundle intact" in workstation.output_of("airgap-verify --empreinte")
    assert "Prêt." in workstation.output_of("airgap-install --vers")
    assert "Prêt en" in workstation.output_of("up status")
    assert "Promouvable sans perte en ce moment : pg2" in workstation.output_of("up status")
    assert "courriel : parti" in workstation.output_of("watch.try")


def test_nothing_was_built(workstation):
    assert "Image de base" not in "".join(workstation.printed.values())


def test_application_writes(workstation):
    password = "./bootstrap invoke secrets.show APP_PASSWORD"
    python = "PGSERVICEFILE=build/pki/server/pg_service.conf .venv/bin/python"

    assert workstation.type(f"{password} | {python} -c {shlex.quote(APPLICATION)}") == "42\n"


def test_on_call_has_the_mail(workstation):
    def missing():
        received = workstation.server.sh("docker logs relais")
        return None if "COURRIEL astreinte@hopital.example" in received else "aucun courriel"

    wait_until(missing, "Alerte d'essai", MAIL_SECONDS)


def test_nothing_is_left_to_apply_and_the_vault_is_current(workstation):
    assert "Rien à faire" in workstation.type("./bootstrap invoke plan")
    assert "vault.export" not in workstation.type("./bootstrap invoke status")


def test_timer_renews_without_the_operator(workstation):
    """No agent and no open connection is left, and the operator's key has a passphrase."""

    def expiry_dates():
        listed = json.loads(workstation.type("./bootstrap invoke certs.list --json"))
        return [row["expiry"] for row in listed["certificates"]]

    before = expiry_dates()
    workstation.set_variables(f"{TARGET}/.env", "CERT_DAYS=365\nCERT_RENEW_DAYS=120")
    workstation.type("ssh-agent -k")
    workstation.type('for master in /tmp/citadelle-0/*/ssh; do ssh -S "$master" -O exit all; done')
    refused = workstation.server.run("ssh", "-oBatchMode=yes", f"{ACCOUNT}@srv1", "true")

    workstation.type("systemctl start citadelle-certs.service")

    assert "Permission denied" in refused.stdout
    # The first run, during the installation, issued no certificate.
    journal = workstation.type("journalctl -u citadelle-certs")
    assert "certificats émis ; tous sont en service." in journal
    assert min(expiry_dates()) > min(before)
