"""Import hooks that select compiled modules or Python sources.

``hatch_build.py`` compiles the modules on the request path with mypyc. Both forms exist in:

* an installed wheel, where Python prefers a compiled module to the source beside it;
* a checkout, where ``deploy/compile_modules.py`` puts them in ``build/compiled``. They are used
  only while they match the sources, so edits take effect. A process decides once, at start-up.

``QUORATE_PURE=1`` forces the sources: for profiling, debugging, or monkeypatching, which compiled
classes do not allow. Every import of quorate loads this module, so it imports very little.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from importlib.machinery import (
    EXTENSION_SUFFIXES,
    SOURCE_SUFFIXES,
    ExtensionFileLoader,
    FileFinder,
    ModuleSpec,
    SourceFileLoader,
)
from types import ModuleType

VARIABLE = "QUORATE_PURE"
LIBRARY = "quorate__mypyc"
"""The shared library with all compiled code; the individual modules are shims."""
MANIFEST = "made-of.txt"
"""Manifest beside the compiled modules: size, mtime and name of each source."""

_HERE = os.path.dirname(__file__)
COMPILED = os.path.join(os.path.dirname(os.path.dirname(_HERE)), "build", "compiled")
"""Where a checkout has its compiled modules."""


def choose() -> None:
    """Install the import hook; called on package import, before any other submodule loads."""
    if os.environ.get(VARIABLE):
        use_sources()
    elif fits():
        sys.meta_path.insert(0, _CompiledFinder(COMPILED))


def use_sources() -> None:
    """Import no compiled module from here on."""
    sys.meta_path.insert(0, _SourceFinder())


def is_compiled() -> bool:
    """Whether this process runs compiled modules."""
    from quorate.consensus import entry  # noqa: PLC0415 - the package is being imported above

    return not str(entry.__file__).endswith(".py")


def reexec_with_sources() -> None:
    """Re-execute this process with the sources if it runs compiled modules."""
    if is_compiled():
        os.environ[VARIABLE] = "1"
        os.execv(sys.executable, sys.orig_argv)  # noqa: S606 - its own command line


def describe_source(name: str) -> str:
    """A line of ``MANIFEST`` for the module in this file of the package."""
    now = os.stat(f"{_HERE}/{name}")
    return f"{now.st_size} {now.st_mtime_ns} {name}\n"


def fits() -> bool:
    """Whether this checkout has compiled modules that match the current sources."""
    try:
        with open(os.path.join(COMPILED, "quorate", MANIFEST), encoding="utf-8") as lines:
            return all(line == describe_source(line.split(" ", 2)[2].rstrip()) for line in lines)
    except (OSError, IndexError):
        return False


class _SourceFinder:
    """Finds modules of quorate, but no compiled ones."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        for place in path or () if fullname.startswith("quorate.") else ():
            finder = FileFinder(place, (SourceFileLoader, SOURCE_SUFFIXES))
            if (found := finder.find_spec(fullname, target)) is not None:
                return found
        return None


class _CompiledFinder:
    """Finds compiled modules in a separate directory; ignores packages and other modules."""

    def __init__(self, place: str) -> None:
        self._place = place

    def find_spec(
        self,
        fullname: str,
        path: Sequence[str] | None,  # noqa: ARG002 - importlib's signature
        target: ModuleType | None = None,
    ) -> ModuleSpec | None:
        if fullname != LIBRARY and not fullname.startswith("quorate."):
            return None
        place = os.path.join(self._place, *fullname.split(".")[:-1])
        finder = FileFinder(place, (ExtensionFileLoader, EXTENSION_SUFFIXES))
        found = finder.find_spec(fullname, target)
        return found if found is not None and found.loader is not None else None  # skip packages
