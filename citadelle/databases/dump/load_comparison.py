"""Compare a loaded database with its dump, and list what the load itself has changed."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, replace

from citadelle.databases import comparison, role_settings
from citadelle.databases.comparison import loaded
from citadelle.databases.comparison.loaded import Verdict
from citadelle.databases.dump.dump_survey import Survey
from citadelle.databases.dump.obstacles import Failure
from citadelle.databases.dump.rewrite import Rewriter
from citadelle.databases.dump.source import Source
from citadelle.model.catalog import DBA, Database
from citadelle.model.catalog.secret_settings import may_hold_key, revealed
from citadelle.model.topology import Topology
from citadelle.shared.dumps import LOADER

PUBLIC_CLOSED = 15


@dataclass(frozen=True)
class LoadComparison:
    """The comparison of one load, which adds to its ``notes``; `LoadJob` describes the fields."""

    topology: Topology
    leader: str
    target: Database
    survey: Survey
    # The survey of all that was read, rows included.
    source: Survey
    same_roles: bool
    trusted: bool
    replacing: bool
    strangers: Collection[str]
    former_role: str
    # The lc_monetary of the load's sessions.
    monetary: str
    more: Callable[[], Verdict]
    notes: list[str]

    def run(self, rewriter: Rewriter, failures: Sequence[Failure]) -> Verdict:
        """Compare the result with a dump; of a script, only the settings can be compared."""
        source, roles = self.source, rewriter.roles
        monetary = self.monetary
        database = replace(Source.node(self.topology, self.leader, LOADER), monetary=monetary)
        # The declared settings are applied later, once the database has its final name.
        pairs = () if self.same_roles else self.target.settings
        later = role_settings.parse([f"{name}={revealed(text)}" for name, text in pairs])
        result = loaded.read_back(database, source.contents, rewriter.encoding, later)
        result.inventory.secret = {name for name, text in pairs if may_hold_key(name, text)}
        application = self.former_role, roles.owner
        if source.complete:
            ours = ("citadelle_audit", DBA, *roles.cluster, *self.strangers)
            ours += (*roles.ignored, *roles.merged) if self.replacing else ()
            found = loaded.compare(source, result, application, ours, rewriter.translated)
        else:
            changed = comparison.setting_differences(
                source.inventory, result.inventory, application
            )
            found = Verdict([*changed])
        more = self.more()
        found.differences += (*more.differences, *self._changes(rewriter, failures))
        found.unchecked += more.unchecked
        shown = result.inventory.settings_of(roles.owner).get("lc_monetary")
        if source.money and not (self.trusted or shown or monetary in ("", "C")):
            self.notes.append(
                f"Les montants (money) ont été lus en {monetary}. Pour qu'ils s'affichent ainsi, "
                "donnez cette valeur au réglage lc_monetary de la base, dans databases.yml."
            )
        return found

    def _changes(self, rewriter: Rewriter, failures: Sequence[Failure]) -> Iterator[str]:
        """Yield the differences that the load itself has made."""
        for failure in failures:
            if failure.unvalidated:
                yield f"NOT VALID ici : {failure.label}."
        if self.trusted:
            return
        yield from comparison.collation_differences(self.survey.collations, rewriter.encoding)
        if tables := dict.fromkeys(failure.label for failure in failures if failure.rows):
            yield f"Lignes absentes : {' ; '.join(tables)}."
        for text, role in self.survey.decided.items():
            if not role or role not in (self.former_role, self.target.owner):
                yield f"Non repris : {text}"
        versions = self.survey.contents.versions
        if versions and 0 < versions[0] < PUBLIC_CLOSED:
            yield "PUBLIC ne crée rien dans le schéma public, comme depuis PostgreSQL 15."
