"""Hatch build hook: adds the commit hash and, optionally, compiled modules to a distribution.

The commit appears in ``quorate --version``, the log and the metrics (``quorate.build_info``). To
compile the modules with mypyc:

    HATCH_BUILD_HOOK_ENABLE_CUSTOM=true pip install '.[fast]'

This needs a C compiler, Python's headers and about a minute. The wheel also contains the sources;
``src/quorate/sources.py`` selects which run. In a checkout, use ``make compiled``.
"""

from __future__ import annotations

import os
import shutil
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import chdir
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

PACKAGES = ("consensus", "protocol", "replication", "service", "storage", "tree")
"""Packages whose modules are all compiled."""

NODE = (
    *("client_listener", "driver", "admin/measures", "disk/latency_watch", "disk/log_thread"),
    *("peers/link", "peers/network", "peers/write_now"),
)
"""Modules of ``node/`` on the request path; the others run rarely."""

COMPILE_VARIABLE = "HATCH_BUILD_HOOK_ENABLE_CUSTOM"
COMPILERS = ["mypy>=2.0", "setuptools>=70"]

OPTIMISATION = "1"
"""C optimisation level. Level 2 compiles 50 % longer, and its code is larger and no faster."""


class BuildHook(BuildHookInterface[Any]):
    """Adds the commit to wheels and source archives, and compiled modules to wheels."""

    def dependencies(self) -> list[str]:
        """What the build needs beside hatchling."""
        return COMPILERS if self._compiles() else []

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Called by hatchling before it packs the distribution."""
        self._place = Path(tempfile.mkdtemp(prefix="quorate-"))
        if version == "editable":
            return
        source = Path(self.root, "src")
        try:
            files = _note_commit(source, self._place)
            if self._compiles():
                files += [_note_sources(source, self._place), *_compile(source, self._place)]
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


def _modules(source: Path) -> list[str]:
    package = source / "quorate"
    found = [path for name in PACKAGES for path in (package / name).rglob("*.py")]
    found += [package / "node" / f"{name}.py" for name in NODE]
    return sorted(str(path.relative_to(source)) for path in found if path.name != "__init__.py")


def _note_commit(source: Path, place: Path) -> list[Path]:
    """Write the commit file, if the commit is known and the file does not exist yet."""
    sys.path.insert(0, str(source))
    from quorate.build_info import COMMIT_FILE, newest_commit  # noqa: PLC0415 - not installed yet

    commit = newest_commit(source.parent)
    if not commit or (source / "quorate" / COMMIT_FILE).exists():
        return []
    note = place / "lib" / "quorate" / COMMIT_FILE
    note.parent.mkdir(parents=True)
    note.write_text(f"{commit}\n", encoding="utf-8")
    return [note]


def _note_sources(source: Path, place: Path) -> Path:
    """Write the manifest of sources before compiling, so that concurrent edits are detected."""
    from quorate.sources import MANIFEST, describe_source  # noqa: PLC0415 - not installed yet

    note = place / "lib" / "quorate" / MANIFEST
    note.parent.mkdir(parents=True, exist_ok=True)
    names = [module.removeprefix("quorate/") for module in _modules(source)]
    note.write_text("".join(map(describe_source, names)))
    return note


def _compile(source: Path, place: Path) -> list[Path]:
    """Compile the modules below ``source`` into ``place``/lib; returns the libraries."""
    from mypyc.build import mypycify  # noqa: PLC0415 - only there when the hook is enabled
    from setuptools._distutils import ccompiler, sysconfig  # noqa: PLC0415

    with chdir(source):
        extensions = mypycify(
            ["--config-file=", f"--cache-dir={place / 'cache'}", *_modules(source)],
            opt_level=OPTIMISATION,
            debug_level="0",
            multi_file=True,  # allows compiling in parallel
            target_dir=str(place / "c"),
            group_name="quorate",
        )
    compiler = ccompiler.new_compiler()
    sysconfig.customize_compiler(compiler)
    headers = sysconfig.get_python_inc()

    def compile_one(job: tuple[str, Any]) -> list[str]:
        unit, extension = job
        return compiler.compile(
            [unit],
            output_dir=str(place / "o"),
            include_dirs=[*extension.include_dirs, headers],
            extra_postargs=extension.extra_compile_args,
        )

    jobs = {unit: extension for extension in extensions for unit in extension.sources}
    with ThreadPoolExecutor(os.cpu_count()) as workers:
        objects = dict(zip(jobs, workers.map(compile_one, jobs.items()), strict=True))
    libraries = []
    for extension in extensions:
        library = place / "lib" / Path(*extension.name.split("."))
        library = library.with_name(library.name + sysconfig.get_config_var("EXT_SUFFIX"))
        parts = [part for unit in extension.sources for part in objects[unit]]
        compiler.link_shared_object(parts, str(library))
        libraries.append(library)
    return libraries
