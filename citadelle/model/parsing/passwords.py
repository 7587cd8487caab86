"""Validate the cluster's secrets, and escape them for each file format."""

from __future__ import annotations

import json
import re

from jinja2.utils import htmlsafe_json_dumps

# 128 bits take 22 characters of `env.ALPHABET`; a secret that an operator chooses needs 20.
MIN_LENGTH = 20
# These characters need no quoting in .env, YAML, SQL, INI files and URLs.
PLAIN = re.compile(r"[A-Za-z0-9._~-]+")
# Beyond ASCII, SCRAM normalises a password (RFC 4013) and HTTP Basic has no fixed encoding
# (RFC 7617, 2.1): the same letters would not always be the same secret.
PRINTABLE = re.compile(r"[ -~]*")
# etcd and Prometheus store a bcrypt hash, which accepts no longer password than this.
BCRYPT_BYTES = 72
# Patroni writes the passwords of its roles inside « DO $$ … $$ » (create_or_update_role, 4.1).
DOLLAR_QUOTE = "$$"
# PostgreSQL and PgBouncer read a text with this prefix as a SCRAM verifier, not as a password.
VERIFIER = "SCRAM-SHA-256$"


def check(value: str, *, bcrypt: bool, patroni_role: bool) -> None:
    """Raise ValueError, in French and without the secret, if it is weak or unusable."""
    if len(value) < MIN_LENGTH:
        raise ValueError(f"secret trop court ({len(value)} < {MIN_LENGTH} caractères)")
    if not PRINTABLE.fullmatch(value):
        raise ValueError(
            "secret refusé : ASCII imprimable seulement, sans accent, tabulation, espace "
            "insécable ni guillemet typographique"
        )
    if len(set(value)) < MIN_LENGTH // 2:
        raise ValueError("secret trop faible (trop peu de caractères différents)")
    if value.startswith(VERIFIER):
        raise ValueError("secret refusé : c'est une empreinte SCRAM, il faut le mot de passe")
    if bcrypt and len(value) > BCRYPT_BYTES:
        raise ValueError(
            f"secret trop long ({len(value)} > {BCRYPT_BYTES} caractères, pour bcrypt)"
        )
    if patroni_role and DOLLAR_QUOTE in value:
        raise ValueError(
            "secret refusé : Patroni ne sait pas créer ce rôle avec deux « $ » de suite"
        )


def pgpass(value: str) -> str:
    """Escape a field of a password file (PostgreSQL manual, 32.16)."""
    return value.replace("\\", "\\\\").replace(":", "\\:")


def userlist(value: str) -> str:
    """Escape a double-quoted value of PgBouncer's ``auth_file``."""
    return value.replace('"', '""')


def escaped_forms(value: str) -> list[str]:
    """Return a secret, raw and as files, SQL and messages escape it, longest form first."""
    found = {
        value,
        pgpass(value),
        userlist(value),
        value.replace("'", "''"),
        re.sub(r"['\\]", r"\\\g<0>", value),  # libpq's connection strings
        repr(value)[1:-1],
        json.dumps(value)[1:-1],
        str(htmlsafe_json_dumps(value))[1:-1],  # the templates' tojson
    }
    return sorted(found, key=lambda form: (-len(form), form))
