"""The audit controls, one module for each area, listed in the order of the report."""

from __future__ import annotations

from citadelle.audit.control import Control
from citadelle.audit.controls import (
    backups,
    certificates,
    containers,
    dcs,
    haproxy,
    hba,
    known_limits,
    parameters,
    patroni,
    pgbouncer,
    replication,
    roles,
    secrets,
    tls,
    trail,
)

AREAS: tuple[tuple[str, tuple[Control, ...]], ...] = (
    ("TLS et ports", tls.CONTROLS),
    ("Certificats", certificates.CONTROLS),
    (
        "PostgreSQL : qui entre",
        (*hba.CONTROLS, hba.LDAP_CONTROL, hba.ROLE_LIMITS_CONTROL, hba.BALANCERS_CONTROL),
    ),
    ("PostgreSQL : réglages et fichiers", parameters.CONTROLS + parameters.RESOURCE_CONTROLS),
    ("PostgreSQL : rôles et droits", (*roles.CONTROLS, roles.DBA_CONTROL, *roles.DRIFT_CONTROLS)),
    ("PostgreSQL : trace d'audit", trail.CONTROLS),
    ("Réplication", replication.CONTROLS),
    ("Sauvegardes", backups.CONTROLS),
    ("Patroni", patroni.CONTROLS),
    ("etcd", dcs.CONTROLS),
    ("HAProxy et passerelles", haproxy.CONTROLS),
    ("PgBouncer", pgbouncer.CONTROLS),
    ("Conteneurs", containers.CONTROLS + containers.VIP_CONTROLS),
    ("Secrets", secrets.CONTROLS),
    ("Limites connues", known_limits.CONTROLS),
)
CONTROLS = tuple(control for _, controls in AREAS for control in controls)
