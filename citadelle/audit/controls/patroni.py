"""Controls on Patroni: access to its REST API, and the configuration that it shares in etcd."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

import httpx
import yaml

from citadelle.audit.control import Control, Finding
from citadelle.audit.controls import dcs
from citadelle.audit.inspection import versions
from citadelle.audit.reads import conclude, http_status, inside_command, no_answer, on_each
from citadelle.clients import engine, https
from citadelle.clients.etcd import prefix
from citadelle.clients.patroni import Patroni
from citadelle.deploy import render
from citadelle.model.cluster import Cluster

# This version authenticates every call to etcd (Patroni, release notes of 4.1.1).
FIXED = (4, 1, 1)
PYTHON = "/opt/patroni/bin/python"
# This script connects to Patroni behind the gateway, without a certificate, and prints the TLS
# alert. As in probes.refusal, silence proves nothing: without an answer, it prints nothing.
LOOPBACK = """
import socket, ssl
tls = ssl.create_default_context(cafile='/etc/citadelle/tls/ca-rest.crt')
try:
    with socket.create_connection(('127.0.0.1', {port}), 4) as raw:
        with tls.wrap_socket(raw, server_hostname='localhost') as found:
            found.settimeout(3)
            try:
                found.recv(1)
            except TimeoutError:
                found.sendall(b'GET /liveness HTTP/1.0\\r\\n\\r\\n')
                if found.recv(1):
                    print('accepté')
except (TimeoutError, ConnectionError, ssl.SSLEOFError):
    pass
except ssl.SSLError as error:
    print(error.reason)
"""
# This script, run in the pod, gives hostile keys to Patroni's etcd client and prints what it kept.
# It does not connect to etcd, because Patroni retries a slow login for ever. The word "audit"
# stands for an injected command or address.
HOSTILE = """
import json, logging
from unittest.mock import Mock
from patroni.config import Config
from patroni.dcs import etcd3, get_dcs
etcd3.Etcd3.get_etcd_client = Mock()
logging.disable(logging.CRITICAL)
config = Config('/etc/citadelle/patroni.yml').copy()
said = {
    'config': {'standby_cluster': {'restore_command': 'audit'}},
    f"members/{config['name']}": {'restore_command': 'audit', 'conn_kwargs': {'host': 'audit'}},
}
nodes = {
    key: {'key': key, 'value': json.dumps(value), 'mod_revision': '1', 'lease': '1'}
    for key, value in said.items()
}
found = get_dcs(config | {'patronictl': True})._cluster_from_nodes(nodes)
print(found if 'audit' in str(found) else 'rien')
"""


def curl(cluster: Cluster, node: str, path: str, *options: str, shown: str = "operator") -> str:
    """Return the curl command with which an auditor calls one pod's REST API."""
    address, port = (
        cluster.topology.inside(node, "pg"),
        cluster.settings.patroni_rest_port,
    )
    folder = (cluster.home.pki / "rest").relative_to(cluster.home.path)
    words = [f"curl --resolve {node}:{port}:{address} --cacert {folder}/ca.crt"]
    if shown:
        words.append(f"--cert {folder}/{shown}.crt --key {folder}/{shown}.key")
    return " ".join([*words, *options, f"https://{node}:{port}{path}"])


def _version(cluster: Cluster) -> Finding:
    found = versions.reported(cluster, "Patroni")
    faults = [f"{node} : {text}" for node, text in found.items() if versions.numbers(text) < FIXED]
    wanted = ".".join(map(str, FIXED))
    good = f"Patroni {', '.join(sorted(set(found.values())))} (au moins {wanted})"
    return conclude(faults, good, curl(cluster, cluster.pg[0], "/patroni"))


def _requires_certificate(cluster: Cluster) -> Finding:
    script = LOOPBACK.format(port=cluster.settings.patroni_rest_port).encode()

    def faults(node: str) -> Iterator[str]:
        output = engine.execute(cluster.topology.container(node), PYTHON, "-", stdin=script).strip()
        if not output:
            raise no_answer(node, "ni alerte TLS ni réponse de Patroni")
        if "CERTIFICATE_REQUIRED" not in output:
            yield f"sans certificat : {output}"

    good = "alerte TLS certificate_required, même derrière la passerelle"
    url = f"https://127.0.0.1:{cluster.settings.patroni_rest_port}/"
    command = inside_command(cluster, cluster.pg[0], "curl", "--insecure", url)
    return conclude(on_each(cluster.pg, faults), good, command)


def _change_needs_password(cluster: Cluster) -> Finding:
    api = Patroni(cluster)

    def faults(node: str) -> Iterator[str]:
        # The change is empty, so it would be harmless even if it were accepted.
        code = http_status(node, api.request(node, "PATCH", "/config", body={}))
        if code != httpx.codes.UNAUTHORIZED:
            yield f"PATCH /config sans mot de passe : {code}"

    good = "PATCH /config avec le certificat de l'exploitant, sans mot de passe : 401"
    command = curl(cluster, cluster.pg[0], "/config", "--request PATCH --data '{}'")
    return conclude(on_each(cluster.pg, faults), good, command)


def _balancers_read_health_only(cluster: Cluster) -> Finding:
    tls = https.context(cluster.home, "rest", cluster.haproxy[0])
    port = cluster.settings.patroni_rest_port

    def faults(node: str) -> Iterator[str]:
        address = cluster.topology.inside(node, "pg")
        answer = https.request(tls, "GET", address, port, "/config", server_name=node)
        code = http_status(node, answer)
        if code != httpx.codes.FORBIDDEN:
            yield f"GET /config par un HAProxy : {code}"

    good = "GET /config avec le certificat d'un HAProxy : 403"
    return conclude(
        on_each(cluster.pg, faults),
        good,
        curl(cluster, cluster.pg[0], "/config", shown=cluster.haproxy[0]),
    )


def _shared_configuration(cluster: Cluster) -> Finding:
    # Read etcd directly: the REST API only shows the part that a pod has accepted.
    found = dict(_flattened(dcs.value(cluster, "config")))
    wanted = dict(_flattened(yaml.safe_load(render.dynamic_configuration(cluster.topology))))
    faults = [
        f"{name} = {found.get(name, 'absent')} (attendu : {wanted.get(name, 'absent')})"
        for name in sorted({*found, *wanted})
        if found.get(name) != wanted.get(name)
    ]
    good = f"{len(found)} réglages, ceux du dépôt : ni commande, ni pg_hba, ni standby_cluster"
    key = f"{prefix(cluster.topology)}config"
    return conclude(faults, good, f'invoke etcdctl --arguments "get {key}"')


def _ignores_hostile_keys(cluster: Cluster) -> Finding:
    def faults(node: str) -> Iterator[str]:
        container = cluster.topology.container(node)
        output = engine.execute(container, PYTHON, "-", stdin=HOSTILE.encode()).strip()
        if not output:
            raise no_answer(node, "l'essai du client etcd de Patroni n'a rien rendu")
        if output != "rien":
            yield f"retient d'etcd : {output}"

    good = "ni commande ni adresse retenue d'une configuration et d'un membre hostiles"
    return conclude(on_each(cluster.pg, faults), good, "nox -s patroni -- -k hostile")


def _flattened(value: Mapping[str, Any], above: str = "") -> Iterator[tuple[str, object]]:
    for name, inner in value.items():
        if isinstance(inner, Mapping):
            yield from _flattened(inner, f"{above}{name}.")
        else:
            yield f"{above}{name}", inner


CONTROLS = (
    Control("PA-01", "Version corrigée de Patroni", (), _version),
    Control("PA-02", "Patroni exige un certificat pour toute requête", (), _requires_certificate),
    Control("PA-03", "Modifier exige en plus le mot de passe", (), _change_needs_password),
    Control("PA-04", "Un HAProxy ne lit que la santé", (), _balancers_read_health_only),
    Control("PA-05", "La configuration partagée est celle du dépôt", (), _shared_configuration),
    Control("PA-06", "Ni commande ni adresse ne vient d'etcd", (), _ignores_hostile_keys),
)
