"""Test that each image holds what its programs, and the workstation, expect to find in it."""

import ast
import re
import sys

import pytest

from citadelle.base.workspace import PACKAGE, ROOT
from citadelle.clients.oneoff import jobs
from citadelle.deploy import images
from citadelle.deploy.images.dockerfile import Dockerfile


def imported_modules(source):
    """Yield the modules that a text imports, at any depth."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module == "citadelle.shared":
            yield from (f"{node.module}.{alias.name}" for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield "." * node.level + (node.module or "")


def needed_files(path):
    """Yield the shared files that a program imports or sources."""
    text = path.read_text(encoding="utf-8")
    yield from re.findall(r"^\. \S*/(shell/\w+\.sh)", text, re.MULTILINE)
    if path.suffix != ".py":
        return
    for module in imported_modules(text):
        if module.partition(".")[0] == "citadelle":
            yield module.replace(".", "/") + ".py"
            # With these, no other folder named citadelle can become a part of the package.
            yield from ("citadelle/__init__.py", "citadelle/shared/__init__.py")


def test_shared_package_imports_only_the_standard_library():
    for path in (PACKAGE / "__init__.py", *PACKAGE.glob("shared/*.py")):
        for module in imported_modules(path.read_text(encoding="utf-8")):
            is_standard = module.partition(".")[0] in sys.stdlib_module_names
            assert is_standard or module.startswith("citadelle.shared."), path


@pytest.mark.parametrize("stage", images.STAGES)
def test_image_holds_the_shared_files_that_its_programs_need(build_context, stage):
    recipe = Dockerfile((build_context / "Dockerfile").read_text(encoding="utf-8"))
    held = set()
    for pattern in recipe.copied(stage):
        for path in build_context.glob(pattern):
            held.update(file for file in (path, *path.rglob("*")) if file.is_file())

    for program in held:
        assert {build_context / name for name in needed_files(program)} <= held, program


@pytest.mark.parametrize("program", ["postgres/disks.py", "log/search.py"])
def test_program_that_is_sent_as_text_needs_no_shared_package(program):
    """It may run in an image of the previous release."""
    modules = imported_modules(jobs.program_text(program))

    assert [module for module in modules if module.startswith("citadelle")] == []


def test_images_register_the_folder_in_which_citadelle_starts_programs():
    """The shared constants are in that folder, so they cannot tell a script where it is."""
    assert f"packages={jobs.PROGRAMS_FOLDER}\n" in (ROOT / "docker/register").read_text()


@pytest.mark.parametrize(
    ("call", "file"),
    [
        (jobs.PROGRAMS_FOLDER + r"/(\w+/[\w.-]+)", "{}"),
        (r'\bprogram_(?:command|text)\("([^"]+)"', "{}"),
        (r'\bprogram\("([\w/]+)"', "backup/{}.py"),
        (r'"-Psm",\s+"backup\.mask\.(\w+)"', "backup/mask/{}.py"),
    ],
)
def test_programs_that_citadelle_starts_exist(call, file):
    sources = [*ROOT.glob("citadelle/**/*.py"), *ROOT.glob("config/**/*.j2")]
    names = {name for path in sources for name in re.findall(call, path.read_text())}

    assert names
    for name in names:
        assert (ROOT / "docker" / file.format(name)).is_file()


def test_page_finds_the_modules_that_it_imports(build_context):
    """One of them is written by the build, and a missing one would leave the page blank."""
    page = build_context / "watch" / "page"
    scripts = "".join(path.read_text(encoding="utf-8") for path in page.glob("*.js"))
    imported = set(re.findall(r'from "\./(.+)"', scripts))

    assert "thresholds.js" in imported
    assert imported <= {path.name for path in page.iterdir()}
