"""The steps of a site's life. Each runs commands, and tells the model what they must have done."""

import re
import signal
import tempfile
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

import pyrage

from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from tests.life import _checks
from tests.life._model import APP, READER, SECOND, Database
from tests.life._site import Interruption

NAMES, LOCALES = ("a", "b", "c", "d"), ("fr-FR", "de-DE")
PASSPHRASE = "quatre mots pour le coffre\n"
PREFERRED_SITE = ("pg1", "pg2", "etcd1", "etcd2", "haproxy1", "pgbouncer1")
FAILBACK = "réintégrer dc1, ses écritures non répliquées sont abandonnées"
# A step's weight in the draw falls with its duration.
QUICK, SLOW, VERY_SLOW = 6, 2, 0.5
# 17.12 records a column option that an older PostgreSQL 18 refuses.
FORGET_COLUMN_VERSIONS = """
SET allow_system_table_mods = on;
UPDATE pg_attribute SET attoptions = NULL WHERE attoptions::text LIKE '%pg_attver%';
"""
CITEXT_IS_CURRENT = """
SELECT installed_version = default_version FROM pg_available_extensions WHERE name = 'citext';
"""


@dataclass(frozen=True)
class Kind:
    """A kind of step; ``choices`` gives the arguments that are possible for a model, as text."""

    play: Callable
    weight: float
    choices: Callable


KINDS = {}


def step(weight, choices=lambda _: [""]):
    def register(play):
        KINDS[play.__name__] = Kind(play, weight, choices)
        return play

    return register


def when(condition):
    return lambda model: [""] if condition(model) else []


def unlocked(model):
    """Return the added databases that exist, and whose owner is not locked."""
    return [name for name in model.present if name != APP and name not in model.locked]


def free_names(model):
    taken = {name.partition("_")[0] for name in (*model.databases, *model.declared)}
    return [name for name in NAMES if name not in taken]


def instants(model):
    return [] if model.before_upgrade else [*model.instants]


def instants_of(model, names):
    """Return each of these databases with each instant at which it had rows."""
    return [
        f"{name} {number}"
        for number in instants(model)
        for name in names
        if model.instants[number].databases.get(name, Database()).rows
    ]


def take_password(model, account, said):
    model.give(account, re.findall(r"montré cette seule fois : (\S+)", said)[-1])


# Databases and accounts


@step(3 * QUICK, lambda m: [f"{name} {one}" for name in free_names(m) for one in LOCALES])
def db_add(site, model, name, locale):
    said = site.run_interruptibly("db.add", name, "--owner", name, "--locale", locale)
    model.add(name, Database(locale=locale))
    take_password(model, name, said)
    model.vault_outdated = True


@step(QUICK, lambda m: m.returned)
def db_add_returned(site, model, name):
    said = site.leaves_unchanged(2, "db.add", name)
    _drop_kept(site, model, name)
    site.follow(said, "--yes")
    model.drop(name)


@step(2 * QUICK, lambda m: sorted({*m.declared, *m.returned} - m.locked - {APP}))
def db_drop(site, model, name):
    _drop_kept(site, model, name)
    site.run_interruptibly("db.drop", name, "--yes")
    model.drop(name)


def _drop_kept(site, model, name):
    for kept in _kept_states(model, name):
        site.run("db.drop", kept, "--yes")
        model.drop(kept)


def _kept_states(model, name):
    return [kept for kept in model.kept if kept.startswith(f"{name}_")]


@step(2 * QUICK, unlocked)
def db_password(site, model, name):
    take_password(model, name, site.run("db.password", name))


@step(QUICK, lambda m: [f"{name} {one}" for name in unlocked(m) for one in ("second", "reader")])
def db_account(site, model, name, kind):
    account = name + (SECOND if kind == "second" else READER)
    take_password(model, account, site.run("db.password", name, f"--{kind}"))


@step(QUICK, lambda m: sorted(m.declared.keys() - {APP}))
def toggle_lock(site, model, name):
    model.locked ^= {name}
    with site.editing("databases.yml") as contents:
        contents["roles"] = {one: {"login": "non"} for one in sorted(model.locked)}
    site.run_interruptibly("up", "--yes")


@step(SLOW, lambda m: m.present)
def db_extension(site, model, name):
    site.run("db.extension", "pg_trgm", "--base", name)


@step(SLOW, lambda m: m.present)
def db_extension_update(site, model, name):
    site.run("db.extension", "citext", "--base", name)
    older = "DROP EXTENSION citext; CREATE EXTENSION citext SCHEMA public VERSION '1.5';"
    site.reader().sql(older, name)
    site.run("db.extension", "citext", "--base", name, "--update")
    version = site.reader().sql(CITEXT_IS_CURRENT, name).strip()
    return [] if version == "t" else ["citext is still behind"]


@step(SLOW, lambda m: m.present)
def person_comes_and_goes(site, model, name):
    """The person comes to own the application's table, whose rows must outlive the role."""
    with site.editing("databases.yml") as contents:
        contents.setdefault("roles", {})["marie"] = {"databases": {name: "read-only"}}
    site.run("up")
    site.reader().sql("ALTER TABLE IF EXISTS public.steps OWNER TO marie;", name)
    site.run_interruptibly("db.role", "marie", "--drop", "--yes")


@step(VERY_SLOW, unlocked)
def slot_comes_and_goes(site, model, name):
    with site.editing("databases.yml") as contents:
        entry = contents["databases"][name] or {}
        contents["databases"][name] = entry | {"slots": {"entrepot": {"role": "cdc"}}}
    site.run_interruptibly("up")
    site.run("db.slot", "entrepot", "--drop")
    with site.editing("databases.yml") as contents:
        del contents["databases"][name]["slots"]
    site.run("up", "--yes")


@step(SLOW, unlocked)
def archives(site, model, name):
    with site.editing("databases.yml") as contents:
        contents["archive_recipients"] = [site.public_key]
        entry = contents["databases"][name] or {}
        contents["databases"][name] = entry | {"archives": {"monthly": 1, "yearly": 0}}
    site.run_interruptibly("up")


@step(SLOW, unlocked)
def db_clone(site, model, source):
    name = f"copy{len(model.given)}"
    take_password(model, name, site.run_interruptibly("db.clone", source, name))
    model.add(name, model.databases[source])


def _dump(site, name):
    path = site.scratch / "dump.sql"
    path.unlink(missing_ok=True)
    site.run("db.dump", name, "--to", str(path), "--create")
    return str(path)


@step(SLOW, lambda m: [f"{source} {name}" for source in unlocked(m) for name in free_names(m)])
def db_load(site, model, source, name):
    said = site.run_interruptibly("db.load", _dump(site, source), "--base", name, "--owner", name)
    take_password(model, name, said)
    model.add(name, model.databases[source])


def _same_locale(model):
    names = [name for name in unlocked(model) if name not in model.different]
    pairs = ((one, other) for one in names for other in names if one != other)
    return [
        f"{one} {other}" for one, other in pairs if model.declared[one] == model.declared[other]
    ]


@step(SLOW, _same_locale)
def db_replace(site, model, source, name):
    site.run_interruptibly("db.load", _dump(site, source), "--base", name, "--replace", "--yes")
    model.databases[name] = model.databases[source]


# Backups and restores


@step(SLOW)
def backup(site, model):
    site.run_interruptibly("backup")


def _restore_command(site, model, number):
    """Return the command that restores the cluster, once nothing stands in its way."""
    task = ("restore", "--to", model.instants[number].moment, "--confirm", site.name)
    if model.data_put_aside:
        site.follow(site.leaves_unchanged(2, *task), "--yes")
        model.data_put_aside = False
    return task


def _unreported(model, said):
    changed = (*model.absent, *model.returned, *model.different)
    return [f"nothing was said of {name}" for name in changed if f"« {name} »" not in said]


@step(2 * QUICK, instants)
def restore(site, model, number, *options):
    said = site.run_interruptibly(*_restore_command(site, model, number), *options)
    model.go_back(model.instants[number], old_passwords=bool(options))
    model.data_put_aside = True
    advice = str(site.json("doctor")[1])
    reminders = ["restore.forget", *(f"db.drop {name}" for name in model.returned)]
    forgotten = [f"doctor does not mention {one}" for one in reminders if one not in advice]
    finished = "Sauvegarde de ce nouveau départ (" in said
    return forgotten + (_unreported(model, said.rpartition("✔")[2]) if finished else [])


@step(SLOW, instants)
def restore_old_passwords(site, model, number):
    return restore(site, model, number, "--old-passwords")


@step(SLOW, instants)
def restore_plan(site, model, number):
    said = site.leaves_unchanged(0, "restore", "--to", model.instants[number].moment, "--plan")
    return [f"the plan omits {name}" for name in model.declared if f"« {name} »" not in said]


@step(SLOW, instants)
def restore_cancel(site, model, number):
    stop = Interruption(signal.SIGINT, 1, "  … Données rendues")
    code, said = site.call(*_restore_command(site, model, number), interruption=stop)
    assert code == 130, said
    site.follow(said.rpartition("Interrompu ;")[2])


@step(SLOW, when(lambda m: m.data_put_aside))
def restore_forget(site, model):
    site.run("restore.forget", "--yes")
    model.data_put_aside = False


def _swapped(model, name, database, said):
    if name in model.databases:
        model.databases[re.findall(r"restore\.back (\S+)", said)[-1]] = model.databases[name]
    model.databases[name] = database
    model.removed.pop(name, None)


@step(QUICK, lambda m: instants_of(m, m.declared))
def restore_base(site, model, name, number):
    then = model.instants[number]
    said = site.run_interruptibly("restore", "--base", name, "--to", then.moment, "--yes")
    _swapped(model, name, then.databases[name], said)


@step(2 * QUICK, lambda m: [] if m.before_upgrade else sorted(m.removed))
def restore_as_advised(site, model, name):
    [advice] = [line for line in site.json("plan")[1]["lost"] if f"« {name} »" in line]
    _swapped(model, name, model.removed[name], site.follow(advice, "--yes"))


@step(QUICK, lambda m: [name for name in m.present if _kept_states(m, name)])
def restore_back(site, model, name):
    kept = _kept_states(model, name)[0]
    _swapped(model, name, model.databases.pop(kept), site.run("restore.back", kept, "--yes"))


@step(SLOW, lambda m: instants_of(m, [APP]))
def restore_table(site, model, name, number):
    then = model.instants[number]
    site.reader().sql("DROP TABLE public.steps;", name)
    site.run_interruptibly("restore", "--aside", "--table", "public.steps", "--to", then.moment)
    model.databases[name] = replace(model.databases[name], rows=then.databases[name].rows)


@step(SLOW, instants)
def restore_aside(site, model, number):
    then = model.instants[number]
    said = site.run_interruptibly("restore", "--aside", "--to", then.moment)
    port = re.findall(r"Copie sur 127.0.0.1:(\d+)", said)[-1]
    place = {"host": "127.0.0.1", "port": port}
    with site.reader().connect("rw", APP, APP, then.passwords[APP], **place) as link:
        assert {row for (row,) in link.execute("TABLE steps")} == then.databases[APP].rows
    site.run("restore.drop")


def _dumps_at_an_instant(model):
    names = free_names(model)
    return [f"{one} {name}" for one in instants_of(model, unlocked(model)) for name in names]


@step(SLOW, _dumps_at_an_instant)
def db_dump_at(site, model, source, number, name):
    """A past state comes from the backups as an encrypted dump, and becomes a new database."""
    then, folder = model.instants[number], tempfile.mkdtemp(dir=site.scratch)
    place = ("--to", folder, "--recipient", site.public_key)
    site.run_interruptibly("db.dump", source, "--at", then.moment, *place)
    target = ("--base", name, "--owner", name, "--identity", str(site.key_file))
    take_password(model, name, site.run("db.load", f"{folder}/{source}.dump.age", *target))
    model.add(name, then.databases[source])


@step(SLOW, when(lambda m: not m.before_upgrade))
def drill_restore(site, model):
    site.run_interruptibly("drill.restore")


# Keys


@step(SLOW)
def app_password(site, model):
    site.run("secrets.set", "APP_PASSWORD", "--random")
    site.run_interruptibly("up")
    model.give(APP, site.cluster.settings.app_password.reveal())
    model.vault_outdated = True


@step(SLOW, lambda _: ["backup-key", "certificates"])
def rotate(site, model, what):
    site.run_interruptibly("rotate", f"--{what}")
    model.vault_outdated = True


@step(VERY_SLOW, lambda _: ["passwords", "authority=tunnel", "departure"])
def rotate_with_restarts(site, model, what):
    rotate(site, model, what)


@step(SLOW)
def certs_renew(site, model):
    site.run("certs.renew")


@step(SLOW)
def toggle_encryption(site, model):
    if model.encrypted:
        site.run("secrets.decrypt")
    else:
        site.run("secrets.encrypt", "--recipient", f"{site.public_key} moi")
    model.encrypted = not model.encrypted


@step(SLOW, when(lambda m: m.encrypted))
def operator_comes_and_goes(site, model):
    site.run("secrets.add", "--recipient", f"{pyrage.x25519.Identity.generate().to_public()} autre")
    site.run("secrets.remove", "--recipient", "autre")
    model.vault_outdated = True


# Nodes


@step(SLOW)
def switchover(site, model):
    site.run("switchover")


@step(SLOW, lambda _: ["pg3", "etcd1", "pgbouncer1", "haproxy2", "backup1"])
def restart(site, model, node):
    site.run_interruptibly("restart", node, "--yes")
    if not model.away:
        site.run("start")


@step(SLOW, lambda _: ["pg1", "pg2", "haproxy1"])
def roll(site, model, node):
    site.run_interruptibly("roll", "--node", node, "--yes")


@step(SLOW, lambda _: ["pg3", "etcd2"])
def node_rebuild(site, model, node):
    site.run_interruptibly("node.rebuild", node, "--yes")


@step(VERY_SLOW)
def toggle_fourth_node(site, model):
    model.fourth_node = not model.fourth_node
    with site.editing("machines.yml") as contents:
        [machine] = contents["machines"].values()
        if not machine["nodes"].pop("pg4", None):
            machine["nodes"]["pg4"] = {"datacenter": "remote", "rack": "c", "priority": 0}
    if model.fourth_node:
        site.run_interruptibly("certs", "up")
    else:
        site.run("node.remove", "pg4", "--yes")


@step(VERY_SLOW)
def tune(site, model):
    site.run("tune", "--write")
    site.run_interruptibly("up")


@step(VERY_SLOW)
def down_and_up(site, model):
    site.run("down")
    site.run_interruptibly("up")


@step(VERY_SLOW)
def etcd_reset(site, model):
    site.run_interruptibly("etcd.repair", "--reset", "--yes")


def _lose(site, nodes):
    """Kill nodes once the remote site has every row, since the model loses none."""
    reader = site.reader()
    written = reader.sql("SELECT pg_current_wal_flush_lsn();").strip()
    late = f"SELECT application_name FROM pg_stat_replication WHERE replay_lsn < '{written}';"  # noqa: S608  # an LSN
    wait_until(lambda: reader.sql(late).strip() or None, "Réplicas", 60)
    site.docker("kill", *nodes)


@step(VERY_SLOW, when(lambda m: not m.before_upgrade))
def failover(site, model):
    _lose(site, ["pg1", "pg2"])

    def refusal():
        code, said = site.call("failover", "--plan")
        return said if code else None

    wait_until(refusal, "Fin du bail", 120)
    site.run("failover", "--confirm", "promouvoir pg3, perte acceptée")
    for node in ("pg1", "pg2"):
        site.run("node.rebuild", node, "--yes")
    site.run("up")
    site.run("switchover")


def take_over(site):
    _lose(site, PREFERRED_SITE)
    site.run_interruptibly("dr.promote", "--confirm", "promouvoir pg3, dc1 est perdu")


@step(VERY_SLOW)
def takeover_and_failback(site, model):
    take_over(site)
    vault_export(site, model)
    site.run("dr.failback", "--confirm", FAILBACK)
    model.vault_outdated = True


@step(VERY_SLOW, when(lambda m: m.major == 17))
def upgrade(site, model):
    reader = site.reader()
    for name in ("postgres", "template1", *model.databases):
        reader.sql(FORGET_COLUMN_VERSIONS, name)
    site.run_interruptibly("upgrade", "--to", "18")
    model.major, model.before_upgrade = 18, model.instant("")
    model.removed = {}


@step(QUICK, when(lambda m: m.before_upgrade))
def upgrade_back(site, model):
    said = site.run_interruptibly("upgrade", "--back", "--yes")
    model.go_back(model.before_upgrade)
    model.major, model.before_upgrade, model.removed = 17, None, {}
    return _unreported(model, said) + _missing_histories(site)


def _missing_histories(site):
    """Check that the stanza in service knows each timeline, so that no number can be reused."""
    folder = "/var/lib/pgbackrest/archive"
    argv = ("find", folder, "-path", "*/17-*/*.history", "-printf", "%P\\n")
    paths = engine.execute(site.cluster.topology.container("backup1-jobs"), *argv).split()
    own = [path for path in paths if path.startswith(f"{site.cluster.settings.backup_stanza}/")]
    missing = {Path(path).name for path in paths} - {Path(path).name for path in own}
    return [f"the stanza in service lacks {name}" for name in sorted(missing)]


@step(SLOW, when(lambda m: m.before_upgrade))
def upgrade_keep(site, model):
    site.run("upgrade", "--keep", "--yes")
    model.before_upgrade, model.instants = None, {}


# The workstation


@step(SLOW)
def vault_export(site, model):
    site.run("vault.export", "--to", str(site.vault), stdin=PASSPHRASE)
    model.vault_outdated = False


def _export_vault_if_told(site, model):
    if _checks.says_vault_outdated(site.json("status")[1]):
        vault_export(site, model)


def _import_vault(site):
    site.move()
    site.run("vault.import", "--file", str(site.vault), stdin=PASSPHRASE)


@step(QUICK)
def new_workstation(site, model):
    _export_vault_if_told(site, model)
    _import_vault(site)
    site.run_interruptibly("certs", "up")
    model.declared_elsewhere, model.vault_outdated = dict(model.declared), None


def _outdated_commands(model):
    is_outdated = model.declared_elsewhere not in (None, model.declared)
    return ["up", "etcd.repair", "restore"] if is_outdated else []


@step(QUICK, _outdated_commands)
def outdated_workstation(site, model, command):
    options = {
        "up": [],
        "etcd.repair": ["--reset", "--yes"],
        "restore": ["--to", "dernier", "--confirm", site.name],
    }
    site.leaves_unchanged(2, command, *options[command], home=site.previous_home)


def _lose_everything(site):
    """Keep only the vault and an export of the backups, and return that export."""
    disk = site.scratch / "disque"
    disk.mkdir(exist_ok=True)
    said = site.run("backup.export", "--to", str(disk))
    site.run("destroy", "--yes")
    _import_vault(site)
    code, refusal = site.call("certs", "up")
    # With a vault that was written during a takeover, `up` first asks whether that is over.
    reason = "cette opération est finie" if site.home.takeover.exists() else "a déjà existé"
    assert (code, reason in refusal) == (2, True), refusal
    return re.findall(r"Export écrit et relu : (.+)", said)[-1]


def _recovered(model):
    model.data_put_aside, model.before_upgrade, model.vault_outdated = False, None, None
    model.declared_elsewhere = None


@step(0, lambda _: ["latest-vault", "same-vault"])
def total_loss(site, model, vault):
    if vault == "latest-vault":
        _export_vault_if_told(site, model)
    export = _lose_everything(site)
    site.run("certs", "restore", "--from", export, "--to", "dernier", "--confirm", site.name)
    _recovered(model)


@step(VERY_SLOW, when(lambda m: not m.before_upgrade))
def total_loss_and_fetch(site, model):
    """The repository is filled again, so the site goes on with all its instants."""
    _export_vault_if_told(site, model)
    export = _lose_everything(site)
    site.run("certs")
    site.run_interruptibly("backup.fetch", "--from", export)
    site.run("restore", "--to", "dernier", "--confirm", site.name)
    _recovered(model)
