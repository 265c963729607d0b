"""Builds the documentation site: ``python tools/docs_site.py [OUT]`` (default: build/site).

The pages are written for a repository browser. So Zensical is given a copy in which

* lists are indented as Python-Markdown needs them;
* every file outside docs/ that a page links to is a page too, below repository/;
* a link whose text is a file name has the title of that page;
* the reference of the API has instructions for mkdocstrings.

The navigation is the table of contents in docs/index.md. A dead link fails the build.
"""

import gc
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import api_page
from markdown_it import MarkdownIt
from pygments.lexers import find_lexer_class_for_filename

ROOT = Path(__file__).resolve().parents[1]
DOCS = ROOT / "docs"
PARTS = ROOT / "tools" / "site"
PLAYGROUND = "play/index.html"
PLAYGROUND_PAGE = "learning/playground.md"
MANIFEST = "built-files.txt"
"""Lists what a build has made; the next one replaces nothing else."""
PICTURES = (".svg", ".png")

_NO_PYODIDE = 3  # an exit code of playground_site.py
_GC_THRESHOLD = 1_000_000  # the model of the sources is large, and none of it is garbage
_ZENSICAL = f"""import gc, runpy
gc.set_threshold({_GC_THRESHOLD})
runpy.run_module("zensical", run_name="__main__")
"""
_PARSER = MarkdownIt("commonmark").enable("table")
_CODE_OR_LINK = re.compile(r"(?s:(`+).+?\1)|(?<=\]\()(?![a-z]+:)([^)\s#]+)")
_CODE = re.compile(r"`[^`]+`")
_MARKER = re.compile(r" *(?:[-*+]|\d+[.)]) +")
_ENTRY = re.compile(r"^( *)- \[(.+?)\]\((.+?)\)", re.MULTILINE)
_NAMED_BY_FILE = re.compile(r"\[[\w./-]+\.md\]\(([\w./-]+\.md)")
_CITED = re.compile(r"(?<=[ (\n])docs/([\w-]+/[\w-]+)\.md(#[\w-]+)?")
_TITLE = re.compile(r"# (.+)")
_COLOUR = re.compile(r"\x1b\[[\d;]*m")
_PROGRESS = re.compile(r"^(Build started|No issues found|Build finished.*)\n", re.MULTILINE)
_UNSEARCHED = "---\nsearch:\n  exclude: true\n---\n\n"

# Browsers start no worker from a file:// address, but they do from a blob.
_SEARCH_FROM_FILES = """if (location.protocol === "file:") {
  const source = URL.createObjectURL(new Blob([%s], {type: "text/javascript"}));
  window.Worker = class extends Worker { constructor() { super(source) } };
}
"""


class SiteError(Exception):
    """The pages cannot become a site; the message says what to change."""


# ---- navigation ----------------------------------------------------------------------------------


def contents(index: str) -> dict[str, list[tuple[int, str, str]]]:
    """Indentation, title and target of the list items that begin with a link, by heading."""
    _, *parts = re.split(r"^## (.+)$", index, flags=re.MULTILINE)
    return {
        heading: [(len(depth), title, target) for depth, title, target in _ENTRY.findall(text)]
        for heading, text in zip(parts[::2], parts[1::2], strict=True)
    }


def check_contents(index: str, pages: Iterable[str]) -> None:
    """Raise unless the table of contents has each of these pages once."""
    listed = [target for entries in contents(index).values() for _, _, target in entries]
    if wrong := sorted(page for page in {*pages} - {"index.md"} if listed.count(page) != 1):
        raise SiteError(f"list each page in one section of docs/index.md: {', '.join(wrong)}")


def navigation(index: str) -> list[Any]:
    """Zensical's ``nav``. An indented item makes the one above it a section."""
    sections: list[Any] = [{"Home": "index.md"}]
    for heading, entries in contents(index).items():
        items: list[dict[str, Any]] = []
        for depth, title, target in entries:
            item = {title.replace("`", ""): staged_name((DOCS / target).resolve())}
            if depth:
                [(above, inner)] = items[-1].items()
                inner = inner if isinstance(inner, list) else [{"Overview": inner}]
                items[-1] = {above: [*inner, item]}
            else:
                items.append(item)
            if target == PLAYGROUND_PAGE:
                items.append({"Open the playground": PLAYGROUND})
        sections.append({heading: items})
    return sections


def _toml(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{_toml(k)} = {_toml(v)}" for k, v in value.items()) + "}"
    return f"[{', '.join(map(_toml, value))}]" if isinstance(value, list) else json.dumps(value)


# ---- pages ---------------------------------------------------------------------------------------


def converted(text: str, new_target: Callable[[str], str]) -> str:
    """A page in CommonMark as Python-Markdown needs it, with other targets of relative links."""
    lines = text.splitlines()
    shifts, gaps, in_code = [0] * len(lines), set(), set()
    margins = [0]  # the columns at which the text of the open list items begins
    for token in _PARSER.parse(text):
        first, end = token.map or (0, 0)
        if token.type == "list_item_open":
            marker = _MARKER.match(lines[first])
            margins.append(marker.end() if marker else margins[-1] + 4)
            for line in range(first + 1, end):
                shifts[line] += 4 - (margins[-1] - margins[-2])
            if any(not line.strip() for line in lines[first:end]) or "```" in lines[end - 1]:
                gaps.add(end)
        elif token.type == "list_item_close":
            margins.pop()
        elif token.type in ("fence", "code_block"):
            in_code.update(range(first, end))
        elif token.type == "tr_open":  # only Python-Markdown shows this backslash
            lines[first] = _CODE.sub(lambda code: code[0].replace("\\|", "|"), lines[first])
        if token.map and (token.level == 0 or token.type in ("fence", "table_open")):
            gaps.add(first)

    def relink(found: re.Match[str]) -> str:
        return new_target(found[2]) if found[2] else found[0]

    out, prose = [], []
    for number, line in enumerate(lines):
        line = " " * shifts[number] + line if line.strip() else ""
        gap = "\n" if number in gaps and number and lines[number - 1].strip() else ""
        if number in in_code or not line:
            out += [_CODE_OR_LINK.sub(relink, "".join(prose)), f"{gap}{line}\n"]
            prose = []
        else:
            prose.append(f"{gap}{line}\n")
    return "".join(out) + _CODE_OR_LINK.sub(relink, "".join(prose))


def staged_name(path: Path) -> str:
    """Where a file or folder of the repository is among the staged pages."""
    if path.is_relative_to(DOCS):
        return "index.md" if path == DOCS else path.relative_to(DOCS).as_posix()
    # Zensical skips hidden names, and takes README.md for the page of its folder.
    name = "repository/" + re.sub(r"(^|/)\.", r"\1dot-", path.relative_to(ROOT).as_posix())
    if path.is_dir():
        return f"{name.removesuffix('/dot-')}/index.md"
    return name if path.suffix in PICTURES else f"{name}.md"


class Stage:
    """Copies pages, and all that they link to, into a folder."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._seen: set[Path] = set()
        api = api_page.pages(for_site=True)
        self._api = {api_page.DOCS / name: text for name, text in api.items()}

    def add(self, path: Path) -> None:
        """Stage a file or folder of the repository, unless that is done."""
        if path in self._seen or path == DOCS:
            return
        self._seen.add(path)
        staged = self._folder / staged_name(path)
        staged.parent.mkdir(parents=True, exist_ok=True)
        if path.suffix in PICTURES:
            shutil.copyfile(path, staged)
            return
        if path.is_dir():
            text = _UNSEARCHED + self._converted(_listing(path), path / "index.md")
        elif path.suffix == ".md":
            text = self._converted(self._api.get(path) or path.read_text(encoding="utf-8"), path)
        else:
            text = _UNSEARCHED + _source(path)
        if path == DOCS / PLAYGROUND_PAGE:
            button = f'<p><a class="md-button md-button--primary" href="../{PLAYGROUND}">'
            text = text.replace("\n", f"\n\n{button}Open the playground</a></p>\n", 1)
        staged.write_text(text, encoding="utf-8")

    def _converted(self, text: str, page: Path) -> str:
        def new_target(link: str) -> str:
            target = (page.parent / unquote(link)).resolve()
            if not (target.is_relative_to(ROOT) and target.exists()):
                raise SiteError(f"{page.relative_to(ROOT)} links to {link}, which does not exist")
            self.add(target)
            return os.path.relpath(staged_name(target), Path(staged_name(page)).parent)

        def titled(link: re.Match[str]) -> str:
            target = page.parent / link[1]
            title = target.is_file() and _TITLE.match(target.read_text(encoding="utf-8"))
            return f"[{title[1]}]({link[1]}" if title else link[0]

        return converted(_NAMED_BY_FILE.sub(titled, text), new_target)


def _listing(folder: Path) -> str:
    names = sorted(
        path.name + "/" * path.is_dir()
        for path in folder.iterdir()
        if path.name != "__pycache__" and not path.name.startswith(".")
    )
    items = "".join(f"- [`{name}`]({name})\n" for name in names)
    return f"# `{folder.relative_to(ROOT)}/`\n\n{items}"


def _source(path: Path) -> str:
    try:
        text = path.read_text(encoding="utf-8")
    except UnicodeDecodeError:
        text = "This file is not text; it is in the repository."
    lexer = find_lexer_class_for_filename(path.name)
    language = lexer.aliases[0] if lexer and lexer.aliases else "text"
    fence = "`" * max(3, 1 + max(map(len, re.findall("`+", text)), default=0))
    return f"# `{path.relative_to(ROOT)}`\n\n{fence}{language}\n{text.rstrip()}\n{fence}\n"


# ---- building ------------------------------------------------------------------------------------


def build(out: Path) -> None:
    """Build the site, and then replace ``out`` with it."""
    ours = (out / MANIFEST).read_text().splitlines() if (out / MANIFEST).is_file() else []
    if foreign := sorted(_files(out) - {*ours, MANIFEST}):
        raise SiteError(f"{out} is not a site alone: {foreign[0]} would be lost; move it away")
    index = (DOCS / "index.md").read_text(encoding="utf-8")
    pages = sorted(DOCS.rglob("*.md"))
    check_contents(index, (page.relative_to(DOCS).as_posix() for page in pages))
    sys.stdout.write(f"building {len(pages)} pages and the playground, in about half a minute\n")
    sys.stdout.flush()
    (ROOT / "build").mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=ROOT / "build", prefix="site-") as name:
        work = Path(name)
        stage = Stage(work / "pages")
        for page in pages:
            stage.add(page)
        others = shutil.ignore_patterns("*.toml", "*.html")
        shutil.copytree(PARTS, work / "pages" / "assets", ignore=others)
        settings = (PARTS / "zensical.toml").read_text(encoding="utf-8")
        settings = settings.replace("# nav\n", f"nav = {_toml(navigation(index))}\n")
        (work / "zensical.toml").write_text(settings, encoding="utf-8")
        _zensical(work)
        site = work / "site"
        (site / "404.html").unlink()  # its links need the site's address
        for page in site.glob("reference/api-*.html"):  # docstrings cite pages by their paths
            html = _CITED.sub(r'<a href="../\1.html\2">\g<0></a>', page.read_text(encoding="utf-8"))
            page.write_text(html, encoding="utf-8")
        [worker] = site.glob("assets/javascripts/workers/search.*.js")
        script = _SEARCH_FROM_FILES % json.dumps(worker.read_text(encoding="utf-8"))
        (site / "assets" / "iframe-worker.js").write_text(script, encoding="utf-8")
        _playground(site / PLAYGROUND)
        (site / MANIFEST).write_text("\n".join(sorted(_files(site))))
        shutil.rmtree(out, ignore_errors=True)
        shutil.move(site, out)


def _files(folder: Path) -> set[str]:
    return {path.relative_to(folder).as_posix() for path in folder.rglob("*")}


def _playground(page: Path) -> None:
    """Without Pyodide the manual is still worth having, so a note takes the playground's place."""
    command = [sys.executable, ROOT / "tools" / "playground_site.py", page.parent]
    code = subprocess.run(command, check=False).returncode
    if code == _NO_PYODIDE:
        page.parent.mkdir(exist_ok=True)
        shutil.copyfile(PARTS / "no-playground.html", page)
        sys.stderr.write("docs: the site is built without the playground\n")
    elif code:
        raise SiteError("the playground cannot be built")


def _zensical(work: Path) -> None:
    """Strict mode covers links; what mkdocstrings finds is only printed."""
    # mkdocstrings formats signatures with the ruff that is on the path.
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ.get("PATH", "")])
    done = subprocess.run(
        [sys.executable, "-c", _ZENSICAL, "build", "--strict"],
        cwd=work,
        env=os.environ | {"PATH": path},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    said = _PROGRESS.sub("", _COLOUR.sub("", done.stdout))
    if done.returncode or said.strip():
        raise SiteError(f"Zensical has warned or failed:\n{said}")


if __name__ == "__main__":
    gc.set_threshold(_GC_THRESHOLD)
    folder = Path(sys.argv[1]) if len(sys.argv) > 1 else ROOT / "build" / "site"
    try:
        build(folder)
    except SiteError as error:
        sys.exit(f"docs: {error}")
    sys.stdout.write(f"the site is in {folder}; `make docs-serve` serves it\n")
