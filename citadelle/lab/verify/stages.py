"""List the stages of the verification, and the files on which the result of each depends."""

from __future__ import annotations

import ast
import functools
import hashlib
import tomllib
from collections.abc import Iterable, Iterator
from pathlib import Path

from citadelle.audit import deviations
from citadelle.base import files
from citadelle.base.workspace import ROOT

WITHOUT_TESTS = ("lint", "types")
STATIC = (*WITHOUT_TESTS, "unit")
LAYERS = ("etcd", "patroni", "haproxy", "pgbouncer", "e2e")
# These stages leave the cluster as it is.
HARMLESS = (*LAYERS, "clients", "watch", "security")
# These may share a cluster that was made for the tests; in the complete run, each gets a new one.
DISRUPTIVE = ("chaos", "databases", "busy", "multidc", "backup", "current", "site")
# These start their own cluster, once the shared one is gone.
APART = (
    "attacks",
    "lifecycle",
    "life",
    "compat",
    "applications",
    "sanitizers",
    "machines",
    "airgap_rpms",
    "airgap",
    "engine",
)
STAGES = (*STATIC, *HARMLESS, *DISRUPTIVE, *APART)
# These always run all their modules: each module continues from the state that the last one left.
SEQUENTIAL = ("airgap", "engine")
# These may skip modules, but not reorder them: the first ones need servers without a cluster.
ORDERED = ("machines",)

# The folder of tests/ of the stages that are not named after theirs.
FOLDERS = {
    "chaos": "resilience",
    "attacks": "security",
    "airgap_rpms": "airgap",
    "airgap": "offline",
}
# The stages that a test module runs again, on a cluster of its own.
NESTED = {
    "tests/lifecycle/test_environment.py": ("etcd",),
    "tests/lifecycle/test_harmless.py": HARMLESS,
    "tests/machines/test_cluster_verify.py": HARMLESS,
    "tests/offline/test_cluster.py": (*HARMLESS, "chaos"),
    "tests/engine/test_podman.py": ("etcd", "patroni", "haproxy"),
}
# The pages of the manual that tests execute, with the stages that do.
PAGES = {
    "docs/connexion.md": ("clients",),
    "docs/pra.md": ("chaos",),
    "docs/production.md": ("airgap",),
    "docs/pooler.md": ("pgbouncer",),
    "docs/tutoriel.md": ("lifecycle",),
    "docs/urgence.md": ("chaos",),
    "docs/exemples/ancien_serveur.sql": ("current", "databases", "life", "machines"),
    "docs/exemples/ancien_serveur_nettoyage.sql": ("current", "databases", "life", "machines"),
    "docs/exemples/application.py": ("e2e",),
    "docs/exemples/databases.yml": ("applications",),
    "docs/exemples/reprise.py": ("clients",),
    "docs/exemples/sans-citadelle.sh": ("backup",),
}
# pytest loads these for every stage.
COMMON = ("tests/__init__.py", "tests/conftest.py", "tests/empty_site.py", "tests/stage_plugin.py")


class Sources:
    """The project's files as they are now, committed or not; a bundle has no git to ask."""

    def __init__(self, root: Path = ROOT) -> None:
        project = tomllib.loads((root / "pyproject.toml").read_text(encoding="utf-8"))
        wheel = project["tool"]["hatch"]["build"]["targets"]["wheel"]
        paths = {root / name for name in wheel["force-include"]}
        paths |= {path for name in wheel["only-include"] for path in (root / name).rglob("*")}
        paths.discard(root / deviations.FILE)  # it is the operator's
        self.root = root
        self.digests = {
            path.relative_to(root).as_posix(): f"{files.mode(path)} {files.digest(path, 'sha256')}"
            for path in paths
            if path.is_file() and "__pycache__" not in path.parts
        }
        self.product = {*filter(is_product, self.digests)}
        self._helpers = functools.cache(lambda name: {*self._find_helpers(name)})

    def modules(self, stage: str) -> list[str]:
        """Return the test modules of a stage that needs a cluster."""
        return sorted(name for name in self._folder(stage) if _is_test(name))

    def module(self, stage: str, name: str) -> str:
        """Return the path of the module ``test_NAME.py`` of a stage."""
        return f"tests/{FOLDERS.get(stage, stage)}/test_{name}.py"

    def product_key(self) -> str:
        """Return the digest of everything but the tests and the documentation."""
        return self._key(self.product)

    def stage_key(self, stage: str) -> str:
        """Return the digest of the files on which the result of a stage depends."""
        if stage in STATIC:  # the linters and the unit tests read the manual and the other tests
            return self._key(self.digests)
        return self._tests_key(stage, *self.modules(stage))

    def module_key(self, stage: str, module: str) -> str:
        """Return the same for one test module: the other modules of its stage do not count."""
        return self._tests_key(stage, module)

    def test_inputs(self, stage: str, *modules: str) -> set[str]:
        """Return some test modules with the fixtures, helpers, data and pages that they use."""
        found = {*modules, *COMMON, *(name for name in self._folder(stage) if not _is_test(name))}
        unread = [*found]
        while unread:
            new = self._helpers(unread.pop()) - found
            found |= new
            unread += new
        return found | {page for page, users in PAGES.items() if stage in users}

    def _tests_key(self, stage: str, *modules: str) -> str:
        """Return the digest of the product, of some modules and of the stages that they run."""
        names = self.product | self.test_inputs(stage, *modules)
        for module in modules:
            for nested in NESTED.get(module, ()):
                names |= self.test_inputs(nested, *self.modules(nested))
        return self._key(names)

    def _folder(self, stage: str) -> list[str]:
        folder = f"tests/{FOLDERS.get(stage, stage)}/"
        return [n for n in self.digests if n.startswith(folder) and not n.endswith(".md")]

    def _find_helpers(self, name: str) -> Iterator[str]:
        """Yield the files of tests/ that a file imports, or that it names and has beside it."""
        if name not in self.digests or not name.endswith(".py"):
            return
        try:
            tree = ast.parse((self.root / name).read_bytes())
        except SyntaxError:  # pytest reports it
            return
        for node in ast.walk(tree):
            if isinstance(node, ast.ImportFrom) and (node.module or "").startswith("tests"):
                # Also the files that do not exist, so that the deletion of one is noticed.
                folder = str(node.module).replace(".", "/")
                yield from (f"{folder}.py", *(f"{folder}/{one.name}.py" for one in node.names))
            elif isinstance(node, ast.Constant) and isinstance(node.value, str):
                beside = f"{name.rpartition('/')[0]}/{node.value}"
                yield from [beside] if beside in self.digests else []

    def _key(self, names: Iterable[str]) -> str:
        rows = "".join(f"{name} {self.digests.get(name)}\n" for name in sorted(names))
        return hashlib.sha256(rows.encode()).hexdigest()[:12]


def is_product(name: str) -> bool:
    """Tell whether a path is neither a test nor documentation."""
    return not name.startswith(("tests/", "docs/", ".ci/", ".github/")) and not name.endswith(".md")


def _is_test(name: str) -> bool:
    return name.rpartition("/")[2].startswith("test_") and name.endswith(".py")
