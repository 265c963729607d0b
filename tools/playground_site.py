"""Builds the playground as static files (docs/learning/playground.md).

    python tools/playground_site.py OUT

The page is made of ``tools/playground/`` and the run page's assets. Pyodide is fetched once with
``npm pack``, so from the registry that npm is configured for, and kept in ``build/pyodide``.
"""

import argparse
import json
import shutil
import subprocess
import sys
import tarfile
import tempfile
import zipfile
from base64 import b64encode
from hashlib import sha256
from pathlib import Path
from string import Template
from typing import Any

from quorate.compiling.sources import use_sources

ROOT = Path(__file__).resolve().parents[1]
PAGE = ROOT / "tools" / "playground"
CACHE = ROOT / "build" / "pyodide"
VERSION = "314.0.8"
SHA256 = "9a52704e0ae5b07aaacb8e4fed9f1658e8024694a078695ea45ac79dee4cefcb"
"""Of npm's archive of that version."""

_MODULES = {"pyodide.mjs": "pyodide.js", "pyodide.asm.mjs": "pyodide.asm.js"}
"""Renamed, because browsers refuse modules from servers that do not know ``.mjs``."""
_DATA = ("pyodide.asm.wasm", "python_stdlib.zip", "pyodide-lock.json")
_FETCH_SECONDS = 180
_LICENSES = f"""\
The folder pyodide-{VERSION} holds unchanged files of Pyodide {VERSION}, by the Pyodide contributors
and Mozilla. They are subject to the Mozilla Public License 2.0: https://mozilla.org/MPL/2.0/
Their source is at https://github.com/pyodide/pyodide

Pyodide contains CPython, Copyright (c) 2001 Python Software Foundation; All Rights Reserved,
under the Python Software Foundation License 2: https://docs.python.org/3/license.html

All other files are part of quorate, under the licence that follows.

"""


class PyodideMissingError(Exception):
    """Pyodide cannot be had; the text says what to do."""


def pyodide_archive(cache: Path = CACHE) -> Path:
    """The checked archive, which is fetched unless the cache has it."""
    archive = cache / f"pyodide-{VERSION}.tgz"
    if archive.exists() and _hash(archive) == SHA256:
        return archive
    advice = f"Run `npm pack pyodide@{VERSION}` where that works, and put the file into {cache}."
    if (npm := shutil.which("npm")) is None:
        raise PyodideMissingError(f"npm, which fetches Pyodide, is not installed. {advice}")
    print(f"fetching Pyodide {VERSION} with npm, 6.5 MB", file=sys.stderr)  # noqa: T201
    cache.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=cache) as place:
        command = [npm, "pack", f"pyodide@{VERSION}", "--ignore-scripts", "--loglevel=error"]
        try:
            subprocess.run(
                command, cwd=place, check=True, stdout=subprocess.DEVNULL, timeout=_FETCH_SECONDS
            )
        except subprocess.CalledProcessError, subprocess.TimeoutExpired:
            raise PyodideMissingError(f"npm cannot fetch Pyodide. {advice}") from None
        fetched = Path(place, archive.name)
        if (found := _hash(fetched)) != SHA256:
            raise PyodideMissingError(
                f"npm fetched a Pyodide with the SHA-256 {found}, not {SHA256}. {advice}"
            )
        return fetched.replace(archive)


def _hash(path: Path) -> str:
    return sha256(path.read_bytes()).hexdigest()


def _unpack(archive: Path, folder: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    with tarfile.open(archive) as packed:
        for name in (*_MODULES, *_DATA, "package.json"):
            file = packed.extractfile(f"package/{name}")
            assert file is not None
            (folder / _MODULES.get(name, name)).write_bytes(file.read())


def loaded_files() -> dict[str, Path]:
    """The bridge, and each part of quorate that running all stories has imported."""
    package = ROOT / "src" / "quorate"
    files = {"bridge.py": PAGE / "bridge.py"}
    for file in sorted(package.rglob("*.py")):
        names = file.relative_to(package.parent).with_suffix("").parts
        part = ".".join(names[: 3 if names[1] == "lab" else 2])
        if part.removesuffix(".__init__") in sys.modules:
            files[file.relative_to(package.parent).as_posix()] = file
    return files


def _pack_sources(path: Path) -> None:
    with zipfile.ZipFile(path, "w") as packed:
        for name, file in loaded_files().items():  # without dates: equal sources, equal file
            packed.writestr(zipfile.ZipInfo(name), file.read_bytes(), zipfile.ZIP_DEFLATED)


def _page(menu: dict[str, Any], *, has_manual: bool) -> str:
    from quorate.runpage.page import script_with, shared_parts  # late: see main

    def read(name: str) -> str:
        return (PAGE / name).read_text(encoding="utf-8")

    script = script_with(*map(read, ("setup.js", "board.js", "tasks.js", "playground.js")))
    return Template(read("index.html")).substitute(
        shared_parts(),
        own_style=read("playground.css"),
        manual='<a href="../learning/playground.html">Manual</a>' * has_manual,
        menu=json.dumps(menu).replace("<", "\\u003c"),
        script=script,
        script_hash=b64encode(sha256(script.encode()).digest()).decode(),
    )


def build(out: Path) -> None:
    """Write the playground into a folder; other files in it stay."""
    from quorate.lab.lessons.playground import menu  # late: see main

    pyodide, sources, worker = out / f"pyodide-{VERSION}", out / "quorate.zip", out / "worker.js"
    _unpack(pyodide_archive(), pyodide)
    choices = menu()
    _pack_sources(sources)
    shutil.copyfile(PAGE / worker.name, worker)
    # A browser must not take these from its cache for a newer page.
    worker_url, sources_url = (f"{it.name}?{_hash(it)[:12]}" for it in (worker, sources))
    downloads = {f"{pyodide.name}/{it}": pyodide / it for it in (*_MODULES.values(), *_DATA)}
    downloads[sources_url] = sources
    choices["files"] = {
        "worker": worker_url,
        "sources": sources_url,
        "pyodide": pyodide.name,
        "sizes": {url: file.stat().st_size for url, file in downloads.items()},
    }
    page = _page(choices, has_manual=(out.parent / "learning/playground.html").exists())
    (out / "index.html").write_text(page, encoding="utf-8")
    (out / "LICENSES.txt").write_text(_LICENSES + (ROOT / "LICENSE").read_text())


def main() -> None:
    """Build it; exit with 3 if Pyodide cannot be had."""
    parser = argparse.ArgumentParser(description="Build the playground as static files.")
    parser.add_argument("out", type=Path, metavar="OUT", help="the folder to write")
    out = parser.parse_args().out
    use_sources()  # before the stories are imported: their mutants cannot change compiled modules
    try:
        build(out)
    except PyodideMissingError as error:
        parser.exit(3, f"{error}\n")
    except OSError as error:
        parser.exit(1, f"the playground cannot be written: {error}\n")


if __name__ == "__main__":
    main()
