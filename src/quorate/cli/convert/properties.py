"""Reads Java properties files, the format of ``zoo.cfg``."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from quorate.user_files import read_text

FILE_BYTES_MAX: Final = 1 << 20

_PROPERTY: Final = re.compile(r"((?:\\.|[^\\=:\s])*)\s*[=:]?(.*)")
_ESCAPE: Final = re.compile(r"\\(u[0-9a-fA-F]{4}|.)")
_CONTROLS: Final = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}


def read_properties(path: Path) -> dict[str, str]:
    """Those of a file.

    Raises:
        OSError: it cannot be read.
        UsageError: it is too large, or not UTF-8.
    """
    return parse_properties(read_text(path, FILE_BYTES_MAX, str(path)))


def parse_properties(text: str) -> dict[str, str]:
    """Values by key, stripped as ZooKeeper strips them; the last line with a key counts."""
    found = (_PROPERTY.match(line) for line in _logical_lines(text))
    return {_unescape(each[1]): _unescape(each[2]).strip() for each in found if each and each[1]}


def _logical_lines(text: str) -> Iterator[str]:
    """Lines without comments; an odd number of backslashes at the end continues a line."""
    parts: list[str] = []
    for line in (*re.split(r"\r\n?|\n", text), ""):
        line = line.lstrip()
        if not parts and line.startswith(("#", "!")):
            continue
        if (len(line) - len(line.rstrip("\\"))) % 2:
            parts.append(line[:-1])
        else:
            yield "".join(parts) + line
            parts = []


def _unescape(text: str) -> str:
    def character(escape: re.Match[str]) -> str:
        name = escape[1]
        return chr(int(name[1:], 16)) if len(name) > 1 else _CONTROLS.get(name, name)

    # Java's escapes are UTF-16 units: two of them may form one character.
    return (
        _ESCAPE.sub(character, text).encode("utf-16", "surrogatepass").decode("utf-16", "replace")
    )
