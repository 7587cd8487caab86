"""Replace a table with that of a restored copy, in one transaction of the database's owner.

The transaction sets the existing table aside, loads the copy's with its children, moves the
dependants to it, and compares it with the copy. table_replace.sql has these steps.
"""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Generator, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

from psycopg.conninfo import make_conninfo

from citadelle.base import call_log, shell
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, streams
from citadelle.model.parsing.quoting import literal

DESCRIBE = Path(__file__).with_name("table_describe.sql").read_text(encoding="ascii")
SURVEY = Path(__file__).with_name("table_survey.sql").read_text(encoding="ascii")
REPLACE = Path(__file__).with_name("table_replace.sql").read_text(encoding="ascii")
DUMP = shell.load(__file__, "table_dump.sh")
PSQL = ("psql", "--no-psqlrc", "--no-password", "--quiet", "--set=ON_ERROR_STOP=1")
# It runs first, while the session still has the owner's search path.
FIND = r"""
SELECT max(oid) AS root, count(*) = 0 AS absent FROM pg_catalog.pg_class
WHERE oid = pg_catalog.to_regclass({}) AND relkind IN ('r', 'p') \gset
\if :absent
\quit
\endif
"""
# Unlike a statement, the rows of a COPY are not logged, and these hold digests of the data.
SEND_SURVEY = r"""
CREATE TEMPORARY TABLE citadelle_survey (survey jsonb);
COPY pg_temp.citadelle_survey FROM STDIN;
{}
\.
"""
BEFORE_DUMP = r"""
CALL pg_temp.set_aside({});
\set SHOW_CONTEXT errors
"""
# The last line proves that psql has read its input up to the commit.
AFTER_DUMP = r"""
\set SHOW_CONTEXT never
CALL pg_temp.complete_tables();
CALL pg_temp.advance_sequences();
CALL pg_temp.move_dependants();
CALL pg_temp.restore_rights();
CALL pg_temp.compare_with_copy();
SELECT to_jsonb(ARRAY(SELECT quote_ident(name) FROM pg_temp.citadelle_schemas ORDER BY name))
AS kept \gset
DISCARD TEMP;
COMMIT;
\echo :kept
"""
REFUSAL = re.compile(r"citadelle_refusal (\{.*\})$", re.MULTILINE)
# Each reason that the SQL gives has a cause, which its names follow, and a remedy.
REFUSALS = {
    "not_backed_up": (
        "les lignes d'une table UNLOGGED ou étrangère ne sont dans aucune sauvegarde",
        "Nommez une autre partition, ou lisez la copie en relançant la commande sans --table.",
    ),
    "hypertable": (
        "une hypertable dépend du catalogue de TimescaleDB",
        "Lancez « invoke restore.drop », puis restaurez sa base par « invoke restore --base ».",
    ),
    "renamed": (
        "elle a été déplacée ou renommée, et ces objets la désignent sous son nouveau nom",
        "Rendez-lui son schéma et son nom par ALTER TABLE, puis relancez la commande.",
    ),
    "attached": (
        "ces tables ont aujourd'hui un parent qu'elles n'avaient pas",
        "Détachez-les, puis relancez la commande.",
    ),
    "unmovable": (
        "ces objets dépendent de la table actuelle, et ne peuvent pas être déplacés",
        "Notez leur définition, supprimez-les, relancez la commande, puis recréez-les.",
    ),
    "locked": (
        "une transaction garde un verrou sur cette relation",
        "Attendez sa fin ou interrompez-la (pg_stat_activity), puis relancez la commande.",
    ),
    "unfit": (
        "ces objets ne s'accordent pas avec la table restaurée",
        "Corrigez-les ou supprimez-les, puis relancez la commande.",
    ),
    "different_rows": (
        "une fois chargées, ces tables n'ont pas les lignes, le parent ou le propriétaire de la "
        "copie",
        "Un type, une fonction ou un réglage a pu changer : « invoke restore --base » les ramène.",
    ),
    "different_rights": (
        "une fois chargées, ces tables n'ont pas les droits de la copie",
        "Cherchez le déclencheur qui les change (\\dy dans psql), puis relancez la commande.",
    ),
}


@dataclass(frozen=True)
class Source:
    """A database of the copy, which its owner reads through the container's socket."""

    container: str
    port: int
    database: str
    owner: str

    def command(self, *argv: str) -> list[str]:
        """Return the command line of a PostgreSQL client that connects to it."""
        dsn = make_conninfo(
            host="/run/postgresql",
            port=self.port,
            dbname=self.database,
            user=self.owner,
            client_encoding="UTF8",
        )
        return engine.stream_command(self.container, *argv, f"--dbname={dsn}")


def survey(source: Source, table: str) -> dict[str, Any]:
    """Return what the copy has of a table: its children, the digests of its rows, and its rights.

    Raises:
        CitadelleError: if the copy has no such table, or if its rows cannot be restored.
    """
    script = FIND.format(literal(table)) + DESCRIBE + SURVEY
    output = _run(source.command(*PSQL), [_encoded(script)])
    if not output:
        raise CitadelleError(
            "la copie n'a pas de table de ce nom. Vérifiez --base et --to ; un nom qui a des "
            "majuscules s'écrit --table 'public.\"Patients\"'."
        )
    found: dict[str, Any] = json.loads(output)
    return found


def replace(
    source: Source, surveyed: dict[str, Any], psql: Sequence[str], first_lines: str, now: datetime
) -> list[str]:
    """Load a table through ``psql``, and return the quoted schemas that keep the former one.

    Raises:
        CitadelleError: with the cause; the transaction is then rolled back.
    """
    with closing(_script(source, surveyed, first_lines, now)) as script:
        output = _run(psql, script)
    if not output:
        raise CitadelleError("le chargement s'est arrêté avant sa fin. Relancez la commande.")
    kept: list[str] = json.loads(output)
    return kept


def _script(
    source: Source, surveyed: dict[str, Any], first_lines: str, now: datetime
) -> Generator[bytes, None, None]:
    """Yield psql's input. A dump that fails raises an error, and so gets no COMMIT."""
    yield _encoded(f"{first_lines}\n{DESCRIBE}")
    row = json.dumps(surveyed, ensure_ascii=False).replace("\\", "\\\\")
    yield _encoded(SEND_SURVEY.format(row) + REPLACE)
    yield _encoded(BEFORE_DUMP.format(literal(f"avant_{now:%Y%m%d_%H%M%S}_")))
    yield from _dump(source, surveyed)
    yield _encoded(AFTER_DUMP)


def _dump(source: Source, surveyed: dict[str, Any]) -> Iterator[bytes]:
    options = (
        "--no-privileges",
        "--strict-names",
        f"--encoding={surveyed['encoding']}",
        f"--table-and-children={surveyed['root']}",
    )
    argv = source.command("sh", "-c", DUMP, "sh", "\n".join(surveyed["attachments"]), *options)
    with streams.pipe_through("pg_dump", argv, lambda _: None, by_block=True) as blocks:
        yield from blocks


def _encoded(text: str) -> bytes:
    return text.encode(errors="surrogateescape")


def _run(psql: Sequence[str], script: Iterable[bytes]) -> str:
    """Give a script to psql and return its output; raise CitadelleError with its first error."""
    pipe = subprocess.PIPE
    with (
        ThreadPoolExecutor(2) as pool,
        call_log.Process[bytes](psql, stdin=pipe, stdout=pipe, stderr=pipe) as process,
    ):
        assert process.stdin and process.stdout and process.stderr  # noqa: S101, PT018  # asked for above
        output = pool.submit(process.stdout.read)
        errors = pool.submit(process.stderr.read)
        try:
            with suppress(BrokenPipeError), process.stdin:  # its exit code tells why
                process.stdin.writelines(script)
            messages = errors.result().decode(errors="replace")
        except BaseException:
            process.kill()
            raise
        printed = output.result().decode(errors="surrogateescape")
    if process.returncode:
        raise CitadelleError(explain(messages))
    return printed.strip()


def explain(output: str) -> str:
    """Return the sentence of a refusal, or else psql's error without the notices before it."""
    if found := REFUSAL.search(output):
        refusal = json.loads(found[1])
        cause, remedy = REFUSALS[refusal["reason"]]
        names = "".join(f"  - {name}\n" for name in refusal["names"])
        return f"{cause} :\n{names}{remedy}"
    found = re.search(r"^(ERROR|FATAL|\w+: error):", output, re.MULTILINE)
    return output[found.start() if found else 0 :].strip() or "sans raison"
