"""What the tidy rules look at: one Python file, parsed, with its place in the project.

Rules are functions from a ``Source`` to a list of ``Finding``; they read no files themselves, so
each is tested with a few lines of planted text (``test_rules_can_fail.py``).
"""

import ast
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property

from support import ROOT

PURE_PACKAGES = (
    *("consensus", "replication", "service", "tree"),
    *("cluster", "protocol", "checking"),
)
"""Packages in which everything that decides anything lives: no clock, I/O, randomness, threads."""

PURE_FOLDERS = ("src/quorate/client/core/", "src/quorate/actors/core/")
"""Parts of other packages that keep the same rules."""


@dataclass(frozen=True)
class Finding:
    """One broken rule at one line."""

    path: str
    line: int
    message: str

    def __str__(self) -> str:
        return f"{self.path}:{self.line}: {self.message}"


@dataclass(frozen=True)
class Source:
    """A Python file; ``path`` is relative to the repository, with forward slashes."""

    path: str
    text: str
    tree: ast.Module

    @classmethod
    def parse(cls, path: str, text: str) -> Source:
        return cls(path, text, ast.parse(text))

    @cached_property
    def nodes(self) -> list[ast.AST]:
        return list(ast.walk(self.tree))

    @cached_property
    def statements(self) -> list[ast.AST]:
        """All nodes but expressions and their parts, which are most of a tree."""
        found: list[ast.AST] = [self.tree]
        for node in found:
            for block in ("body", "orelse", "finalbody", "handlers", "cases"):
                found += getattr(node, block, ())
        return found

    @property
    def package(self) -> str:
        """Package (``consensus``, ``node`` ...); "" outside and at the top of src."""
        parts = self.path.split("/")
        return parts[2] if parts[:2] == ["src", "quorate"] and len(parts) > 3 else ""

    @property
    def is_pure(self) -> bool:
        return self.package in PURE_PACKAGES or self.path.startswith(PURE_FOLDERS)

    @property
    def is_src(self) -> bool:
        return self.path.startswith("src/")

    def find(self, node: ast.AST | int, message: str) -> Finding:
        line = node if isinstance(node, int) else getattr(node, "lineno", 1)
        return Finding(self.path, line, message)


def tracked_files() -> list[str]:
    """Every file that git tracks or would add: what a reader of the repository sees.

    In an unpacked archive, where there is no git to ask: every file outside hidden directories.
    """
    if (ROOT / ".git").exists():
        command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
        out = subprocess.run(command, cwd=ROOT, check=True, capture_output=True).stdout
        names = {name for name in out.decode().split("\0") if name}
    else:
        paths = (path.relative_to(ROOT) for path in ROOT.rglob("*"))
        skipped = ("__pycache__", "quorate-data")
        names = {
            path.as_posix()
            for path in paths
            if not any(part.startswith(".") or part in skipped for part in path.parts[:-1])
        }
    return sorted(name for name in names if (ROOT / name).is_file())


def python_sources(folder: str = "") -> Iterator[Source]:
    """All Python files of the repository, or of one of its folders, parsed one at a time."""
    return (
        Source.parse(name, (ROOT / name).read_text(encoding="utf-8"))
        for name in tracked_files()
        if name.startswith(folder) and name.endswith(".py")
    )
