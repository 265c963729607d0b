"""Turns the plain text of help and docstrings into Markdown, for the generated pages."""

import re
from collections.abc import Iterable

_CODE = re.compile(r"``(.+?)``|`(.+?)`|((?<![\w-])--[a-z][\w-]*|\bQUORATE_[A-Z_<>]+)")
_MARKUP = re.compile(r"[*<\\]|(?<!\w)_|\](?=\()")
_PAGE = re.compile(r"\bdocs/([\w-]+/([\w-]+\.md)(?:#[\w-]+)?)")


def prose(text: str) -> str:
    """One line in which options and variables are code, pages are links, and the rest is text."""
    text = " ".join(text.split())
    parts, end = [], 0
    for code in _CODE.finditer(text):
        parts += [_plain(text[end : code.start()]), f"`{code[code.lastindex or 0]}`"]
        end = code.end()
    return "".join(parts) + _plain(text[end:])


def _plain(text: str) -> str:
    escaped = _MARKUP.sub(lambda sign: "&lt;" if sign[0] == "<" else "\\" + sign[0], text)
    return _PAGE.sub(r"[\2](../\1)", escaped)


def table(headings: Iterable[str], rows: Iterable[Iterable[str]]) -> str:
    """A table of cells that are Markdown already."""
    head = list(headings)
    lines = [" | ".join(cell.replace("|", "\\|") for cell in row) for row in (head, *rows)]
    first, *others = (f"| {line} |" for line in lines)
    return "\n".join([first, "|" + "---|" * len(head), *others])


def page(*blocks: str) -> str:
    """A page of these blocks; empty ones are left out."""
    return "\n\n".join(block.strip("\n") for block in blocks if block) + "\n"


def anchor(heading: str) -> str:
    """The link target of a heading, as repository browsers make it."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
