"""Joins recorded runs and the files in ``assets/`` into one self-contained HTML page.

Invariants:
    * the page loads nothing: its content security policy allows only its own script and styles
    * recorded text is data, and never becomes markup
"""

from base64 import b64encode
from hashlib import sha256
from importlib.resources import files
from pathlib import Path
from string import Template

from quorate.runpage.writer import RunWriter

STYLES = ("theme.css", "page.css")
SCRIPTS = ("model", "narrator", "view", "lanes", "panels", "groups", "timeline")
PARTS = ("stage", "axis", "footer")
"""The styles, scripts and parts of the markup that the playground has too."""


def asset(name: str) -> str:
    """The text of a file in ``assets/``."""
    return (files("quorate.runpage") / "assets" / name).read_text(encoding="utf-8")


def shared_parts() -> dict[str, str]:
    """The styles and markup of the timeline, by their names in a page's template."""
    parts = {name: asset(f"{name}.html") for name in PARTS}
    return {"style": "\n".join(map(asset, STYLES)), **parts}


def script_with(*own: str) -> str:
    """The scripts of the timeline, followed by those of a page."""
    return "\n".join(['"use strict";', *(asset(f"{name}.js") for name in SCRIPTS), *own])


def render(run: RunWriter, *others: RunWriter) -> str:
    """The page; several runs become tabs."""
    script = script_with(asset("controls.js"))
    # "<" occurs only inside JSON strings, where its escape means the same and cannot end a tag.
    texts = [each.text().replace("<", "\\u003c") for each in (run, *others)]
    return Template(asset("page.html")).substitute(
        shared_parts(),
        runs="\n".join(f'<script type="application/jsonl">\n{text}</script>' for text in texts),
        script=script,
        script_hash=b64encode(sha256(script.encode()).digest()).decode(),
    )


def is_page(path: Path) -> bool:
    """Whether ``write_page`` wrote this file."""
    with path.open("rb") as file:
        return b'<meta name="generator" content="quorate">' in file.read(200)


def write_page(path: Path, run: RunWriter, *others: RunWriter) -> None:
    """Write the page, and create its directory if necessary.

    Raises:
        OSError: the file cannot be written.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(render(run, *others), encoding="utf-8")
