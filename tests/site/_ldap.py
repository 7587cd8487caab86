"""Run a site's LDAP directory: Debian's slapd in a container, with certificates from OpenSSL."""

from __future__ import annotations

import hashlib
import secrets
from contextlib import contextmanager

from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.deploy import images
from citadelle.deploy.images import debian, image_build
from tests.confined import Confined
from tests.probes.network import bridge

NAME, BASE = "annuaire.chu.test", "dc=chu,dc=test"
SEARCHER = f"cn=recherche,{BASE}"
# The password is random, because the audit searches the git history for it.
SEARCHER_PASSWORD = f'{secrets.token_hex(8)} "de" l\'annuaire, $1#é'
PASSWORD = "mot de passe de l'été"
PEOPLE = ("marie.dupont", "rené", "intrus")
PORT, NOBODY, START_SECONDS = 16636, 65534, 30
SEARCH = {
    "LDAP_PORT": str(PORT),
    "LDAP_NAME": NAME,
    "LDAP_CA": "annuaire.crt",
    "LDAP_BASE_DN": BASE,
    "LDAP_BIND_DN": SEARCHER,
    "LDAP_BIND_PASSWORD": SEARCHER_PASSWORD,
}
RECIPE = """
ARG BASE
FROM ${BASE}
RUN printf '#!/bin/sh\\nexit 101\\n' > /usr/sbin/policy-rc.d && chmod +x /usr/sbin/policy-rc.d \
 && apt-get update && DEBIAN_FRONTEND=noninteractive \
      apt-get install -y --no-install-recommends slapd ldap-utils openssl \
 && rm -rf /var/lib/apt/lists/*
"""
ENTRIES = (
    f"dn: {BASE}\nobjectClass: domain\ndc: chu\n\n"
    f"dn: {SEARCHER}\nobjectClass: person\ncn: recherche\nsn: recherche\n"
    f"userPassword: {SEARCHER_PASSWORD}\n\n"
) + "".join(
    f"dn: uid={one},{BASE}\nobjectClass: account\nobjectClass: simpleSecurityObject\nuid: {one}\n"
    f"userPassword: {PASSWORD}\n\n"
    for one in PEOPLE
)
# Like Active Directory, the server refuses clear text and anonymous reads.
CONFIGURATION = f"""
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
modulepath /usr/lib/ldap
moduleload back_mdb
pidfile /tmp/slapd.pid
TLSCertificateFile /tmp/server.crt
TLSCertificateKeyFile /tmp/server.key
security tls=1
database mdb
suffix "{BASE}"
directory /tmp/data
access to attrs=userPassword by * auth
access to * by users read by * auth
"""
# The limit on open files is lowered, because slapd sizes its tables by it.
START = f"""
cd /tmp; mkdir data; printf %s "$1" > slapd.conf; printf %s "$2" > entries.ldif; ulimit -n 1024
new() {{ openssl req -x509 -newkey rsa:2048 -nodes -keyout $1.key -out $1.crt "${{@:2}}"; }}
new ca -subj /CN=CHU
new other -subj /CN=CHU
new server -subj /CN={NAME} -CA ca.crt -CAkey ca.key -addext subjectAltName=DNS:{NAME} \
  -addext basicConstraints=CA:FALSE
/usr/sbin/slapadd -f slapd.conf -l entries.ldif
/usr/sbin/slapd -d 0 -f slapd.conf -h "$0" & wait
"""


class Directory:
    """A running LDAP server."""

    def __init__(self, container, address):
        self.container, self.address = container, address

    def authority(self, name="ca"):
        """Return the server's CA certificate, or with `other` one that has only the same name."""
        return engine.execute(self.container, "cat", f"/tmp/{name}.crt")

    def missing(self):
        """Return why the server does not answer yet, or None."""
        client = ("env", "LDAPTLS_REQCERT=never", "ldapwhoami", "-x")
        try:
            engine.execute(self.container, *client, "-H", f"ldaps://{self.address}:{PORT}")
        except CitadelleError as error:
            return str(error)
        return None

    @contextmanager
    def hanging(self):
        """Suspend the server during the block, so that connections open and get no answer."""
        signal = 'kill -"$0" "$(cat /tmp/slapd.pid)"'
        engine.execute(self.container, "sh", "-c", signal, "STOP")
        try:
            yield
        finally:
            engine.execute(self.container, "sh", "-c", signal, "CONT")


def _image(settings):
    digest = hashlib.sha256((settings.base_image + RECIPE).encode()).hexdigest()
    image = f"citadelle-annuaire:{digest[:12]}"
    if image not in images.known():
        base = f"--build-arg=BASE={debian.base_image(settings)}"
        argv = ("build", "--force-rm", f"--tag={image}", base, "-")
        engine.cli.docker(*argv, stdin=RECIPE.encode(), seconds=image_build.BUILD_SECONDS)
    return image


@contextmanager
def running(cluster, address=""):
    """Run an LDAP server on an address of the host during the block."""
    name, address = f"annuaire-{cluster.name}", address or bridge()
    engine.cli.docker("rm", "--force", name)
    # The container has no cluster label, so that the audit does not count it.
    options = ["--detach", f"--name={name}", f"--tmpfs=/tmp:uid={NOBODY}"]
    box = Confined(_image(cluster.settings), "host", NOBODY, options=options)
    box.run("bash", "-euc", START, f"ldaps://{address}:{PORT}", CONFIGURATION, ENTRIES)
    try:
        found = Directory(name, address)
        wait_until(found.missing, name, START_SECONDS)
        yield found
    finally:
        engine.cli.docker("rm", "--force", name)
