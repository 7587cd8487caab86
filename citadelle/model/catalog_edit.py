"""Add databases, roles and settings to ``databases.yml``, or remove one, line by line."""

from __future__ import annotations

import os
import re
import stat
import sys
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import yaml
from yaml import MappingNode, Node, ScalarNode

from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.model import env
from citadelle.model.catalog import FILE, Catalog, Database, Profile, Role, catalog_file
from citadelle.model.catalog.secret_settings import FOLDER, KEY, SecretSetting
from citadelle.model.cluster import Cluster, validated_topology
from citadelle.model.env import migration, private_files

Entries = Mapping[str, Mapping[str, object]]

HEAD = "# Bases et rôles des applications : databases.example.yml explique chaque clé.\n"
BY_HAND = f"{FILE} est écrit d'une façon que cette commande ne sait pas modifier : {{}} à la main."


def add(cluster: Cluster, name: str, keys: Mapping[str, object]) -> Cluster:
    """Declare a database in the file and return the updated cluster; see :func:`added`."""
    content, found = added(cluster, name, keys)
    _write(cluster, content, found)
    return found


def added(cluster: Cluster, name: str, keys: Mapping[str, object]) -> tuple[str, Cluster]:
    """Return the file's text and the cluster with one more database; nothing is written.

    Raises:
        CitadelleError: when the file would not be valid any more.
    """
    content = _inserted(migration.databases_text(cluster.home) or HEAD, "databases", {name: keys})
    return content, _with_catalog(cluster, _parse(content, [keys], cluster))


def extend(cluster: Cluster, databases: Entries, roles: Entries) -> Cluster:
    """Declare databases and roles in the file and return the cluster; see :func:`extended`."""
    content, found = extended(cluster, databases, roles)
    _write(cluster, content, found)
    return found


def extended(cluster: Cluster, databases: Entries, roles: Entries) -> tuple[str, Cluster]:
    """Do as :func:`added` for those of the databases and roles that the file lacks."""
    content = migration.databases_text(cluster.home) or HEAD
    given: list[Mapping[str, object]] = []
    for title, entries in (("databases", databases), ("roles", roles)):
        known = {one.name for one in getattr(cluster.settings.declared, title)}
        if new := {n: keys for n, keys in entries.items() if n.removeprefix("+") not in known}:
            content = _inserted(content, title, new)
            given += new.values()
    return content, _with_catalog(cluster, _parse(content, given, cluster))


def _parse(
    content: str, new: Iterable[Mapping[str, Any]] = (), cluster: Cluster | None = None
) -> Catalog:
    """Parse a text whose secret settings are those of the cluster, or of these new entries."""
    known = {one.file: one.value for one in cluster.settings.declared.secrets} if cluster else {}
    values = (value for keys in new for value in dict(keys.get("settings") or ()).values())
    for one in (value for value in values if isinstance(value, SecretSetting)):
        if known.setdefault(one.file, one.value) != one.value:
            raise CitadelleError(
                f"{FOLDER}/{one.file} sert déjà à un autre réglage de {FILE} : renommez-le."
            )
    return catalog_file.parse(content, lambda file: known.get(file, ""))


def without_lines(error: CitadelleError) -> str:
    """Return a refusal without its line numbers, for entries that were never written."""
    return re.sub(rf"(?m)^{re.escape(FILE)}, ligne \d+ : ", "", str(error))


def _inserted(content: str, title: str, entries: Entries) -> str:
    lines = content.splitlines()
    before = catalog_file.parse(content)
    name = ", ".join(entries)
    given = {}
    for entry_name, keys in entries.items():
        given[entry_name] = {key: value for key, value in keys.items() if value}
    key, section = _child(catalog_file.tree(content), title)
    if key is None or section is None:
        lines.append(f"{title}:")
        at, indent = len(lines), 2
    elif isinstance(section, MappingNode) and section.value:
        at, indent = _end(section), section.value[0][0].start_mark.column
    else:
        at, indent = key.start_mark.line + 1, 2
        lines[at - 1] = lines[at - 1].replace(" {}", "", 1).replace(" []", "", 1)
    if getattr(section, "flow_style", False) and section and section.value:
        raise CitadelleError(
            f"Dans {FILE}, « {title} » est écrit entre accolades ou crochets, et cette commande ne "
            f"sait pas y ajouter « {name} » : écrivez une entrée par ligne, puis relancez."
        )
    lines[at:at] = [" " * indent + line for line in _dumped(given).splitlines()]
    content = "\n".join(lines) + "\n"
    after = catalog_file.parse(content)
    former_entries = getattr(after, title)[: -len(entries)]
    if replace(after, **{title: former_entries}) != before:
        raise CitadelleError(BY_HAND.format(f"ajoutez « {name} »"))
    return content


def add_settings(cluster: Cluster, databases: Entries, roles: Entries) -> Cluster:
    """Declare more settings in the file and return the cluster; see :func:`with_settings`."""
    content, found = with_settings(cluster, databases, roles)
    _write(cluster, content, found)
    return found


def with_settings(cluster: Cluster, databases: Entries, roles: Entries) -> tuple[str, Cluster]:
    """Return the file's text and the cluster with more settings for these databases and roles.

    Raises:
        CitadelleError: if the file is written in a way that cannot take them.
    """
    content = migration.databases_text(cluster.home) or HEAD
    given = []
    for title, entries in (("databases", databases), ("roles", roles)):
        for name, settings in entries.items():
            if not settings:
                continue
            edited = _merged(content, [title, name, "settings"], settings)
            if not _only_adds(content, edited, title, name, settings):
                lines = _dumped(dict(settings)).strip().replace("\n", " ; ")
                raise CitadelleError(BY_HAND.format(f"donnez à « {name} » les réglages {lines}"))
            content = edited
            given.append({"settings": settings})
    return content, _with_catalog(cluster, _parse(content, given, cluster))


def _merged(content: str, path: list[str], pairs: Mapping[str, object]) -> str:
    """Return the text with more pairs in the mapping at this path, which is created if needed."""
    key, node = None, catalog_file.tree(content)
    while path and _child(node, path[0])[0]:
        key, node = _child(node, path[0])
        path = path[1:]
    new = dict(pairs)
    for name in reversed(path):
        new = {name: new}
    lines = content.splitlines()
    if isinstance(node, MappingNode) and node.flow_style:
        at, column = node.start_mark.line, node.start_mark.column + 1
        text = _dumped(new, flow=True).strip()[1:-1] + (", " if node.value else "")
        lines[at] = lines[at][:column] + text + lines[at][column:]
        return "\n".join(lines) + "\n"
    if isinstance(node, MappingNode):
        at, indent = _end(node), node.value[0][0].start_mark.column
    elif key:
        at, indent = key.start_mark.line + 1, key.start_mark.column + 2
    else:
        at, indent = len(lines), 0
    lines[at:at] = [" " * indent + line for line in _dumped(new).splitlines()]
    return "\n".join(lines) + "\n"


def _only_adds(content: str, edited: str, title: str, name: str, new: Collection[str]) -> bool:
    """Tell whether the edited text declares these settings, and changes nothing else."""
    before = catalog_file.parse(content)
    try:
        after = catalog_file.parse(edited)
    except CitadelleError:
        return False
    entries = {one.name: one for one in getattr(after, title)}
    changed = entries.pop(name, None)
    if changed is None or not set(new) <= dict(changed.settings).keys():
        return False
    if any(one.name == name for one in getattr(before, title)):
        former = tuple(pair for pair in changed.settings if pair[0] not in new)
        entries[name] = replace(changed, settings=former)
    same_entries = entries == {one.name: one for one in getattr(before, title)}
    return same_entries and replace(after, **{title: getattr(before, title)}) == before


def entry(name: str, keys: Mapping[str, object]) -> Database:
    """Return the database that :func:`add` would declare."""
    return _parse(_dumped({"databases": {name: dict(keys)}}), [keys]).databases[0]


class _Dumper(yaml.SafeDumper):
    """Writes a secret setting as the name of its file."""


_Dumper.add_representer(
    SecretSetting,
    lambda dumper, one: dumper.represent_mapping("tag:yaml.org,2002:map", {KEY: one.file}, True),
)


def _dumped(found: object, *, flow: bool = False) -> str:
    return yaml.dump(
        found,
        Dumper=_Dumper,
        allow_unicode=True,
        sort_keys=False,
        width=sys.maxsize,
        default_flow_style=flow,
    )


def remove(cluster: Cluster, name: str) -> Cluster:
    """Remove a database from the file and from EXTRA_DATABASES; see :func:`removed`."""
    content, found = removed(cluster, name)
    if content != migration.databases_text(cluster.home):
        _write(cluster, content, found)
    if name in cluster.settings.extra_databases:
        env.change(cluster.home, {"EXTRA_DATABASES": ",".join(found.settings.extra_databases)})
    return found


def removed(cluster: Cluster, name: str) -> tuple[str, Cluster]:
    """Return the file's text and the cluster without a database; nothing is written.

    The roles lose their ``connect`` profile on it, which `db.load` gives, and the accounts that had
    no other access are removed too.

    Raises:
        CitadelleError: while a role has another profile on it, or a foreign server names it.
    """
    content = migration.databases_text(cluster.home)
    lines = content.splitlines(keepends=True)
    before = _parse(content, cluster=cluster)
    top = catalog_file.tree(content)
    going = visitors(cluster, name)
    entry = (name, Profile.CONNECT)
    _, databases_section = _child(top, "databases")
    _, roles_section = _child(top, "roles")
    # Each of these is a key and its value, whose lines leave the file.
    cuts = [_child(databases_section, name)]
    roles = []
    for role in before.roles:
        pair = _child(roles_section, f"+{role.name}" if role.group else role.name)
        if role.name in going:
            cuts.append(pair)
            continue
        if entry in role.databases:
            section = _child(pair[1], "databases")
            cuts.append(_child(section[1], name) if len(role.databases) > 1 else section)
        accesses = tuple(access for access in role.databases if access != entry)
        roles.append(replace(role, databases=accesses))
    cut_lines: set[int] = set()
    for key, value in cuts:
        if key and value:
            cut_lines.update(range(key.start_mark.line, max(_end(key), _end(value))))
    lines = [line for number, line in enumerate(lines) if number not in cut_lines]
    kept = tuple(database for database in before.databases if database.name != name)
    after = replace(before, databases=kept, roles=tuple(roles))
    if not _describes(cluster, "".join(lines), after):
        raise CitadelleError(BY_HAND.format(f"retirez « {name} », partout où il la nomme,"))
    others = tuple(other for other in cluster.settings.extra_databases if other != name)
    try:
        return "".join(lines), _with_catalog(cluster.with_settings(extra_databases=others), after)
    except CitadelleError as error:
        raise CitadelleError(f"Sans « {name} », corrigez d'abord :\n{error}") from None


def remove_role(cluster: Cluster, name: str) -> Cluster:
    """Remove a role from the file and return the cluster; see :func:`without_role`."""
    content, found = without_role(cluster, name)
    _write(cluster, content, found)
    return found


def without_role(cluster: Cluster, name: str) -> tuple[str, Cluster]:
    """Return the file's text and the cluster without a role; nothing is written."""
    content = migration.databases_text(cluster.home)
    lines = content.splitlines(keepends=True)
    before = _parse(content, cluster=cluster)
    section = _child(catalog_file.tree(content), "roles")[1]
    for key, value in (_child(section, name), _child(section, f"+{name}")):
        if key and value:
            del lines[key.start_mark.line : max(_end(key), _end(value))]
    after = replace(before, roles=tuple(role for role in before.roles if role.name != name))
    if not _describes(cluster, "".join(lines), after):
        raise CitadelleError(BY_HAND.format(f"retirez « {name} »"))
    return "".join(lines), _with_catalog(cluster, after)


def visitors(cluster: Cluster, name: str) -> list[str]:
    """Return the declared accounts whose only access is the ``connect`` profile on a database."""
    catalog = cluster.settings.catalog

    def only_there(role: Role) -> bool:
        elsewhere = catalog.is_dba(role) or role.list_databases or role.group or role.groups
        return role.databases == ((name, Profile.CONNECT),) and not elsewhere

    return [role.name for role in catalog.roles if only_there(role)]


def _describes(cluster: Cluster, content: str, wanted: Catalog) -> bool:
    try:
        return _parse(content, cluster=cluster) == wanted
    except CitadelleError:
        return False


def _child(node: Node | None, name: str) -> tuple[Node | None, Node | None]:
    pairs = node.value if isinstance(node, MappingNode) else ()
    return next((pair for pair in pairs if pair[0].value == name), (None, None))


def _end(node: Node) -> int:
    """Return the index of the line after a node, leaving out the comments that follow it."""
    if isinstance(node, ScalarNode) or getattr(node, "flow_style", False):
        line = int(node.end_mark.line)
        # A node that ends at column 0, as a block of text does, has nothing on that line.
        return line + 1 if node.end_mark.column else line
    last = node.value[-1]
    return max(map(_end, last)) if isinstance(last, tuple) else _end(last)


def _with_catalog(cluster: Cluster, declared: Catalog) -> Cluster:
    settings = replace(cluster.settings, declared=declared)
    topology = validated_topology(settings, cluster.topology.inventory)
    return replace(cluster, topology=replace(topology, absence=cluster.topology.absence))


def _write(cluster: Cluster, content: str, future: Cluster) -> None:
    """Write the file after the secret settings that it names.

    No secret is deleted or overwritten: a backup may hold data that only its value can read.
    """
    if migration.is_needed(cluster.home):  # a load takes the declarations only for this step
        migration.write(cluster.home)
    path, folder = cluster.home.databases, cluster.home.secret_settings
    before, after = (
        {one.file: one.value for one in state.settings.declared.secrets}
        for state in (cluster, future)
    )
    for file in after.keys() - before.keys():
        _write_secret(cluster.home, folder / file, f"{after[file]}\n".encode())
    like = (path if path.exists() else cluster.home.env_file).stat()
    try:
        files.replace(path, content.encode(), stat.S_IMODE(like.st_mode))
        os.chown(path, like.st_uid, like.st_gid)
    except OSError as error:
        raise CitadelleError(f"{path} : écriture impossible ({error.strerror}).") from None


def _write_secret(home: Home, path: Path, content: bytes) -> None:
    if path.exists() and (former := private_files.read(home, path)) != content:
        kept = path.with_name(f"{path.name[:180]}.{datetime.now(UTC):%Y%m%dT%H%M%S}")
        private_files.write(home, kept, former)
    private_files.write(home, path, content)
