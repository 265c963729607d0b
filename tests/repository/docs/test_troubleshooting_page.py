"""The messages that docs/operations/troubleshooting.md quotes are ones that quorate writes."""

import ast
import re
from collections.abc import Iterator
from functools import cache

from support import ROOT

TABLE = re.compile(r"^\| message \|.*\n\|[-|]+\n((?:\|.*\n)+)", re.MULTILINE)
ADJACENT_LITERALS = re.compile(r"""["']\s*\n\s*f?["']""")
NOT_MESSAGES = {"QuotaExceeded", "NoAuth", "Overloaded", "quorate cluster status"}
"""These say where a message appears."""


def quoted(page: str) -> list[str]:
    """The code spans in the first column of each table that is headed "message"."""
    cells = [row.split("|")[1] for rows in TABLE.findall(page) for row in rows.splitlines()]
    return [span for cell in cells for span in re.findall(r"`([^`]+)`", cell)]


@cache
def sources() -> list[tuple[str, str]]:
    """Each module outside the simulator, and its text with adjacent string literals joined."""
    package = ROOT / "src" / "quorate"
    paths = [path for path in package.rglob("*.py") if package / "lab" not in path.parents]
    texts = [path.read_text(encoding="utf-8") for path in paths]
    return [(text, ADJACENT_LITERALS.sub("", text)) for text in texts]


def strings(node: ast.AST) -> Iterator[str]:
    """String literals other than docstrings; the fields of an f-string become ``{}``."""
    if isinstance(node, ast.JoinedStr):
        yield "".join(str(it.value) if isinstance(it, ast.Constant) else "{}" for it in node.values)
    elif isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node.value
    elif not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
        for child in ast.iter_child_nodes(node):
            yield from strings(child)


@cache
def strings_of(source: str) -> list[str]:
    return list(strings(ast.parse(source)))


def is_written(message: str) -> bool:
    """Whether one string of the product has the message, where ``...`` stands for any text."""
    parts = [part.strip() for part in message.split("...")]
    pattern = re.compile(".*".join(map(re.escape, parts)))
    # Parsing every module would take seconds.
    likely = (text for text, joined in sources() if all(part in joined for part in parts))
    return any(pattern.search(string) for text in likely for string in strings_of(text))


def test_every_quoted_message_is_in_the_source() -> None:
    """Operators search the page for what they see, so a reworded message must change it too."""
    page = (ROOT / "docs/operations/troubleshooting.md").read_text(encoding="utf-8")
    messages = set(quoted(page)) - NOT_MESSAGES
    assert len(messages) > 60
    assert sorted(message for message in messages if not is_written(message)) == []


def test_a_message_that_nothing_writes_is_found() -> None:
    """Also one whose parts are in the wrong order. Docstrings and comments do not count."""
    rows = "| `no quorum: ... wait` or `the moon is full` | `a` |\n| `wait ... no quorum:` | b |\n"
    page = f"| message | cause |\n|---|---|\n{rows}"
    assert [is_written(message) for message in quoted(page)] == [True, False, False]
    assert strings_of('"""a"""\n# b\nx = f"c {x}" " d"\n') == ["c {} d"]
