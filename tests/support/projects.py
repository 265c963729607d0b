"""Small Python projects in a temporary directory, imported into the test's own process."""

import importlib
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from textwrap import dedent
from typing import Any


def write_project(root: Path, files: Mapping[str, str]) -> None:
    """Write files, by their paths below ``root``."""
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(dedent(text))


@contextmanager
def imported(root: Path, files: Mapping[str, str], name: str, *paths: Path) -> Iterator[Any]:
    """Write a project and import ``module:Class`` from it; forget its modules afterwards."""
    write_project(root, files)
    path, wrote_bytecode = sys.path.copy(), sys.dont_write_bytecode
    sys.path += map(str, (root, *paths))
    sys.dont_write_bytecode = True
    importlib.invalidate_caches()
    before = set(sys.modules)
    module, _, cls = name.partition(":")
    try:
        yield getattr(importlib.import_module(module), cls)
    finally:
        for key in sys.modules.keys() - before:
            found = vars(sys.modules[key])
            place = f"{found.get('__file__')} {found.get('__path__')!r}"
            if str(root) in place and not key.startswith("_kept"):
                del sys.modules[key]
        sys.path[:], sys.dont_write_bytecode = path, wrote_bytecode
