"""What a secret of the cluster may hold, and how each format writes it."""

from __future__ import annotations

import json
import re

from jinja2.utils import htmlsafe_json_dumps

# 128 bits with the 64-letter alphabet of `env.py` take 22 letters; 20 is the floor that the
# project asks of secrets chosen by hand.
MIN_LENGTH = 20
# Letters that need no quoting in .env, YAML, SQL, INI files and URLs.
PLAIN = re.compile(r"[A-Za-z0-9._~-]+")
# Beyond ASCII, SCRAM normalises a password (RFC 4013) and HTTP Basic has no fixed encoding
# (RFC 7617, 2.1): the same letters would not always be the same secret.
PRINTABLE = re.compile(r"[ -~]*")
# etcd and Prometheus keep a bcrypt hash, which takes no longer password.
BCRYPT_BYTES = 72
# Patroni writes the passwords of its roles inside « DO $$ … $$ » (create_or_update_role, 4.1).
DOLLAR_QUOTE = "$$"
# PostgreSQL and PgBouncer take what begins so for the verifier of another password.
VERIFIER = "SCRAM-SHA-256$"


def check(value: str, *, bcrypt: bool, patroni_role: bool) -> None:
    """Raise ValueError, in French and without the secret, for one that is weak or cannot serve."""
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
    """Return a field of a password file (PostgreSQL manual, 32.16)."""
    return value.replace("\\", "\\\\").replace(":", "\\:")


def userlist(value: str) -> str:
    """Return what stands between double quotes in PgBouncer's ``auth_file``."""
    return value.replace('"', '""')


def written(value: str) -> list[str]:
    """Return a secret as it is, and as files, statements and messages escape it; longest first."""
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
