"""Survey a dump: collect its schema, and the roles and extensions that it needs. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from citadelle.base.errors import CitadelleError
from citadelle.databases.comparison import EVERYBODY, Inventory
from citadelle.databases.comparison.dumps import Contents
from citadelle.databases.dump import dump_locales, recognise
from citadelle.databases.dump.dump_text import (
    COMPLETE,
    START,
    TRUNCATED,
    Comment,
    Item,
    MissingSemicolonError,
    Rows,
)
from citadelle.databases.dump.recognise import PUBLIC, Privilege
from citadelle.databases.dump.statement import INSERT, Statement, Use, options, value
from citadelle.model.parsing.quoting import parse_list

SCRIPT = (
    "Ce fichier est un script SQL, pas un pg_dump : rien ne dit s'il est entier. --script le joue "
    "sous le rôle de la base."
)
NO_FOOTER = TRUNCATED.format(f"il lui manque la dernière ligne d'un pg_dump, « {COMPLETE} »")
# These commands of psql decide which statements run, so none of them can be skipped.
CONDITIONS = ("if", "elif", "else", "endif", "q", "quit")


@dataclass
class Survey:
    """The findings of one pass over a dump; ``size`` is the size of the data that it went over."""

    name: str = ""
    owner: str = ""
    contents: Contents = field(default_factory=Contents, repr=False, compare=False)
    # The system's collations that the dump uses, and those that it creates.
    collations: set[str] = field(default_factory=set)
    own_collations: set[str] = field(default_factory=set)
    # True if a definition may name the type money.
    money: bool = False
    # The roles that are granted CONNECT, and whether it is revoked from PUBLIC.
    connecting: set[str] = field(default_factory=set)
    closed: bool = False
    # The roles that are granted CREATE on the database, as a cluster grants it to the owner.
    creators: set[str] = field(default_factory=set)
    # The statements on a database that are skipped, each with the role that it is for, if any.
    decided: dict[str, str] = field(default_factory=dict)
    extensions: dict[str, str] = field(default_factory=dict)
    servers: list[str] = field(default_factory=list)
    owners: set[str] = field(default_factory=set)
    actors: set[str] = field(default_factory=set)
    grantees: set[str] = field(default_factory=set)
    # Among the grantees, those of a GRANT or a REVOKE, and those that a policy names.
    privileged: set[str] = field(default_factory=set)
    subjects: set[str] = field(default_factory=set)
    size: int = 0
    # True if the text has the last line of a pg_dump, which other SQL may follow.
    complete: bool = False
    # The line where that other SQL begins, or 0.
    appended: int = 0
    # True for SQL that was accepted as a script, and does not begin like a pg_dump.
    script: bool = False
    # The database that the statements on a database are about: the first that one of them names.
    subject: str = ""
    # The statements without the data. For each table, an empty COPY or an EXPLAIN stands for them.
    schema: list[Statement | Rows] = field(default_factory=list, repr=False, compare=False)

    @property
    def inventory(self) -> Inventory:
        """The objects, the privileges and the settings."""
        return self.contents.inventory

    @property
    def holds_data(self) -> bool:
        """Whether the dump contains more than extensions and the public schema."""
        return any(
            "EXTENSION " not in one and one != "SCHEMA public" for one in self.inventory.objects
        )

    @classmethod
    def of(cls, items: Iterable[Item], *, script: bool = False) -> Survey:
        """Survey a dump, reading all its items.

        Raises:
            CitadelleError: if a pg_dump is truncated, or for other SQL unless it is a ``script``.
        """
        reading = Reading(cls(script=script))
        try:
            for item in items:
                reading.add(item)
        except MissingSemicolonError:
            if reading.started or reading.found.complete:
                raise
        if reading.started or not (script or reading.found.complete):
            raise CitadelleError(NO_FOOTER if reading.started else SCRIPT)
        return reading.found


@dataclass
class Reading:
    """The state of the pass that fills a survey."""

    found: Survey
    begun: bool = False
    # True between the first and the last line of a pg_dump.
    started: bool = False
    # The database of the last \connect, and whether an object has been created.
    connected: str = ""
    created: bool = False
    # The session's search path, the schemas that exist, and the tables that an INSERT has filled.
    path: list[str] | None = None
    schemas: set[str] = field(default_factory=lambda: {"public"})
    filled: set[str] = field(default_factory=set)
    # Statements that follow appended rows may depend on them, so they cannot be tried without.
    after_rows: bool = False

    def add(self, item: Item) -> None:
        """Take the next item of the dump."""
        found = self.found
        found.contents.add(item)
        if isinstance(item, Rows):
            found.size += len(item.data)
        elif not isinstance(item, Comment):
            self.begun = True
            if found.complete and not (self.started or found.appended or item.kind == "psql"):
                found.appended = item.line
            self._statement(item)
        elif item.text in (START, COMPLETE):
            self.started = item.text == START
            found.script &= self.begun
            found.complete |= item.text == COMPLETE

    def _statement(self, one: Statement) -> None:
        kind, name = recognise.target(one)
        if one.kind in ("insert", "large_object") or one.takes_rows:
            self._rows(one)
        elif kind == "LARGE OBJECT":
            self._roles(one)
        else:
            if one.kind != "refresh_mat_view":
                self._keep(one)
            if kind == "DATABASE":
                self._database(one, name)
            elif one.kind == "psql":
                self._meta_command(one)
            elif not recognise.is_audit_trigger(one):
                self._roles(one)
                self._objects(one, name)

    def _rows(self, one: Statement) -> None:
        self.found.size += len(one.text)
        if one.takes_rows:
            self._keep(one, Rows(b"", last=True))
        elif (insert := INSERT.match(one.text)) and insert[1] not in self.filled:
            self.filled.add(insert[1])
            self._keep(replace(one, text=f"EXPLAIN {insert[0]} DEFAULT VALUES;"))
        self.after_rows = bool(self.found.appended)

    def _keep(self, *items: Statement | Rows) -> None:
        if not (self.found.script or self.after_rows):
            # A copy has no parse tree, which takes many times the memory of the text.
            self.found.schema += map(replace, items)

    def _meta_command(self, one: Statement) -> None:
        found = self.found
        words = (command.split()[0].rstrip(";") for command in recognise.psql_commands(one))
        if condition := next((word for word in words if word in CONDITIONS), ""):
            raise CitadelleError(
                f"Rien n'est chargé : ligne {one.line}, « \\{condition} » décide de ce que psql "
                "joue. Ne gardez dans le fichier que les ordres à jouer."
            )
        if (name := recognise.connected(one)) is None:
            return
        here = self.connected or ("" if found.name else found.subject)
        if self.created and name not in ("", here):
            raise CitadelleError(
                f"Rien n'est chargé : ligne {one.line}, ce fichier passe à la base « {name} ». "
                "Faites un fichier par base."
            )
        self.connected = name or self.connected
        chosen = found.inventory.settings_of(EVERYBODY).get("search_path")
        self.path = None if chosen is None else parse_list(chosen)

    def _database(self, one: Statement, name: str) -> None:
        survey = self.found
        if one.kind == "createdb" and survey.name:
            raise CitadelleError("Ce fichier a plusieurs bases : un fichier par base.")
        if one.kind == "createdb":
            survey.name = survey.subject = name
            survey.inventory.options = recognise.creation_options(one)
            survey.owner = survey.inventory.options.get("OWNER", "")  # before version 11
        elif one.kind != "dropdb":
            survey.subject = survey.subject or name
            if name != survey.subject or not self._property(one):
                words = (token.word for token in one.tokens())
                head = one.text if not one.kind.endswith("_set") else " ".join([*words][:5])
                survey.decided[head] = next((found.role for found in one.roles), "")

    def _property(self, one: Statement) -> bool:
        """Record a property of the database; return False if databases.yml decides instead."""
        survey = self.found
        if one.kind in ("alter_database_set", "alter_role_set"):
            role, name, text = recognise.assigned(one)
            settings = survey.inventory.settings.setdefault(role, {})
            for key in [key for key in settings if name in (key, "")]:
                del settings[key]
            settings |= {} if text is None else {name: text}
            return text is not None or "current" not in (token.word for token in one.tokens())
        if one.kind == "alter_owner":
            survey.owner = next((found.role for found in one.roles), "")
            return True
        if survey.script or not (found := Privilege.of(one)):
            return False
        return self._privilege(found)

    def _privilege(self, found: Privilege) -> bool:
        """Do the same for a privilege on the database."""
        survey = self.found
        rights = {right for right, _ in found.rights}
        if rights & {"ALL", "CONNECT"} and found.role == PUBLIC:
            survey.closed = not found.grants
        elif rights & {"ALL", "CONNECT"} and found.grants:
            survey.connecting.add(found.role)
        if rights & {"ALL", "CREATE"} and found.grants and found.role != PUBLIC:
            survey.creators.add(found.role)
        if found.role == PUBLIC and not found.grants and "CONNECT" in rights:
            return True  # as in every database of a cluster
        return not rights & ({"ALL", "CREATE"} if found.grants else {"TEMP", "TEMPORARY"})

    def _roles(self, one: Statement) -> None:
        found = self.found
        sets = {Use.OWNER: found.owners, Use.DEFAULTS: found.owners, Use.MAPPING: found.actors}
        for use, role, _ in (mention for mention in one.roles if mention.role):
            sets.get(use, found.grantees).add(role)
            if use not in sets:
                (found.subjects if use is Use.SUBJECT else found.privileged).add(role)
        found.actors.update(filter(None, [recognise.actor(one)]))

    def _objects(self, one: Statement, name: str) -> None:
        found, (setting, values) = self.found, one.setting
        self.created |= one.creates and one.kind not in ("create_role", "create_table_space")
        found.money |= "money" in one.text
        used = dump_locales.used_collations(one, found.own_collations)
        found.collations.update(filter(None, (*dict(used), dump_locales.libc_locale(one))))
        found.own_collations.update(filter(None, [dump_locales.created_collation(one)]))
        if one.kind == "create_extension" and name != "plpgsql":
            schema = options(one.node.options).get("schema")
            path = self.path if found.script and self.path else ()
            current = next((each for each in path if each in self.schemas), "")
            found.extensions.setdefault(name, value(schema.arg) if schema else current)
        elif one.kind == "create_foreign_server":
            found.servers.append(name)
        elif one.kind == "create_schema":
            self.schemas.add(name or "".join(mention.role for mention in one.roles))
        elif setting == "search_path":
            self.path = parse_list(values[0]) if one.kind == "select" else values
