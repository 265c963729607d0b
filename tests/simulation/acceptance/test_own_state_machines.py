"""RF-2: any Python object replicates that can apply, copy and compare itself.

The two are Rafter's examples: one that answers what it is told, and one that keeps tables.
"""

import json
from collections.abc import Iterable, Iterator
from typing import Any
from zlib import crc32

import pytest

NAMES = ("fish", "birds")


class Echo:
    """Keeps nothing but a count, and answers what it was told."""

    def __init__(self) -> None:
        self.state: Any = 0

    def apply(self, payload: bytes, _context: Any) -> str:
        self.state += 1
        return payload.decode()

    def snapshot(self) -> Iterator[bytes]:
        return iter([json.dumps(self.state, sort_keys=True).encode()])

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.state = json.loads(b"".join(chunks))

    def digest(self) -> int:
        return crc32(json.dumps(self.state, sort_keys=True).encode())


class Tables(Echo):
    """Tables of keys and values."""

    def __init__(self) -> None:
        self.state = {}

    def apply(self, payload: bytes, _context: Any) -> str:
        word, table, *rest = payload.decode().split()
        tables: dict[str, dict[str, str]] = self.state
        if word == "new":
            return "exists" if tables.setdefault(table, {}) else "ok"
        if table not in tables:
            return "no such table"
        if word == "put":
            tables[table][rest[0]] = rest[1]
        elif word == "delete" and rest:
            tables[table].pop(rest[0], None)
        elif word == "delete":
            del tables[table]
        elif word == "get":
            return tables[table].get(rest[0], "nothing")
        return "ok"


def a_word(rng: Any) -> bytes:
    return b"word %d" % rng.draw(1000)


def a_request(rng: Any) -> bytes:
    table, key = rng.pick(NAMES), f"k{rng.draw(5)}"
    words = (f"new {table}", f"put {table} {key} {rng.draw(100)}", f"get {table} {key}",
             f"delete {table} {key}", f"delete {table}")  # fmt: skip
    return rng.pick(words).encode()


@pytest.mark.long
def test_rf_2_an_object_that_echoes_is_replicated(quorate_cluster: Any) -> None:
    """RF-2: three callbacks and a digest are all it takes, under every fault."""
    quorate_cluster.check(Echo, commands=a_word, seeds=4, duration="4s")


@pytest.mark.long
def test_rf_2_an_object_that_keeps_tables_is_replicated(quorate_cluster: Any) -> None:
    """RF-2: the same for a small database."""
    quorate_cluster.check(Tables, commands=a_request, seeds=4, duration="4s")
