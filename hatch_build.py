"""Hatch build hook: adds the commit hash and, optionally, compiled modules to a distribution.

The commit appears in ``quorate --version``, the log and the metrics (``build_info.py``). To
compile the modules with mypyc:

    HATCH_BUILD_HOOK_ENABLE_CUSTOM=true pip install '.[fast]'

This needs a C compiler, Python's headers and a few minutes. The wheel also contains the sources;
``src/quorate/compiling/sources.py`` selects which run. ``make wheel`` builds such a wheel.
"""

from __future__ import annotations

import os
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

# pip runs this file before it reads requires-python, and an old Python cannot parse the sources.
if sys.version_info < (3, 15):
    sys.exit(f"error: quorate needs Python 3.15 or newer, and this is {sys.version.split()[0]}")

sys.path.insert(0, str(Path(__file__).parent / "src"))  # quorate is not installed yet

from quorate.compiling import sources
from quorate.compiling.build import TOOLS, build
from quorate.compiling.build_info import COMMIT_FILE, newest_commit

COMPILE_VARIABLE = "HATCH_BUILD_HOOK_ENABLE_CUSTOM"


class BuildHook(BuildHookInterface[Any]):
    """Adds the commit to wheels and source archives, and compiled modules to wheels."""

    def dependencies(self) -> list[str]:
        """What the build needs beside hatchling."""
        return list(TOOLS) if self._compiles() and not sources.fits() else []

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Called by hatchling before it packs the distribution."""
        self._place = Path(tempfile.mkdtemp(prefix="quorate-"))
        if version == "editable":
            return
        source = Path(self.root, "src")
        try:
            files = _note_commit(source, self._place)
            if self._compiles():
                files += _compiled_files(self._place)
                build_data["pure_python"] = False
                build_data["infer_tag"] = True
        except BaseException:
            shutil.rmtree(self._place)
            raise
        above = "" if self.target_name == "wheel" else "src/"
        for file in files:
            target = file.relative_to(self._place / "lib")
            build_data["force_include"][str(file)] = f"{above}{target}"

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """Called by hatchling when the distribution is packed."""
        shutil.rmtree(self._place)

    def _compiles(self) -> bool:
        return self.target_name == "wheel" and os.environ.get(COMPILE_VARIABLE) in ("1", "true")


def _note_commit(source: Path, place: Path) -> list[Path]:
    """Write the commit file, if the commit is known and the file does not exist yet."""
    commit = newest_commit(source.parent)
    if not commit or (source / "quorate" / COMMIT_FILE).exists():
        return []
    note = place / "lib" / "quorate" / COMMIT_FILE
    note.parent.mkdir(parents=True)
    note.write_text(f"{commit}\n", encoding="utf-8")
    return [note]


def _compiled_files(place: Path) -> list[Path]:
    """Put compiled modules into ``place``/lib: those of the checkout if they are up to date."""
    made = Path(sources.COMPILED) if sources.fits() else build(place)
    shutil.copytree(made, place / "lib", dirs_exist_ok=True)
    files = (path for path in made.rglob("*") if path.is_file() and path.name != sources.CHECKSUMS)
    return [place / "lib" / path.relative_to(made) for path in files]
