"""Identifies the code that decides a verdict: quorate's sources, and the user's modules.

A journal and a remote worker are of use only if their code is the caller's.
"""

import ast
import importlib.util
import json
import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from hashlib import sha256
from importlib.machinery import FileFinder, ModuleSpec, SourceFileLoader
from pathlib import Path
from typing import NamedTuple

from quorate.compiling.sources import PACKAGE
from quorate.errors import UsageError
from quorate.lab.campaigns.tracebacks import LIBRARIES

CODE_BYTES_MAX = 8 << 20
_HASH_DIGITS = 12


@cache
def quorate_hash() -> str:
    """Of quorate's sources. It is the same in a checkout and in a wheel, compiled or not."""
    found = {
        path.relative_to(PACKAGE).as_posix(): _text(path)
        for path in Path(PACKAGE).rglob("*.py")
        if path.name.startswith("__") or not path.name.startswith(("_", "."))  # not of a build
    }
    return _hash(found)


class UserCode(NamedTuple):
    """The module of a user's state machine, and the user's other modules that it imports.

    Attributes:
        files: the text of each, by its path below a directory on the module path.
        is_installed: whether the state machine's module is part of an installed package.
        roots: those directories.
    """

    files: dict[str, str]
    is_installed: bool = False
    roots: tuple[str, ...] = ()

    @property
    def hash(self) -> str:
        """Of the files; empty if there is none."""
        return _hash(self.files) if self.files else ""

    def is_here(self) -> bool:
        """Whether this machine has these very files at their paths."""
        return all(
            any(_has(Path(root, name), text) for root in self.roots)
            for name, text in self.files.items()
        )


def user_code(state_machine: str | None) -> UserCode:
    """Follow the imports of ``MODULE:NAME`` or ``FILE.py:NAME``, which has been loaded.

    The sources are read, because ``sys.modules`` lacks what a function imports when it is called.

    Raises:
        UsageError: the files are too large.
    """
    if not state_machine:
        return UserCode({})
    where = state_machine.rpartition(":")[0]
    module = Path(where).stem if where.endswith(".py") else where
    names, seen, files, size = [module], {module}, dict[str, str](), 0
    roots: dict[str, None] = {}
    for name in names:
        spec = _spec(name)
        if spec is None or not spec.origin or not spec.origin.endswith(".py"):
            continue
        top = name.partition(".")[0]
        if top == "quorate" or (_is_installed(spec) and top != module.partition(".")[0]):
            continue
        size += Path(spec.origin).stat().st_size
        if size > CODE_BYTES_MAX:
            raise UsageError(
                f"{where} and its imports have more than {CODE_BYTES_MAX >> 20} MiB of source; "
                "install the libraries among them as packages"
            )
        is_package = spec.submodule_search_locations is not None
        path = name.replace(".", "/") + ("/__init__.py" if is_package else ".py")
        files[path] = _text(Path(spec.origin))
        roots[str(Path(spec.origin).absolute().parents[path.count("/")])] = None
        for other in (name.rpartition(".")[0], *_imports(files[path], spec.parent or "")):
            parts = other.split(".")
            new = {".".join(parts[: at + 1]) for at in range(len(parts))} - seen
            names += new
            seen |= new
    return UserCode(files, not where.endswith(".py") and _is_installed(_spec(module)), (*roots,))


def _spec(name: str) -> ModuleSpec | None:
    """Where a module is, without running the packages above it."""
    if name in sys.modules:
        return getattr(sys.modules[name], "__spec__", None)
    parent = name.rpartition(".")[0]
    with suppress(ImportError, ValueError):
        if not parent:
            return importlib.util.find_spec(name)
        above = _spec(parent)
        for directory in (above and above.submodule_search_locations) or ():
            # Not PathFinder: for a namespace package it needs the parent in sys.modules.
            if found := FileFinder(directory, (SourceFileLoader, [".py"])).find_spec(name):
                return found
    return None


def _is_installed(spec: ModuleSpec | None) -> bool:
    file = spec.origin or "" if spec else ""
    return file.startswith(LIBRARIES) or not {"site-packages", "dist-packages"}.isdisjoint(
        Path(file).parts
    )


def _imports(text: str, package: str) -> Iterator[str]:
    """The names in a source that may be modules."""
    with suppress(SyntaxError, ValueError):  # whoever imports the file reports that
        for node in ast.walk(ast.parse(text.encode("latin-1"))):
            match node:
                case ast.Import(names):
                    yield from (each.name for each in names)
                case ast.ImportFrom(module, names, level):
                    with suppress(ImportError):
                        base = importlib.util.resolve_name("." * level + (module or ""), package)
                        yield from (f"{base}.{each.name}" for each in names)
                case ast.Call(
                    ast.Name("import_module") | ast.Attribute(_, "import_module"),
                    [ast.Constant(str(name)), *rest],
                ):
                    anchor = getattr(rest[0], "value", None) if rest else None
                    with suppress(ImportError):
                        yield importlib.util.resolve_name(
                            name, anchor if isinstance(anchor, str) else package
                        )


def _has(path: Path, text: str) -> bool:
    try:
        return _text(path) == text
    except OSError:
        return False


def _text(path: Path) -> str:
    """Latin-1 keeps the bytes of any encoding. Git on Windows changes the ends of lines."""
    return path.read_text("latin-1")


def _hash(files: dict[str, str]) -> str:
    return sha256(json.dumps(files, sort_keys=True).encode()).hexdigest()[:_HASH_DIGITS]
