"""The site that `make docs` builds: links, what it loads, search, and narrow screens."""

from __future__ import annotations

import re
import subprocess
import sys
from collections import Counter
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

import pytest
from markdown_it import MarkdownIt

from support import ROOT

pytest.importorskip("zensical", reason="Zensical is missing: run `make docs`")
pytestmark = pytest.mark.long

BLOCKS = ("h1", "h2", "h3", "h4", "ul", "ol", "li", "tr", "td", "pre", "img", "em", "strong")


class Page(HTMLParser):
    """The anchors of a page, where it links to, what it loads, and the blocks of its article."""

    def __init__(self, html: str) -> None:
        super().__init__()
        self.anchors, self.links, self.loads, self.blocks = set(), set(), set(), Counter()
        self._is_in_article = False
        self.feed(html)

    def handle_starttag(self, tag, attrs):
        given = dict(attrs)
        self.anchors.add(given.get("id"))
        for name in {"href", "src"} & given.keys():
            (self.links if tag == "a" else self.loads).add(given[name])
        self._is_in_article |= tag == "article"
        if self._is_in_article and tag in BLOCKS:
            self.blocks[tag] += 1

    def handle_endtag(self, tag):
        self._is_in_article &= tag != "article"


def wrong_links(pages: dict[Path, Page], site: Path) -> list[str]:
    """Links that lead nowhere or out of the site's folder, and what is loaded from a host."""
    wrong = []
    for path, page in pages.items():
        for link in page.links | page.loads:
            url = urlsplit(link)
            if url.scheme or url.netloc:
                is_right = url.scheme == "data" or link not in page.loads
            else:
                target = (path.parent / unquote(url.path)).resolve() if url.path else path
                anchors = pages[target].anchors if target in pages else ()
                is_right = target.is_relative_to(site) and target.is_file()
                is_right &= not url.fragment or unquote(url.fragment) in anchors
            if not is_right:
                wrong.append(f"{path.name}: {link}")
    return sorted(wrong)


def test_wrong_links_are_found(tmp_path):
    """A missing file, a missing anchor, a folder, and a script from a host."""
    html = (
        '<a id="a" href="#a"><a href="p.html#b"><a href="q.html"><a href=".">'
        '<a href="https://example.org/"><script src="//example.org/s.js"></script>'
    )
    (tmp_path / "p.html").write_text(html)
    assert wrong_links({tmp_path / "p.html": Page(html)}, tmp_path) == [
        f"p.html: {link}" for link in (".", "//example.org/s.js", "p.html#b", "q.html")
    ]


def test_the_site(tmp_path, request):
    """It builds without a warning, is whole, and works from files on a phone.

    One test, because parallel workers would each build the site for a fixture.
    """
    site = tmp_path / "site"
    command = [sys.executable, ROOT / "tools" / "docs_site.py", site]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr

    pages = {path: Page(path.read_text(encoding="utf-8")) for path in site.rglob("*.html")}
    assert wrong_links(pages, site) == []
    assert "play/index.html" in pages[site / "index.html"].links
    for sheet in site.rglob("*.css"):
        assert not re.search(r"""(url\(|@import) *["']?(https?:)?//""", sheet.read_text()), sheet
    assert "quorate.Client.lock" in pages[site / "api-client.html"].anchors
    check_blocks(pages, site)

    browser = request.getfixturevalue("browser")
    check_search(browser, site)
    check_widths(browser, site)
    if "without the playground" in done.stderr:
        pytest.skip("Pyodide is missing, so the site has no playground: run `make browser`")
    assert (site / "play" / "quorate.zip").is_file()


def check_blocks(pages, site):
    """Lists, tables and emphasis are what they are in a repository browser."""
    parser = MarkdownIt("commonmark").enable("table")
    staged = {site / f"{page.stem}.html": page for page in (ROOT / "docs").glob("*.md")}
    staged |= {site / "repository" / f"{page.name}.html": page for page in ROOT.glob("*.md")}
    different = {}
    for path, source in staged.items():
        if path in pages and not source.name.startswith("api-"):
            wanted = Page("<article>" + parser.render(source.read_text(encoding="utf-8"))).blocks
            if pages[path].blocks != wanted:
                different[source.name] = (pages[path].blocks - wanted, wanted - pages[path].blocks)
    assert different == {}


def check_search(browser, site):
    """Search finds a setting. Its dialog is in a shadow tree."""
    browser.open(site / "index.html")
    browser.click(".md-search__button")
    dialog = "[...document.querySelectorAll('*')].find(each => each.shadowRoot)?.shadowRoot"
    browser.wait_for(f"{dialog}?.activeElement?.localName === 'input'")
    browser.call("Input.insertText", text="scrub_every")
    browser.wait_for(f"""!!{dialog}.querySelector('a[href*="settings.html"]')""")
    assert [
        url for url in browser.requests if not url.startswith(("file:", "data:", "blob:"))
    ] == []


def check_widths(browser, site):
    """At 360 px no page scrolls sideways, and none asks a host for anything."""
    browser.emulate(360, 740)
    listing = min(site.glob("repository/*/**/index.html"))
    source = site / "repository" / "src" / "quorate" / "errors.py.html"
    pages = [*site.glob("*.html"), *site.glob("repository/*.html"), listing, source]
    too_wide = []
    for page in sorted(pages):
        browser.open(page)
        if browser.evaluate(
            "(root => root.scrollWidth > root.clientWidth)(document.documentElement)"
        ):
            too_wide.append(page.name)
        assert all(url.startswith(("file:", "data:", "blob:")) for url in browser.requests), page
    assert too_wide == []
