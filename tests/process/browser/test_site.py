"""The site that `make docs` builds: links, what it loads, search, and narrow screens."""

import json
import re
import subprocess
import sys
from collections import Counter
from functools import cache
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

import pytest
from markdown_it import MarkdownIt

from support import ROOT

pytest.importorskip("zensical", reason="Zensical is missing: run `make docs`")
pytestmark = pytest.mark.long

BLOCKS = ("h1", "h2", "h3", "h4", "ul", "ol", "li", "tr", "td", "pre", "img", "em", "strong")
LOCAL = ("file:", "data:", "blob:")
ARTICLE = re.compile(r"<article class=\"md-content__inner.*?>(.*)</article>", re.DOTALL)
# The theme's script wraps each table like this when a page loads.
SHOW_ARTICLE = """document.querySelector("article").innerHTML = html
  .replaceAll("<table>", '<div class="md-typeset__scrollwrap"><div class="md-typeset__table"><table>')
  .replaceAll("</table>", "</table></div></div>")"""  # noqa: E501
IS_TOO_WIDE = "return document.documentElement.scrollWidth > document.documentElement.clientWidth"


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

    @cache  # every page has the links of the navigation
    def file_at(folder: Path, name: str) -> Path | None:
        target = (folder / name).resolve()
        return target if target.is_relative_to(site) and target.is_file() else None

    wrong = []
    for path, page in pages.items():
        for link in page.links | page.loads:
            url = urlsplit(link)
            if url.scheme or url.netloc:
                is_right = url.scheme == "data" or link not in page.loads
            else:
                target = file_at(path.parent, unquote(url.path) or path.name)
                anchors = pages[target].anchors if target in pages else ()
                is_right = target is not None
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


@pytest.mark.timeout(1200)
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
    assert any(link.endswith("play/index.html") for link in pages[site / "index.html"].links)
    for sheet in site.rglob("*.css"):
        assert not re.search(r"""(url\(|@import) *["']?(https?:)?//""", sheet.read_text()), sheet
    assert "quorate.Client.lock" in pages[site / "reference/api-client.html"].anchors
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
    docs = ROOT / "docs"
    staged = {
        site / page.relative_to(docs).with_suffix(".html"): page for page in docs.rglob("*.md")
    }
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
    assert all(url.startswith(LOCAL) for url in browser.requests)


def check_widths(browser, site):
    """At 360 px no page scrolls sideways, and none asks a host for anything.

    Loading a page takes most of a second, so all articles are shown in one page, in turn.
    """
    browser.emulate(360, 740)
    browser.open(site / "tutorial/cluster.html")
    script = (site / "assets" / "site.js").read_text(encoding="utf-8")
    browser.evaluate(f"window.isTooWide = html => {{ {SHOW_ARTICLE}; {script}; {IS_TOO_WIDE} }}")
    assert browser.evaluate("isTooWide('<div style=\"width: 400px\">planted</div>')")
    listing = min(site.glob("repository/*/**/index.html"))
    source = site / "repository" / "src" / "quorate" / "errors.py.html"
    too_wide = []
    for page in sorted(
        [
            *site.glob("*.html"),
            *{*site.glob("*/*.html")} - {site / "play/index.html"},
            listing,
            source,
        ]
    ):
        [article] = ARTICLE.findall(page.read_text(encoding="utf-8"))
        article = re.sub(r'src="(?:\.\./)*', 'src="../', article)  # as seen from the tutorial
        if browser.evaluate(f"isTooWide({json.dumps(article)})"):
            too_wide.append(page.name)
    assert too_wide == []
    assert all(url.startswith(LOCAL) for url in browser.requests)
