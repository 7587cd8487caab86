"""Model the machines and their nodes, and read ``machines.yml``; each error names its line.

:mod:`citadelle.model.validation.inventory_rules` validates the cluster as a whole.
"""

from __future__ import annotations

import re
import sys
import unicodedata
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

import yaml

from citadelle.base.errors import CitadelleError
from citadelle.model.parsing import spelling, text_files, variables, yaml_files
from citadelle.model.parsing.network_variables import is_address, is_host_name

Values = Mapping[str, yaml.Node]

FILE = "machines.yml"
LARGEST_BYTES = 256 * text_files.KIB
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
DESTINATION = re.compile(r"[\w@.:/\[\]][\w@.:/%\[\]-]*")
# known_hosts puts the host between brackets, and a directory's account may have an @ of its own.
WITH_PORT = re.compile(r"(?:(?:ssh://)?(?P<account>[^:/]+)@)?\[?(?P<host>[\w.-]+)\]?:(?P<port>\d+)")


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


def load(file: Path) -> Inventory:
    """Read and check ``machines.yml``; CitadelleError with every problem found, one line each."""
    try:
        return parse(yaml_files.read_text(file, LARGEST_BYTES))
    except FileNotFoundError:
        raise CitadelleError(f"{FILE} absent : lancez « invoke env » pour le créer.") from None
    except OSError as error:
        raise CitadelleError(f"{file} illisible ({error.strerror}).") from None


def parse(text: str) -> Inventory:
    """Return what a text describes; raise CitadelleError as :func:`load` does."""
    reader = _Reader(FILE)
    inventory = reader.inventory(reader.root(text))
    reader.raise_problems()
    return inventory


class _Reader(yaml_files.Reader):
    """A parser of ``machines.yml``."""

    def inventory(self, root: yaml.Node | None) -> Inventory:
        """Parse the whole document."""
        top = self._mapping(root, 1, "le fichier", ("datacenters", "machines"))
        sites_line = yaml_files.line(top["datacenters"]) if "datacenters" in top else 1
        sites = self._datacenters(top.get("datacenters"), sites_line)
        machines: list[Machine] = []
        nodes: list[Node] = []
        for name, line, row in self._entries(top.get("machines"), 1, "machines"):
            keys = ("ssh", "address", "datacenter", "rack", "engine", "nodes")
            values = self._mapping(row, line, name, keys)
            machines.append(self._machine(name, line, values))
            nodes += self._nodes(machines[-1], values, sites)
        self._check_unique(nodes)
        nodes.sort(key=lambda node: (KINDS.index(node.kind), node.name))
        return Inventory(sites, tuple(machines), tuple(nodes), sites_line)

    def _datacenters(self, node: yaml.Node | None, line: int) -> tuple[str, ...]:
        """Return the datacentres, or none if one is refused, so that no node is blamed for it."""
        items = yaml_files.items(node) if node else []
        if not items or any(map(yaml_files.is_empty, items)):
            self.report(line, "datacenters : attendu, [dc1, remote]")
        sites = tuple(self._value(item, _datacenter) for item in items)
        return sites if all(sites) else ()

    def _machine(self, name: str, line: int, values: Values) -> Machine:
        if not is_host_name(name):
            self.report(line, f"« {name} » n'est pas un nom de machine : {_name_rule(name)}")
        # « ssh: false » is a way to say that there is none.
        given = {key: node for key, node in values.items() if not _is_false(node)}
        ssh = self._value(given.get("ssh"), _destination)
        address = self._value(given.get("address"), _address)
        return Machine(name, ssh, address, line, self._value(given.get("engine"), _engine))

    def _nodes(self, machine: Machine, own: Values, sites: tuple[str, ...]) -> Iterator[Node]:
        rows = own.get("nodes")
        if isinstance(rows, yaml.CollectionNode) and not rows.value:
            return  # a spare machine
        own_site = self._value(own.get("datacenter"))
        own_rack = self._rack(own)
        for name, line, row in self._entries(rows, machine.line, f"nœuds de {machine.name}"):
            if not NODE.fullmatch(name):
                self.report(line, f"« {name} » : attendu {_kinds()}, et 1 à 9")
                continue
            keys = ["datacenter", "rack"]
            keys += ["priority"] if kind_of(name) == "pg" else []
            keys += ["disks"] if kind_of(name) in DISKS else []
            values = {} if yaml_files.is_empty(row) else self._mapping(row, line, name, keys)
            site = self._value(values.get("datacenter")) or own_site
            if sites and site not in sites:
                known = ", ".join(sites[: len(NUMBERS)])
                self.report(line, f"{name} : datacenter « {site} » inconnu (connus : {known})")
            rack = self._rack(values) or own_rack or machine.name
            priority = self._priority(name, line, values) if "priority" in keys else 0
            disks = tuple(self._disks(name, values["disks"])) if "disks" in values else ()
            yield Node(name, line, machine.name, site, rack, priority, disks)

    def _rack(self, values: Values) -> str:
        """Return a rack as text. It is only compared with others, so it may be a list."""
        node = values.get("rack")
        if isinstance(node, yaml.CollectionNode) and node.value:
            return " ".join(yaml.serialize(node).split())
        return self._value(node)

    def _disks(self, name: str, node: yaml.Node) -> Iterator[tuple[str, str]]:
        keys = tuple(DISKS[kind_of(name)])
        rows = self._mapping(node, yaml_files.line(node), f"disks de {name}", keys)
        for key in (key for key in keys if key in rows):
            text = str(rows[key].value) if isinstance(rows[key], yaml.ScalarNode) else ""
            path = PurePosixPath(spelling.unquoted(text))
            if path.root == "/" and path.name and ".." not in path.parts and text.isprintable():
                yield key, str(path)
            else:
                wanted = "attendu, le point de montage d'un disque, comme /srv/disque1"
                self.report(yaml_files.line(rows[key]), f"{name}, {key} : {wanted}")

    def _priority(self, name: str, line: int, values: Values) -> int:
        node = values.get("priority")
        found = _whole_number(node) if isinstance(node, yaml.ScalarNode) else None
        if found is not None and 0 <= found <= MAX_PRIORITY:
            return found
        self.report(line, f"{name} : priority attendue, de 0 (jamais promu) à {MAX_PRIORITY}")
        return 0

    def _check_unique(self, nodes: list[Node]) -> None:
        seen: dict[str, Node] = {}
        for node in nodes:
            if first := seen.get(node.name):
                self.report(node.line, f"{node.name} est déjà sur {first.machine}")
            seen[node.name] = node

    def _value(self, node: yaml.Node | None, parse_text: Callable[[str], str] = str) -> str:
        """Return a value as text; it is empty if it is absent or refused."""
        if node is None or yaml_files.is_empty(node):
            return ""
        try:
            return yaml_files.scalar(lambda text: parse_text(spelling.plain(text)), node)
        except yaml_files.InvalidError as error:
            self.report(error.line, error.reason)
            return ""

    def _mapping(
        self, node: yaml.Node | None, line: int, what: str, known: Collection[str]
    ) -> Values:
        """Return the values of a mapping of known keys; anything else gives an empty one."""
        if isinstance(node, yaml.MappingNode):
            return self.keys(node, known)
        self.report(line, f"{what} : des lignes « nom: … » attendues")
        return {}

    def _entries(
        self, node: yaml.Node | None, line: int, what: str
    ) -> tuple[tuple[str, int, yaml.Node], ...]:
        """Return the name, the line and the value of each entry; there must be at least one."""

        def read(key: yaml.Node, value: yaml.Node) -> tuple[str, int, yaml.Node]:
            return yaml_files.scalar(spelling.plain, key), yaml_files.line(key), value

        if isinstance(node, yaml.CollectionNode) and any(yaml_files.pairs(node)):
            return self.each(read, node)
        where = yaml_files.line(node) if node else line
        self.report(where, f"{what} : des lignes « nom: … » attendues")
        return ()


def _is_false(node: yaml.Node) -> bool:
    return node.tag.endswith(":bool") and str(node.value).lower() in ("false", "no", "off")


def _name_rule(name: str) -> str:
    """Say what a name may hold, and suggest the nearest one."""
    unaccented = unicodedata.normalize("NFKD", name).encode("ascii", "ignore").decode()
    nearest = re.sub("[^A-Za-z0-9]+", "-", unaccented).strip("-")
    if nearest.isdecimal():
        return "des chiffres seuls ne font pas un nom, ajoutez une lettre"
    example = f" ; écrivez {nearest}" if is_host_name(nearest) else ""
    return f"lettres sans accent, chiffres et « - », 63 au plus{example}"


def _datacenter(name: str) -> str:
    if not is_host_name(name):
        raise ValueError(f"datacenters : « {name} » refusé : {_name_rule(name)}")
    return name


def _destination(text: str) -> str:
    """Return a destination that ssh(1) understands: it reads a port only in a URI."""
    if text and not DESTINATION.fullmatch(text):
        raise ValueError(
            f"ssh : {variables.shown(text)} n'est pas une destination de ssh : attendu "
            "compte@serveur ou compte@serveur:port ; les options vont dans ~/.ssh/config"
        )
    found = WITH_PORT.fullmatch(text)
    if found is None:
        return text
    try:
        port = variables.parse_quantity(found["port"], 1, 65535, variables.COUNT)
    except ValueError as problem:
        raise ValueError(f"ssh : le port {problem}") from None
    account = f"{found['account'].replace('@', '%40')}@" if found["account"] else ""
    return f"ssh://{account}{found['host']}:{port}"


def _address(text: str) -> str:
    if text and not is_address(text):
        raise ValueError(
            f"address : « {text} » n'est pas une IPv4 (sans masque, port ni zéro en tête)"
        )
    return text


def _engine(text: str) -> str:
    if text.lower() not in ("", "docker", "podman"):
        raise ValueError(f"engine : « {text} » n'est ni docker ni podman")
    return text.lower()


def _whole_number(node: yaml.ScalarNode) -> int | None:
    """Read a decimal number, or else what YAML takes for one, such as ``0x10`` or ``no``."""
    with suppress(ValueError):
        typed = spelling.unquoted(node.value)
        return variables.parse_quantity(typed, 0, sys.maxsize, variables.COUNT)
    if node.tag.endswith((":int", ":bool")):
        with suppress(ValueError, LookupError):
            return int(yaml.constructor.SafeConstructor().construct_object(node))
    return None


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
