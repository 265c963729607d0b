"""Histories of other systems whose verdicts are known, and which of them our checker gets wrong.

What a verdict has to be follows from the name: Knossos sorts its data into ``good`` and ``bad``;
Porcupine's key-value logs end in ``-ok`` and ``-bad``; which of its 102 etcd logs are linearizable
is in the table below (``etcd_095.log`` is empty, so unusable: that cluster never started).

The data are public and not part of this repository: ``test_data`` of
https://github.com/anishathalye/porcupine and ``data`` of https://github.com/jepsen-io/knossos.
"""

import re
from collections.abc import Iterable
from pathlib import Path

from quorate.cli.check import Limits, check_file

SUFFIXES = (".edn", ".log", ".txt", ".jsonl")
ETCD_LOG = re.compile(r"etcd_(\d{3})\.log\Z")
ETCD_LINEARIZABLE = frozenset(
    [2, 5, 7, 18, 25, 31, 38, 45, 48, 49, 51, 53, 56, 67, 75, 76, 80, 87, 92, 98, 100, 101, 102]
)
ETCD_EMPTY = 95
MODELS = {"multi-register": "multi-register:0"}  # by directory; its registers begin with 0
LIMITS = Limits(timeout_ms=60_000, memory_bytes=None, configurations=None)


def expected(path: Path) -> str:
    """The verdict that the file has to get; "" when nobody says."""
    etcd = ETCD_LOG.match(path.name)
    if etcd:
        number = int(etcd[1])
        if number == ETCD_EMPTY:
            return "unusable"
        return "linearizable" if number in ETCD_LINEARIZABLE else "not linearizable"
    if path.stem.endswith("-ok") or path.parent.name == "good":
        return "linearizable"
    if path.stem.endswith("-bad") or path.parent.name == "bad":
        return "not linearizable"
    return ""


def histories(directory: str) -> list[Path]:
    """Every history below the directory whose verdict is known."""
    found = Path(directory).rglob("*")
    return sorted(path for path in found if path.suffix in SUFFIXES and expected(path))


def wrong(paths: Iterable[Path]) -> list[tuple[Path, str]]:
    """Check each; those that came out wrong, with their verdict."""
    found = []
    for path in paths:
        model = MODELS.get(path.parent.parent.name, "")
        answer = check_file(str(path), model, "auto", LIMITS).answer
        if answer != expected(path):
            found.append((path, answer))
    return found
