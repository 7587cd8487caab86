"""Write seeded SQL that mixes awkward names, settings and kinds of object."""
# ruff: noqa: S311, S608  # reproducible; the names are the test's own

import random

from citadelle.model.parsing.quoting import identifier, literal

# Each of these has misled, or could mislead, a reader that takes SQL for text.
NAMES = (
    *("collation", "nb_collation", "COLLATE", "owner", "OWNER TO postgres", "user", "select"),
    *("end", "atomic", "stdin", "fr", "de_DE", "money", "public", "Été", "l'an", 'a"b', "a;b"),
    *("a -- b", "/* a", "$$", "a\\b", "x TO y", "a.b", "(a)", "GRANT", "œ€", "check", "%s", ":a"),
)
TEXTS = (*NAMES, "", "\\.", "\n\\.\n", "a\tb\r\n", "');\nALTER TABLE t OWNER TO postgres; --")
SETTINGS = {
    "timezone": ("'Europe/Paris'", "'Pacific/Noumea'", "'America/Martinique'"),
    "lc_monetary": ("'fr_FR.UTF-8'", "'fr_CA.UTF-8'", "'fr_CH.UTF-8'", "'en_GB.UTF-8'"),
    "default_text_search_config": ("'pg_catalog.french'", "'pg_catalog.simple'"),
    "lc_time": ("'fr_FR.UTF-8'",),
    "app.taux": ("5.5", "-3", "'a, b'", "'l''an'"),
    "work_mem": ("'8MB'",),
}
COLUMNS = {
    "money": lambda chance: f"({chance.randint(-(10**7), 10**7) / 100})::money",
    "timestamptz": lambda chance: f"'2025-12-31 {chance.randrange(24)}:30:00+00'",
    "float8": lambda chance: repr(chance.uniform(-1, 1) * 10 ** chance.randint(-20, 20)),
    "interval": lambda chance: f"'{chance.randint(-9, 9)} days {chance.randint(-9, 9)} hours'",
    "text[]": lambda chance: f"ARRAY[NULL, 'NULL', {literal(chance.choice(TEXTS))}]",
    "jsonb": lambda chance: f"to_jsonb({literal(chance.choice(TEXTS))}::text)",
    'text COLLATE "fr_FR.utf8"': lambda chance: literal(chance.choice(TEXTS)),
    "bytea": lambda chance: f"decode('{chance.randbytes(9).hex()}', 'hex')",
}
# Each group is written for a table {t} that has the columns id, {c} (a varchar) and quand. {n} is a
# free name in its schema {s}, {q} that name with its schema, {r} a role and {x} a text.
OBJECTS = (
    "ALTER TABLE {t} ADD CONSTRAINT {n} CHECK ({c} IN ('a', 'b') OR id BETWEEN 0 AND 9 AND true);",
    'CREATE INDEX {n} ON {t} (lower({c}) COLLATE "C" DESC) WHERE {c} <> {x};',
    "CREATE VIEW {q} AS SELECT id AS collation, id = 0 AS owner, " + "{c} || " * 60 + "{x} AS long"
    " FROM {t}; GRANT SELECT ON {q} TO {r} WITH GRANT OPTION;",
    "CREATE MATERIALIZED VIEW {q} AS SELECT id, quand::date, to_char(quand, 'TMMonth') AS mois,"
    " to_tsvector('les chevaux') AS mots, id::money::text AS prix FROM {t};",
    "CREATE FUNCTION {q}(int) RETURNS int BEGIN ATOMIC SELECT 1; SELECT CASE WHEN $1 > 0 THEN 1 END"
    " AS fin; END; REVOKE EXECUTE ON FUNCTION {q}(int) FROM PUBLIC;"
    " GRANT EXECUTE ON FUNCTION {q}(int) TO {r};",
    "CREATE FUNCTION {q}() RETURNS trigger LANGUAGE plpgsql AS $f$ BEGIN\n"
    "/* ALTER TABLE t OWNER TO postgres;\n\\if false */ RETURN NEW; END $f$;"
    " CREATE TRIGGER {n} BEFORE UPDATE ON {t} FOR EACH ROW EXECUTE FUNCTION {q}();",
    "CREATE RULE {n} AS ON DELETE TO {t} DO ALSO (NOTIFY a; NOTIFY b);",
    "ALTER TABLE {t} ENABLE ROW LEVEL SECURITY; CREATE POLICY {n} ON {t} AS RESTRICTIVE TO {r}"
    " USING (" + "{c} || " * 60 + "{x} <> '');",
    "CREATE TYPE {q} AS ENUM ({x}, 'autre'); ALTER TABLE {t} ADD COLUMN e_{k} {q} DEFAULT 'autre';",
    "CREATE DOMAIN {q} AS money DEFAULT 12.5::numeric::money CHECK (VALUE > 0::money);"
    " ALTER TABLE {t} ADD COLUMN d_{k} {q};",
    "CREATE COLLATION {q} (provider = icu, locale = 'fr-u-ks-level1', deterministic = false);"
    " ALTER TABLE {t} ADD COLUMN c_{k} text COLLATE {q} DEFAULT 'Élodie';",
    'CREATE TYPE {q} AS RANGE (subtype = text, collation = "fr_FR.utf8",'
    " multirange_type_name = {s}.m_{k});",
    "CREATE SEQUENCE {q} START 7; SELECT nextval({ql}); GRANT USAGE ON SEQUENCE {q} TO {r};",
    "CREATE TABLE {q} (id int REFERENCES {t}, quand timestamptz) PARTITION BY RANGE (quand);"
    " CREATE TABLE {s}.p_{k} PARTITION OF {q} FOR VALUES FROM ('2020-01-01') TO ('2030-01-01');"
    " INSERT INTO {q} SELECT id, quand FROM {t};",
    "ALTER TABLE {t} ADD COLUMN g_{k} int GENERATED ALWAYS AS (id * 2) STORED;",
    "GRANT SELECT ({c}), UPDATE (id) ON {t} TO {r}; COMMENT ON COLUMN {t}.{c} IS {x};",
    "ALTER DEFAULT PRIVILEGES IN SCHEMA {s} GRANT SELECT ON TABLES TO {r};",
    "SELECT lo_from_bytea({k}00, convert_to({x}, 'UTF8'));"
    " GRANT SELECT ON LARGE OBJECT {k}00 TO {r};",
)


def settings(seed):
    """Return a database's settings, as SQL."""
    chance = random.Random(seed)
    return {name: chance.choice(SETTINGS[name]) for name in chance.sample([*SETTINGS], 5)}


def roles(seed):
    """Return the roles that the script grants to, whose names only this seed has."""
    return [f"{name} {seed}" for name in random.Random(seed).sample(NAMES, 2)]


def script(seed):
    """Return SQL that any role can run in an empty database of its own."""
    chance, sql, number = random.Random(seed), ["CREATE EXTENSION citext;"], 100
    for name in chance.sample(NAMES, 2):
        schema = identifier(name)
        free = [*map(identifier, chance.sample(NAMES, len(NAMES)))]
        table, column = f"{schema}.{free.pop()}", identifier(chance.choice(NAMES))
        types = ["money", *chance.sample([*COLUMNS], 5)]
        others = ", quand timestamptz" + "".join(f", v{n} {kind}" for n, kind in enumerate(types))
        sql.append(f"CREATE SCHEMA IF NOT EXISTS {schema};")
        sql.append(f"CREATE TABLE {table} (id int PRIMARY KEY, {column} varchar{others});")
        for row in range(1, 9):
            values = (COLUMNS[kind](chance) for kind in ("timestamptz", *types))
            text = literal(chance.choice(TEXTS))
            sql.append(f"INSERT INTO {table} VALUES ({row}, {text}, {', '.join(values)});")
        for group in chance.sample(OBJECTS, 14):
            own, number = free.pop(), number + 1
            names = {"s": schema, "t": table, "c": column, "n": own, "q": f"{schema}.{own}"}
            role, text = identifier(chance.choice(roles(seed))), literal(chance.choice(TEXTS))
            sql.append(group.format(**names, ql=literal(names["q"]), r=role, x=text, k=number))
    return "\n".join(sql) + "\n"
