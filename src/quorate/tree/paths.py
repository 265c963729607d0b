"""Path validation and ancestor lookup. Paths are bytes, exactly as the client sent them.

A path is a dict key. It is validated once, at creation; afterwards a successful lookup proves it
valid. An existing parent proves everything before the last slash, so only the last name is checked
(``writes.create`` handles the exception: the root is a parent that ends in a slash).

The rules are those of ZooKeeper's ``PathUtils``, which works on UTF-16 units: it refuses
surrogates, hence all characters outside the basic plane, and the private use area.
"""

import re
from collections.abc import Mapping
from typing import Final

ROOT: Final = b"/"
SYSTEM: Final = b"/zookeeper"
MACHINES: Final = b"/zookeeper/machines"
CONFIG: Final = b"/zookeeper/config"

_PLAIN: Final = bytes(range(0x20, 0x2E)) + bytes(range(0x30, 0x7F))
"""Printable ASCII except dot and slash: valid anywhere in a name."""

_BYTES_PER_KEY: Final = 1_000
"""Looking up so many bytes of paths takes as long as comparing one key."""

_FORBIDDEN: Final = re.compile(
    r"[\x00-\x1f\x7f-\x9f\ud800-\uf8ff\ufff0-\uffff\U00010000-\U0010ffff/]"
)


def is_valid_name(name: bytes) -> bool:
    """Whether ``name`` is a valid path component."""
    if not name.translate(None, _PLAIN):
        return name != b""
    if name in {b".", b".."}:
        return False
    try:
        text = name.decode()
    except UnicodeDecodeError:
        return False
    return _FORBIDDEN.search(text) is None


def is_valid_path(path: bytes) -> bool:
    """Whether ``path`` is absolute and consists of valid names."""
    if path == b"/":
        return True
    return path.startswith(b"/") and all(map(is_valid_name, path[1:].split(b"/")))


def parent_of(path: bytes) -> bytes:
    """The path of the parent; for ``/`` itself and for paths without a slash ``/`` too."""
    slash = path.rfind(b"/")
    return path[:slash] if slash > 0 else b"/"


def keys_above(path: bytes, known: Mapping[bytes, object]) -> list[bytes]:
    """The keys of the values that ``found_above`` returns."""
    if path.count(b"/") * len(path) > _BYTES_PER_KEY * len(known):
        below = path + b"/"
        keys = [key for key in known if below.startswith(key if key == b"/" else key + b"/")]
        return sorted(keys, key=len, reverse=True)
    levels = [path]
    while path != b"/":
        path = parent_of(path)
        levels.append(path)
    return [each for each in levels if each in known]


def found_above[Value](path: bytes, known: Mapping[bytes, Value]) -> list[Value]:
    """The values in ``known`` for ``path`` and its ancestors, nearest first.

    Usually each level is looked up. With 30,000 levels that would take half a second, so a deep
    path is compared with the keys of ``known`` instead.
    """
    if path.count(b"/") * len(path) > _BYTES_PER_KEY * len(known):
        return [known[key] for key in keys_above(path, known)]
    found = []
    while True:
        value = known.get(path)
        if value is not None:
            found.append(value)
        if path == b"/":
            return found
        path = path[: path.rfind(b"/")] or b"/"
