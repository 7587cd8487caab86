"""Give a driver's connection string or code for a database, and what its host needs besides."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass

from citadelle.base.errors import CitadelleError
from citadelle.deploy import render
from citadelle.model.network.connection_strings import Target

# Each driver has a template of this name in config/clients/pilotes/.
DRIVERS = (
    "libpq",
    "sqlalchemy",
    "django",
    "pdo",
    "jdbc",
    "npgsql",
    "asyncpg",
    "node-postgres",
    "pgx",
    "url",
)
SPELLINGS = {
    **dict.fromkeys(("psql", "psycopg", "psycopg2", "psycopg3"), "libpq"),
    **dict.fromkeys(("node", "nodejs", "node-pg", "pg"), "node-postgres"),
    **dict.fromkeys((".net", "dotnet", "c#", "csharp"), "npgsql"),
    **dict.fromkeys(("java", "pgjdbc"), "jdbc"),
    "php": "pdo",
}
# These lack a time-out, which the kernel of the application's host must then provide.
NEED_SYSCTL = ("jdbc", "npgsql", "node-postgres", "url")


@dataclass(frozen=True)
class Example:
    """A driver's connection string or code, and the sysctl file that it needs, if any."""

    driver: str
    text: str
    sysctl: str | None


def driver_named(typed: str) -> str:
    """Return the driver that the operator means; raise CitadelleError if there is none."""
    name = typed.strip().lower()
    name = SPELLINGS.get(name, name)
    if name not in DRIVERS:
        raise CitadelleError(
            f"--driver {typed} : pilote inconnu. Choisissez {', '.join(DRIVERS[:-1])}, ou url pour "
            "un autre logiciel."
        )
    return name


def example(driver: str, target: Target) -> Example:
    """Return what an application needs to reach a target with one of the ``DRIVERS``."""
    if driver == "pdo" and ";" in target.database + target.authority:
        raise CitadelleError(
            "PDO lit un « ; » comme une espace, même dans le nom de la base ou le chemin de "
            "l'autorité. Prenez --driver libpq, avec la fonction pg_connect de PHP."
        )
    values = {"target": target, "timeouts": target.timeouts, "string": _string, "php": _php_string}
    text = render.template(f"clients/pilotes/{driver}.j2", **values)
    # Without TCP_USER_TIMEOUT, a bulk load that is sending also depends on the kernel.
    if driver in NEED_SYSCTL or target.timeouts.bulk:
        return Example(driver, text, render.template("clients/sysctl.conf.j2", **values))
    return Example(driver, text, None)


def _string(value: object) -> str:
    """Write a value as a literal of Python, JavaScript or Go."""
    return json.dumps(value, ensure_ascii=False)


def _php_string(value: str) -> str:
    """Write a text as a literal of PHP, in which a dollar would start a variable."""
    escaped = re.sub(r'([\\"$])', r"\\\1", value)
    return f'"{escaped}"'
