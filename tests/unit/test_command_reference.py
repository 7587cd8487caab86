"""docs/commandes.md is generated from the tasks; ``--write-golden`` writes it again."""

from __future__ import annotations

import inspect

from citadelle.base.workspace import ROOT
from citadelle.commands import usage
from tasks import namespace

PAGE = ROOT / "docs" / "commandes.md"
HEAD = """\
# Commandes

<!-- Page générée : pytest tests/unit/test_command_reference.py --write-golden -->

Chaque commande se lance par `./bootstrap invoke COMMANDE` ou, [installée](installation.md), par
`citadelle COMMANDE`. Plusieurs s'enchaînent (`certs up`), et `--help COMMANDE` explique chaque
option. Après `=` vient sa valeur par défaut (`…` si elle n'en a pas de fixe),
puis les autres choix.

Le code de sortie vaut 0 en cas de succès, 1 si le cluster est malsain ou si un défaut est trouvé,
2 si la demande est refusée ou si la machine n'est pas prête, et 130 après Ctrl-C.
Une commande interrompue se relance telle quelle : elle reprend son travail, ou le recommence.
"""
# The help is copied at import, because Invoke empties a task's help as it reads it.
HELP = {name: {**namespace[name].help} for name in namespace.task_names}
PROFILES = "simple mixte"
CHOICES = {
    "airgap.rpms": {"el": "8 9 10", "arch": "x86_64 aarch64"},
    "backup.take": {"kind": "complète différentielle incrémentale"},
    "certs.request": {"plane": "server admin"},
    "certs.revert": {"plane": "server admin"},
    "chaos.run": {"profile": PROFILES},
    "db.add": {"pool-mode": "transaction session"},
    "etcdctl": {"user": "root patroni"},
    "flows": {"form": "csv nftables firewalld"},
    "psql": {"path": "pooled pooled_ro pooled_session rw ro superuser"},
    "stress": {"mode": "rw ro mixed", "path": "pooled rw ro", "profile": PROFILES},
    "trace": {"kind": "lecture écriture droit définition fonction autre refus connexion"},
}


def option(task, argument):
    """Return an option with its default value, or « … » when it has none, then its other values."""
    name = argument.names[0]
    if argument.kind is bool:
        return f"`--{name}`"
    unset = not argument.default or argument.default is inspect.Parameter.empty
    default = "…" if unset else str(argument.default).removesuffix(".0")
    others = [value for value in CHOICES.get(task, {}).get(name, "").split() if value != default]
    assert all(value in argument.help for value in others), f"{task} --{name}: not in its help"
    return f"`--{name}={'|'.join([default, *others])}`"


def entry(name: str) -> str:
    """Return the line of a task, under the short name that operators type if it has one."""
    task = namespace[name]
    task.help = {**HELP[name]}
    usual = min([name, *namespace.task_names[name]], key=len)
    summary = (inspect.getdoc(task) or "").partition("\n")[0]
    options = (option(name, argument) for argument in task.get_arguments())
    return " ".join([f"- **`{usual}`**", summary, *options]) + "\n"


def test_page_is_current(write_golden: bool) -> None:
    jobs = usage.by_topic(namespace).items()
    expected = HEAD + "".join(f"\n## {job}\n\n{''.join(map(entry, names))}" for job, names in jobs)
    if write_golden:
        PAGE.write_text(expected, encoding="utf-8")

    assert PAGE.read_text(encoding="utf-8") == expected, "stale: run this with --write-golden"
