"""Build the manual as a MkDocs site that works offline from a folder, including its search."""

from __future__ import annotations

import io
import logging
import posixpath
import re
import sys
import tempfile
import textwrap
from pathlib import Path

from mkdocs.commands.build import build as mkdocs_build
from mkdocs.config import load_config
from mkdocs.exceptions import MkDocsException

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT

THEME = ROOT / "docs" / "theme"
HOME = "index.html"
# Matches the path of a relative Markdown link, without its anchor.
_LINK = re.compile(r"(?<=\]\()[^)#:\s]+(?=[#)])")
_ENTRY = re.compile(r"^- \[(.+?)\]\((.+?)\)", re.MULTILINE)
_FENCE_IN_LIST = re.compile(r"^( +)```.*?^\1```$", re.MULTILINE | re.DOTALL)
# Other files are wrapped in a page, or a browser would download them or guess their encoding.
_SHOWN_AS_IS = (".png", ".svg", ".json")


def build(target: Path, root: Path = ROOT) -> None:
    """Write the site into a new folder; the same pages give the same bytes.

    Raises:
        CitadelleError: the folder exists, or a link points to a missing file or heading.
    """
    if target.exists():  # MkDocs would empty it
        raise CitadelleError(f"{target} existe déjà : supprimez-le, ou donnez un autre dossier.")
    with tempfile.TemporaryDirectory() as scratch:
        _gather(root, Path(scratch))
        _render(Path(scratch), target.resolve())
    # Under file://, a page may load a script but not fetch a file.
    index = target / "search" / "search_index.json"
    index.with_suffix(".js").write_bytes(b"const SEARCH_INDEX = %b;\n" % index.read_bytes())
    index.unlink()


def _gather(root: Path, folder: Path) -> None:
    """Copy the pages and every file that they link to, since MkDocs reads only one folder."""
    waiting = [f"docs/{page.name}" for page in (root / "docs").glob("*.md")]
    while waiting:
        name = waiting.pop()
        copy = folder / _site_path(name)
        # A missing file is skipped: MkDocs reports it, with the page that links to it.
        if copy.exists() or name.startswith(("../", "/")) or not (root / name).is_file():
            continue
        content = (root / name).read_bytes()
        if name.endswith(".md"):
            waiting += [_resolve_link(name, link) for link in _LINK.findall(content.decode())]
            content = _unindent_fences(_rewrite_links(name, content.decode())).encode()
        elif not name.endswith(_SHOWN_AS_IS):
            content = b"# `%b`\n\n````text\n%b\n````\n" % (name.encode(), content.rstrip())
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_bytes(content)


def _site_path(name: str) -> str:
    """Return the path of a project file in the site; MkDocs skips names that begin with a dot."""
    place = name.removeprefix("docs/") if name.startswith("docs/") else f"projet/{name.lstrip('.')}"
    return place if name.endswith((".md", *_SHOWN_AS_IS)) else f"{place}.md"


def _resolve_link(page: str, link: str) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), link))


def _rewrite_links(page: str, text: str) -> str:
    folder = posixpath.dirname(_site_path(page)) or "."
    return _LINK.sub(
        lambda link: posixpath.relpath(_site_path(_resolve_link(page, link[0])), folder), text
    )


def _unindent_fences(text: str) -> str:
    """Move code blocks out of their list items: MkDocs only knows a fence at the margin."""
    return _FENCE_IN_LIST.sub(lambda block: textwrap.dedent(block[0]), text)


def _render(pages: Path, target: Path) -> None:
    # MkDocs logs each broken link, but its exception gives only their number.
    warnings = logging.StreamHandler(io.StringIO())
    warnings.setLevel(logging.WARNING)
    logging.getLogger("mkdocs").addHandler(warnings)
    try:
        config = load_config(
            io.StringIO("site_name: Manuel de Citadelle"),
            docs_dir=str(pages),
            site_dir=str(target),
            nav=_menu((pages / "index.md").read_text(encoding="utf-8")),
            # MkDocs' own themes search in a web worker, which file:// forbids.
            theme={"name": None, "custom_dir": str(THEME), "search_index_only": True},
            # With sane_lists, the steps that follow a code block keep their numbers.
            markdown_extensions=["sane_lists", {"toc": {"slugify": _anchor}}],
            use_directory_urls=False,
            validation=dict.fromkeys(("anchors", "absolute_links", "unrecognized_links"), "warn"),
            strict=True,
        )
        config.theme.static_templates.clear()  # drop the sitemap, which contains today's date
        mkdocs_build(config)
    except MkDocsException as error:
        details = warnings.stream.getvalue().strip() or error
        raise CitadelleError(f"Manuel non construit : corrigez docs/.\n{details}") from None
    finally:
        logging.getLogger("mkdocs").removeHandler(warnings)


def _menu(index: str) -> list[dict[str, object]]:
    """Return the pages that docs/index.md lists, under the headings of its parts."""
    menu: list[dict[str, object]] = []
    for part in index.split("\n## ")[1:]:
        heading = part.partition("\n")[0]
        menu.append({heading: [{title: page} for title, page in _ENTRY.findall(part)]})
    return menu


def _anchor(heading: str, separator: str) -> str:
    """Return a heading's anchor as Git forges compute it, so that links work in both."""
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", separator)


if __name__ == "__main__":
    try:
        build(Path(sys.argv[1] if sys.argv[1:] else "build/manual"))
    except CitadelleError as refusal:
        sys.exit(str(refusal))
