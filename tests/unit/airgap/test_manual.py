"""Test that the manual's website is complete and needs nothing outside its folder."""

from __future__ import annotations

import html
import json
import re
from pathlib import Path
from urllib.parse import unquote

import pytest

from citadelle.airgap import manual
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT

REFERENCE = re.compile(r'<(\w+)[^<>]* (?:href|src)="([^"]*)"')


@pytest.fixture(scope="module")
def pages(tmp_path_factory) -> dict[Path, str]:
    """Build the real manual in strict mode, and return its text files."""
    site = tmp_path_factory.mktemp("manual").resolve() / "site"
    manual.build(site)
    texts = (path for path in site.rglob("*") if path.suffix in (".html", ".css", ".js"))
    return {path: path.read_text(encoding="utf-8") for path in texts}


@pytest.fixture(scope="module")
def site(pages) -> Path:
    """Return the folder of the built manual."""
    return min(path.parent for path in pages)


def resolves(pages, page: Path, link: str) -> bool:
    """Tell whether a link leads to a file, and to its heading."""
    name, _, anchor = unquote(html.unescape(link)).partition("#")
    target = (page.parent / name).resolve() if name else page
    return target.is_file() and (not anchor or f'id="{anchor}"' in pages[target])


def project(folder: Path, text: str) -> Path:
    """Return a project whose manual has an index and one page."""
    (folder / "docs").mkdir()
    (folder / "docs/index.md").write_text("# Index\n\n## Partie\n\n- [Page](page.md)\n")
    (folder / "docs/page.md").write_text(f"# Page\n\n{text}\n")
    return folder


def test_links_and_resources_are_local(pages):
    """Only a link that the reader clicks may lead to the Internet."""
    local = [
        (page, link)
        for page, text in pages.items()
        for tag, link in REFERENCE.findall(text)
        if not (tag == "a" and link.startswith("https://"))
    ]

    assert local
    assert [(page.name, link) for page, link in local if not resolves(pages, page, link)] == []


@pytest.mark.parametrize("name", ["manual.css", "search.js"])
def test_theme_fetches_nothing(pages, site, name):
    """The theme uses no web font, no CDN and no feature that file:// forbids."""
    assert not re.findall(r"https?:|url\(|import|fetch\(|XMLHttp|Worker", pages[site / name])


def test_every_page_is_searched(pages, site):
    """The index also covers .env.example, and each of its results leads to a heading."""
    script = pages[site / "search/search_index.js"].removeprefix("const SEARCH_INDEX = ")
    found = {entry["location"] for entry in json.loads(script.removesuffix(";\n"))["docs"]}

    assert found >= {f"{page.stem}.html" for page in (ROOT / "docs").glob("*.md")}
    assert "projet/env.example.html" in found
    assert [link for link in found if not resolves(pages, site / manual.HOME, link)] == []


def test_menu_shows_the_parts_and_every_page_of_the_index(pages, site):
    menu = html.unescape(pages[site / manual.HOME].partition("<nav")[2])
    index = (ROOT / "docs/index.md").read_text(encoding="utf-8")

    assert re.findall(r"<h2>(.+)</h2>", menu) == re.findall(r"(?m)^## (.+)", index)
    assert re.findall(r'href="(.+)\.html"', menu) == re.findall(r"(?m)^- .+?\]\((.+?)\.md", index)


def test_no_markdown_is_left_unrendered(pages):
    """Unlike forges, MkDocs wants an empty line before a list or a table."""
    paragraphs = [one for text in pages.values() for one in re.findall(r"(?s)<p>(.*?)</p>", text)]

    assert [one for one in paragraphs if re.search(r"(?m)^(- |1\. |\||```)", one)] == []
    # A fence that was read as inline code starts with the name of its language.
    assert [one for one in paragraphs if re.search(r"<code>(console|ini|sql|ya?ml)\n", one)] == []


def test_same_pages_give_the_same_bytes(tmp_path, monkeypatch):
    """A bundle must be reproducible whatever the date of the build."""
    root, built = project(tmp_path, "Texte"), []
    for epoch in ("1600000000", "1700000000"):
        monkeypatch.setenv("SOURCE_DATE_EPOCH", epoch)
        manual.build(tmp_path / epoch, root)
        built.append({path.name: path.read_bytes() for path in (tmp_path / epoch).rglob("*.*")})

    assert built[0] == built[1]


@pytest.mark.parametrize("link", ["absente.md", "index.md#absent", "../absent.yml"])
def test_broken_link_is_refused(tmp_path, link):
    """Nobody could repair the link on the offline machine."""
    with pytest.raises(CitadelleError, match="absent"):
        manual.build(tmp_path / "site", project(tmp_path, f"[lien]({link})"))


def test_existing_folder_is_refused(tmp_path):
    """MkDocs would empty it."""
    with pytest.raises(CitadelleError, match="existe déjà"):
        manual.build(tmp_path)
