"""Import hooks that select compiled modules or Python sources.

``compiling/`` compiles the modules on the request path with mypyc. The result is in one of:

* a compiled wheel, where Python prefers a compiled module to the source beside it;
* ``COMPILED``, where ``quorate compile`` puts it. It is used only while it matches the sources and
  the interpreter, so edits and upgrades take effect. A process decides once, at start-up.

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
from zlib import crc32

VARIABLE = "QUORATE_PURE"
LIBRARY = "quorate__mypyc"
"""The shared library with all compiled code; the individual modules are shims."""
MANIFEST = "made-of.txt"
"""Manifest beside the compiled modules: checksum and name of each source that shaped them."""

COMPILED_PARTS = (
    *("consensus", "protocol", "replication", "service", "storage", "tree"),
    *("node/client_listener", "node/driver", "node/admin/measures"),
    *("node/disk/latency_watch", "node/disk/log_thread"),
    *("node/peers/link", "node/peers/network", "node/peers/write_now"),
    *("node/recording/credentials", "node/recording/recorded_server", "node/recording/tape"),
)
"""The packages and modules on the request path."""
INTERPRETED_PARTS = (
    *("consensus/paxos", "consensus/study", "consensus/zab"),
    "replication/state_machine",
)
"""Exceptions within them."""

PACKAGE = os.path.dirname(__file__)
_ROOT = os.path.dirname(os.path.dirname(PACKAGE))
IS_CHECKOUT = os.path.isfile(os.path.join(_ROOT, "hatch_build.py"))
BUILD = os.path.join(_ROOT, "build") if IS_CHECKOUT else f"{PACKAGE}.build"
"""Beside an installed package, not in a home directory: a service runs as another user."""
COMPILED = os.path.join(BUILD, "compiled")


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


def describe_source(name: str, package: str = PACKAGE) -> str:
    """A line of ``MANIFEST`` for this file. File times would not survive a container image."""
    with open(f"{package}/{name}", "rb", buffering=0) as file:
        data = file.read()
    return f"{len(data)} {crc32(data)} {name}\n"


def fits() -> bool:
    """Whether ``COMPILED`` holds modules for this interpreter that match the current sources."""
    if not os.path.exists(os.path.join(COMPILED, LIBRARY + EXTENSION_SUFFIXES[0])):
        return False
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
