"""List the steps that bring a folder to the current format.

A step changes a `Folder` in memory, and says what the site will notice. It must leave alone what is
already converted. Formats 1 to 9 had no number, so their steps recognise them by their content.
"""

from __future__ import annotations

import base64
from collections.abc import Callable

from citadelle.model.env import env_file, env_lines, env_secrets
from citadelle.model.env.migration import archive_numbers, format_1, session_state
from citadelle.model.env.migration.folder import Folder
from citadelle.model.settings.rules import BESIDE_MB, SESSION_MB
from citadelle.model.topology import credentials

STATS_USER = "PGBOUNCER_STATS_USER"
STATS_PASSWORD = "PGBOUNCER_STATS_PASSWORD"  # noqa: S105  # a variable's name
CHOICE = "Si c'était votre choix, remettez cette valeur dans .env une fois le dossier converti."


def _add_console_account(folder: Folder) -> None:
    """Derive the password of the console's statistics from that of its administrator.

    The derivation is one way, and the administrator reads the statistics too. Every command and
    every copy of the folder thus agree on the password, before and after it is written.
    """
    administrator = folder.values.get("PGBOUNCER_ADMIN_PASSWORD")
    if STATS_USER in folder.values or STATS_PASSWORD in folder.values or administrator is None:
        return
    digest = bytes.fromhex(credentials.salted(administrator, STATS_PASSWORD))
    effect = "Ce compte remplace MONITORING_USER dans la console de PgBouncer."
    folder.assign_default(STATS_USER, effect)
    folder.assign(STATS_PASSWORD, base64.b32encode(digest).decode().rstrip("="), effect)


def _keep_two_copies(folder: Folder) -> None:
    """Replace the default of releases up to 1.4.0, which could leave a commit with one copy."""
    if folder.parsed("REMOTE_REPLICATION") == "asynchrone":
        folder.assign_default(
            "REMOTE_REPLICATION",
            "Quand le centre préféré n'a plus de réplica, les commits attendent un réplica "
            f"distant, au lieu de n'avoir qu'une copie. {CHOICE}",
        )


def _wait_for_a_standby(folder: Folder) -> None:
    """Replace the default of releases up to 1.6.0, under which a lone primary acknowledged."""
    if folder.parsed("SYNCHRONOUS_STRICT") == "non":
        folder.assign_default(
            "SYNCHRONOUS_STRICT",
            "Quand il ne reste aucun réplica, les commits attendent son retour, au lieu de "
            f"n'avoir qu'une copie. {CHOICE}",
        )


def _tolerate_paused_machines(folder: Folder) -> None:
    """Replace the former default, SUCCESSION_SECONDS, under which a snapshot caused a failover."""
    name = "SILENT_MACHINE_SECONDS"
    former = folder.parsed("SUCCESSION_SECONDS")
    default = int(env_file.defaults()[name])
    if former < default and (name not in folder.values or folder.parsed(name) == former):
        folder.assign_default(
            name,
            "Un snapshot ou une migration à chaud plus courts ne causent plus de failover ; après "
            f"la perte de la machine du primaire, le failover attend {default} s.",
        )


def _outlast_etcd_elections(folder: Folder) -> None:
    """Replace the default of formats 1 and 2, which was shorter than an election."""
    name = "PATRONI_RETRY_TIMEOUT"
    needed = folder.parsed("PATRONI_LOOP_WAIT") + 2 * int(env_file.defaults()[name])
    if folder.values.get(name) != "5":
        return
    effect = "Une élection d'etcd ne rétrograde plus le primaire."
    folder.assign_default(name, effect)
    if needed > folder.parsed("PATRONI_TTL"):
        effect = "Le bail du primaire s'allonge, pour contenir deux fois PATRONI_RETRY_TIMEOUT."
        folder.assign("PATRONI_TTL", str(needed), effect)


def _pin_base_image(folder: Folder) -> None:
    """Replace the default of format 1, a tag that a registry can point to anything."""
    if folder.values.get("BASE_IMAGE") == "debian:trixie-slim":
        effect = "Les images sont reconstruites sur une base que son empreinte désigne."
        folder.assign_default("BASE_IMAGE", effect)


def _keep_the_tunnel(folder: Folder) -> None:
    """Write the former path, since the firewalls between the machines do not know the new one."""
    name = "POOLED_PATH_BETWEEN_MACHINES"
    if name in folder.values or not folder.home.machines.exists():
        return
    if len(folder.inventory().machines) > 1:
        folder.assign(
            name,
            "tunnel",
            "Rien ne change : le défaut, « direct », demande un flux que vos pare-feu ne "
            "connaissent pas. Ouvrez-le (« invoke flows »), puis écrivez « direct ».",
        )


def _keep_the_mail_greeting(folder: Folder) -> None:
    """Write the former name, since a relay that works may accept no other."""
    name = "ALERT_MAIL_HELLO"
    if name not in folder.values and folder.parsed("ALERT_MAIL_ADDRESS"):
        folder.assign(
            name,
            folder.parsed("CLUSTER_NAME").replace("_", "-"),
            "Rien ne change : votre relais de courriel connaît ce nom. Videz la variable pour "
            "annoncer un nom complet, puis lancez « invoke up » et « invoke watch.try ».",
        )


def _move_hiding_comments(folder: Folder) -> None:
    """Keep a list as it was applied; its comment goes to a line of its own when it is written."""
    for name in env_lines.parse_lines(folder.env_text).hiding:
        folder.assign(
            name,
            folder.values[name],
            "Rien ne change, mais un commentaire cachait la fin de cette liste, qui n'a jamais été "
            "appliquée. Il passe à la ligne suivante : reprenez-y ce qui doit compter.",
        )


def _fit_new_variables(folder: Folder) -> None:
    """Give another value to a new variable whose default the site's own values would refuse."""
    fitted = {}
    sessions_mb = SESSION_MB * folder.parsed("PG_MAX_CONNECTIONS")
    memory = folder.parsed("PG_SHARED_BUFFERS_MB") + sessions_mb + BESIDE_MB
    if memory > folder.parsed("PG_MEMORY_MB"):
        fitted["PG_MEMORY_MB"] = str(memory)
    pool = folder.parsed("PGBOUNCER_POOL_SIZE")
    if pool <= folder.parsed("PGBOUNCER_SESSIONS"):
        fitted["PGBOUNCER_SESSIONS"] = str(max(1, pool // 4))
    watch_user = folder.parsed("WATCH_USER")
    if watch_user in (value for name, value in folder.values.items() if name.endswith("_USER")):
        fitted["WATCH_USER"] = f"{watch_user}_web"
    for name, value in fitted.items():
        if name not in folder.values:
            folder.assign(name, value, "Vos autres réglages excluent la valeur par défaut.")


def add_defaults(folder: Folder) -> None:
    """Give its default to each variable that the steps have left absent."""
    for name in env_file.defaults():
        if name not in folder.values and name not in env_secrets.NO_DEFAULT:
            folder.assign_default(name, "C'est la valeur par défaut, que .env.example explique.")


# The steps that lead to each format, in order. The last format is `env_file.FORMAT`.
STEPS: dict[int, tuple[Callable[[Folder], None], ...]] = {
    10: (
        format_1.convert,
        _add_console_account,
        archive_numbers.complete,
        session_state.remove,
        _move_hiding_comments,
        # These replace a former unsafe default.
        _keep_two_copies,
        _wait_for_a_standby,
        _tolerate_paused_machines,
        _outlast_etcd_elections,
        _pin_base_image,
        # These write a value, because the default would cut a working site off.
        _keep_the_tunnel,
        _keep_the_mail_greeting,
        _fit_new_variables,
    ),
}
