"""Model the machines and their nodes, and read ``machines.yml``; each error names its line.

:mod:`citadelle.model.validation.inventory_rules` validates the cluster as a whole.
"""

from __future__ import annotations

import difflib
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any

import yaml

from citadelle.base import yaml_text
from citadelle.base.errors import CitadelleError
from citadelle.model.parsing import spelling
from citadelle.model.parsing.network_variables import is_address, is_host_name

FILE = "machines.yml"
# The kinds of nodes, in the order in which a cluster starts.
KINDS = ("etcd", "pg", "haproxy", "pgbouncer", "backup", "watch")
TITLES = {"etcd": "etcd", "pg": "PostgreSQL", "haproxy": "HAProxy", "pgbouncer": "PgBouncer"}
TITLES |= {"backup": "dépôt de sauvegardes", "watch": "supervision"}
NUMBERS = range(1, 10)
NODE = re.compile(rf"({'|'.join(KINDS)})[1-9]")
MAX_PRIORITY = 1000
# By kind of node, each key of ``disks`` maps to the volumes that go on that disk.
DISKS: dict[str, dict[str, tuple[str, ...]]] = {
    "etcd": {"data": ("data",)},
    "pg": {"data": ("data",), "wal": ("wal",), "logs": ("log",)},
    "backup": {"repository": ("archive", "backup", "drill")},
}
# This matches an ssh(1) destination; one that began with a dash would be read as an option.
DESTINATION = re.compile(r"[\w@.:/\[\]][\w@.:/\[\]-]*")


def kind_of(node: str) -> str:
    """Return a node's kind: ``pg`` for ``pg1``."""
    return node.rstrip("0123456789")


def _kinds() -> str:
    return f"{', '.join(KINDS[:-1])} ou {KINDS[-1]}"


def possible_names(kind: str) -> tuple[str, ...]:
    """Return every name that a node of this kind may ever have.

    A configuration that lists them all does not change when a node joins later.
    """
    return tuple(f"{kind}{number}" for number in NUMBERS)


def refusal(line: int, text: str) -> str:
    """Prefix an error message with the file's name and the line."""
    return f"{FILE}, ligne {line} : {text}"


@dataclass(frozen=True)
class Node:
    """A node; ``rack`` is its failure domain, ``priority`` a PostgreSQL's failover priority."""

    name: str
    line: int
    machine: str
    datacenter: str
    rack: str
    priority: int = 0
    # The mount point of each of its dedicated disks, by key of DISKS.
    disks: tuple[tuple[str, str], ...] = ()

    @property
    def kind(self) -> str:
        """The node's kind, one of KINDS."""
        return kind_of(self.name)


@dataclass(frozen=True)
class Inventory:
    """The datacentres, the preferred one first; the machines; the nodes by kind and number."""

    datacenters: tuple[str, ...]
    machines: tuple[Machine, ...]
    nodes: tuple[Node, ...]
    # This is the line of ``datacenters`` in the file.
    line: int = 1

    def of(self, kind: str) -> tuple[Node, ...]:
        """Return the nodes of one kind."""
        return tuple(node for node in self.nodes if node.kind == kind)

    def node(self, name: str) -> Node:
        """Return the node with this name, or raise KeyError."""
        found = {node.name: node for node in self.nodes}
        return found[name]

    def machine(self, node: str) -> Machine:
        """Return the machine that a node lives on."""
        name = self.node(node).machine
        return next(machine for machine in self.machines if machine.name == name)


class _Mapping(dict[str, Any]):
    """A YAML mapping that remembers the line of each key."""

    def __init__(self) -> None:
        super().__init__()
        self.lines: dict[str, int] = {}


class _Loader(yaml.SafeLoader):
    """A YAML loader that refuses duplicate keys."""

    def mapping(self, node: yaml.MappingNode) -> _Mapping:
        """Build a mapping with string keys, and record their lines."""
        found = _Mapping()
        for key, value in node.value:
            name, line = str(key.value), key.start_mark.line + 1
            if name in found:
                raise CitadelleError(refusal(line, f"{name} est défini deux fois"))
            found[name], found.lines[name] = self.construct_object(value, deep=True), line
        return found


_Loader.add_constructor("tag:yaml.org,2002:map", _Loader.mapping)


def load(file: Path) -> Inventory:
    """Read and check ``machines.yml``; CitadelleError with every problem found, one line each."""
    try:
        return parse(spelling.SPACES.sub(" ", spelling.decoded(file.read_bytes())[0]))
    except FileNotFoundError:
        raise CitadelleError(f"{FILE} absent : lancez « invoke env » pour le créer.") from None
    except OSError as error:
        raise CitadelleError(f"{file} illisible ({error}).") from None


def parse(text: str) -> Inventory:
    """Return what a text describes; raise CitadelleError as :func:`load` does."""
    if problem := yaml_text.problem(text):
        raise CitadelleError(refusal(*problem))
    try:
        found = yaml.load(text, _Loader)  # noqa: S506  # a SafeLoader
    except yaml.YAMLError as error:
        mark = getattr(error, "problem_mark", None)
        reason = str(error).partition("\n")[0]
        line = mark.line + 1 if mark else 1
        raise CitadelleError(refusal(line, f"YAML illisible ({reason})")) from None
    reader = _Reader()
    inventory = reader.inventory(found)
    if reader.problems:
        raise CitadelleError("\n".join(reader.problems))
    return inventory


class _Reader:
    """A parser of the loaded YAML, which collects every problem."""

    def __init__(self) -> None:
        self.problems: list[str] = []

    def inventory(self, found: object) -> Inventory:
        """Parse the whole document."""
        top = self._mapping(found, 1, "le fichier", ("datacenters", "machines"))
        sites = top.get("datacenters")
        if not isinstance(sites, list) or not sites or not all(map(_is_name, sites)):
            self._report(top.lines.get("datacenters", 1), "datacenters : attendu, [dc1, remote]")
            sites = []
        machines: list[Machine] = []
        nodes: list[Node] = []
        rows = self._mapping(top.get("machines"), top.lines.get("machines", 1), "machines")
        for name, row in rows.items():
            line = rows.lines[name]
            keys = ("ssh", "address", "datacenter", "rack", "engine", "nodes")
            values = self._mapping(row, line, name, keys)
            machines.append(self._machine(name, line, values))
            nodes += self._nodes(machines[-1], values, tuple(map(str, sites)))
        self._check_unique(nodes)
        nodes.sort(key=lambda node: (KINDS.index(node.kind), node.name))
        line = top.lines.get("datacenters", 1)
        return Inventory(tuple(map(str, sites)), tuple(machines), tuple(nodes), line)

    def _machine(self, name: str, line: int, values: _Mapping) -> Machine:
        ssh, address = str(values.get("ssh") or ""), str(values.get("address") or "")
        if not _is_name(name):
            self._report(line, f"« {name} » n'est pas un nom de machine (lettres, chiffres, « - »)")
        if ssh and not DESTINATION.fullmatch(ssh):
            self._report(values.lines["ssh"], f"ssh : « {ssh} » n'est pas une destination de ssh")
        if address and not is_address(address):
            self._report(values.lines["address"], f"address : « {address} » n'est pas une IPv4")
        engine = str(values.get("engine") or "").strip().lower()
        if engine not in ("", "docker", "podman"):
            self._report(values.lines["engine"], f"engine : « {engine} » n'est ni docker ni podman")
        return Machine(name, ssh, address, line, engine)

    def _nodes(self, machine: Machine, own: _Mapping, sites: tuple[str, ...]) -> Iterator[Node]:
        if own.get("nodes") == {}:
            return  # a spare machine
        line = own.lines.get("nodes", machine.line)
        rows = self._mapping(own.get("nodes"), line, f"nœuds de {machine.name}")
        for name, row in rows.items():
            line = rows.lines[name]
            if not NODE.fullmatch(name):
                self._report(line, f"« {name} » : attendu {_kinds()}, et 1 à 9")
                continue
            extra = ["priority"] if kind_of(name) == "pg" else []
            extra += ["disks"] if kind_of(name) in DISKS else []
            values = self._mapping(
                _Mapping() if row is None else row, line, name, ("datacenter", "rack", *extra)
            )
            site = str(values.get("datacenter") or own.get("datacenter") or "")
            if sites and site not in sites:
                known = ", ".join(sites)
                self._report(line, f"{name} : datacenter « {site} » inconnu (connus : {known})")
            rack = str(values.get("rack") or own.get("rack") or machine.name)
            priority = self._priority(name, line, values) if "priority" in extra else 0
            disks = tuple(self._disks(name, values)) if "disks" in {*extra} & {*values} else ()
            yield Node(name, line, machine.name, site, rack, priority, disks)

    def _disks(self, name: str, values: _Mapping) -> Iterator[tuple[str, str]]:
        keys = tuple(DISKS[kind_of(name)])
        rows = self._mapping(values["disks"], values.lines["disks"], f"disks de {name}", keys)
        for key in (key for key in keys if key in rows):
            path = PurePosixPath(text := str(rows[key]))
            if path.root == "/" and path.name and ".." not in path.parts and text.isprintable():
                yield key, str(path)
            else:
                wanted = "attendu, le point de montage d'un disque, comme /srv/disque1"
                self._report(rows.lines[key], f"{name}, {key} : {wanted}")

    def _priority(self, name: str, line: int, values: _Mapping) -> int:
        found = values.get("priority")
        if isinstance(found, int) and 0 <= found <= MAX_PRIORITY:
            return int(found)
        self._report(line, f"{name} : priority attendue, de 0 (jamais promu) à {MAX_PRIORITY}")
        return 0

    def _check_unique(self, nodes: list[Node]) -> None:
        seen: dict[str, Node] = {}
        for node in nodes:
            if first := seen.get(node.name):
                self._report(node.line, f"{node.name} est déjà sur {first.machine}")
            seen[node.name] = node

    def _mapping(
        self, found: object, line: int, what: str, known: tuple[str, ...] = ()
    ) -> _Mapping:
        """Check that a value is a mapping of known keys; a non-mapping gives an empty one."""
        if not isinstance(found, _Mapping) or not (found or known):
            self._report(line, f"{what} : des lignes « nom: … » attendues")
            return _Mapping()
        for name in found if known else ():
            if name not in known:
                close = difflib.get_close_matches(name, known, n=1)
                hint = (
                    f"voulez-vous dire {close[0]} ?" if close else f"connues : {', '.join(known)}"
                )
                self._report(found.lines[name], f"clé inconnue {name} ({hint})")
        return found

    def _report(self, line: int, text: str) -> None:
        self.problems.append(refusal(line, text))


def _is_name(found: object) -> bool:
    return isinstance(found, str) and is_host_name(found)


def fill_example(example: str, changes: Mapping[str, object]) -> str:
    """Return an example's text with new values for some keys; None removes a key.

    A node that the example lacks is appended to the last machine's nodes.
    """
    left, lines = dict(changes), []
    for line in example.splitlines():
        name, _, text = line.partition(": ")
        if name.strip() not in left:
            lines.append(line)
        elif (change := left.pop(name.strip())) is not None:
            merged = yaml.safe_load(text) | change if isinstance(change, dict) else change
            lines.append(f"{name}: {_flow(merged)}")
    lines += [f"      {name}: {_flow(change)}" for name, change in left.items()]
    return "\n".join(lines) + "\n"


def _flow(found: object) -> str:
    return yaml.safe_dump(found, default_flow_style=True, sort_keys=False, width=1000).strip()


@dataclass(frozen=True)
class Machine:
    """A server: its ssh(1) destination (empty for this machine) and its address for the others.

    ``line`` is its line in ``machines.yml``; ``engine`` is the container engine it asks for, if
    any.
    """

    name: str
    ssh: str = ""
    address: str = ""
    line: int = 0
    engine: str = ""


HERE = Machine("cette machine")


class LocatedName(str):
    """The name of a container, volume, network or image, tagged with the machine that has it.

    Callers thus never need to ask where an object is. Equality and hashing ignore the machine, so
    two objects with the same name on two machines compare equal.
    """

    __slots__ = ("machine",)
    machine: Machine

    def __new__(cls, name: str, machine: Machine) -> LocatedName:
        """Create the name; `str` is immutable, so this cannot be done in ``__init__``."""
        located = super().__new__(cls, name)
        located.machine = machine
        return located

    def __getnewargs__(self) -> tuple[str, Machine]:  # type: ignore[override]  # of a plain string
        """Return the arguments with which `copy` and `pickle` recreate the name."""
        return str(self), self.machine
