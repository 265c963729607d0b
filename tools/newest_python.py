"""Installs quorate, compiled, on the newest CPython that can be had, for ``test_installed.py``.

    python tools/newest_python.py

The interpreter comes from conda-forge if micromamba is on the PATH, else from uv, else from this
machine. Only final releases count. A failure on a version that pyproject.toml names is an error;
after one on a newer version, the next older one is tried, which the last line notes. Everything is
kept in ``build/newest-python``; remove that to look for a newer interpreter. Nothing is done while
the installation matches the sources.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
PLACE = ROOT / "build" / "newest-python"
INSTALLATION = PLACE / "installation"
"""The virtual environment with the compiled wheel."""
FINISHED = INSTALLATION / "pyproject.toml"
"""A copy of what the installation was made from; written last."""

_TOOLS = PLACE / "tools"
_COPY = PLACE / "checkout"  # has a build/compiled of its own
_WHEEL_INPUTS = ("pyproject.toml", "hatch_build.py", "README.md", "LICENSE")
_CONDA_FORGE = ("--override-channels", "--channel", "conda-forge")

# Run by the new interpreter. Unoptimised C compiles several times faster, and calls the
# interpreter in the same ways.
_COMPILE = """
import pathlib, shutil, subprocess, sys, tempfile
from quorate.compiling import sources
from quorate.compiling import build

if not sources.fits():
    subprocess.run([sys.executable, "-m", "pip", "install", "--quiet", *build.TOOLS], check=True)
    build.OPTIMISATION = "0"
    with tempfile.TemporaryDirectory() as place:
        result = build.build(pathlib.Path(place))
        shutil.rmtree(sources.COMPILED, ignore_errors=True)
        shutil.copytree(result, sources.COMPILED)
"""

Version = tuple[int, ...]
Offer = tuple[str, Callable[[], str]]
"""A version, and a function that provides that interpreter and returns its path."""


def report(message: str) -> None:
    """Report progress."""
    print(message, flush=True)  # noqa: T201


def run(*command: str | Path, **environ: str) -> str:
    """Return what a command prints; its errors go to the terminal."""
    ignored = ("PYTHONPATH", "QUORATE_PURE")
    environment = {name: text for name, text in os.environ.items() if name not in ignored}
    environment |= {"PIP_DISABLE_PIP_VERSION_CHECK": "1", **environ}
    return subprocess.check_output(command, env=environment, text=True).strip()


# ---- finding an interpreter ---------------------------------------------------------------------


def newest_first(offers: Iterable[Offer]) -> list[Offer]:
    """The last final release of each minor version that is not older than this interpreter's."""
    final: dict[Version, Offer] = {}
    for offer in offers:
        if re.fullmatch(r"\d+\.\d+\.\d+", offer[0]):
            final.setdefault(tuple(map(int, offer[0].split("."))), offer)
    minors = {version[:2]: final[version] for version in sorted(final)}
    return [offer for minor, offer in reversed(minors.items()) if minor >= sys.version_info[:2]]


def _from_conda_forge() -> Iterator[Offer]:
    def provide(version: str) -> str:
        prefix = PLACE / "python"
        create = ("micromamba", "create", "--yes", "--quiet", "--prefix", prefix)
        run(*create, *_CONDA_FORGE, f"python=={version}")
        return str(prefix / "bin" / "python")

    found = json.loads(run("micromamba", "search", "--json", *_CONDA_FORGE, "python>=3.11"))
    for package in found["result"]["pkgs"]:
        yield package["version"], partial(provide, package["version"])


def _from_uv() -> Iterator[Offer]:
    def provide(version: str) -> str:
        directory = str(PLACE / "python")
        run("uv", "python", "install", "--no-bin", version, UV_PYTHON_INSTALL_DIR=directory)
        return run("uv", "python", "find", "--system", version, UV_PYTHON_INSTALL_DIR=directory)

    for build in json.loads(run("uv", "python", "list", "--output-format", "json")):
        if build["implementation"] == "cpython" and build["variant"] == "default":
            yield build["version"], partial(provide, build["version"])


def _from_this_machine() -> Iterator[Offer]:
    pyenv = Path(os.environ.get("PYENV_ROOT") or Path.home() / ".pyenv")
    places = [*map(Path, os.get_exec_path()), *pyenv.glob("versions/*/bin")]
    files = [file for place in places for file in place.glob("python3.??")]
    for file in [Path(sys.executable), *(file for file in files if os.access(file, os.X_OK))]:
        asked = subprocess.run([file, "--version"], capture_output=True, text=True, check=False)
        yield asked.stdout.strip().removeprefix("Python "), partial(str, file)


def offers() -> list[Offer]:
    """The interpreters to try; of two equal ones, the one that needs no download."""
    found = list(_from_this_machine())
    for program, source in (("micromamba", _from_conda_forge), ("uv", _from_uv)):
        if shutil.which(program):
            try:
                return newest_first([*found, *source()])
            except subprocess.CalledProcessError:
                report(f"{program} cannot list interpreters")
    return newest_first(found)


# ---- installing ---------------------------------------------------------------------------------


def differences(package: Path, sources: Path = ROOT / "src" / "quorate") -> list[str]:
    """The files in which an installed package differs from the sources."""

    def contents(top: Path) -> set[tuple[str, bytes]]:
        files = (path for path in top.rglob("*") if path.is_file())
        return {
            (str(file.relative_to(top)), file.read_bytes())
            for file in files
            if "__pycache__" not in file.parts
            and file.suffix != ".so"
            and file.name not in ("made-of.txt", "commit.txt")  # added by the build
        }

    return sorted({name for name, _ in contents(package) ^ contents(sources)})


def package_in(environment: Path) -> Path:
    """Where quorate is in a virtual environment."""
    return next(environment.glob("lib/python3.*/site-packages")) / "quorate"


def is_up_to_date() -> bool:
    """Whether the installation is complete and was made from the current sources."""
    return (
        FINISHED.exists()
        and FINISHED.read_bytes() == (ROOT / "pyproject.toml").read_bytes()
        and not differences(package_in(INSTALLATION))
    )


def install() -> None:
    """Build the wheel from a copy of the sources, and install it in a new environment."""
    shutil.rmtree(INSTALLATION, ignore_errors=True)
    for old in ("src", "dist"):
        shutil.rmtree(_COPY / old, ignore_errors=True)
    shutil.copytree(ROOT / "src", _COPY / "src", ignore=shutil.ignore_patterns("__pycache__"))
    for name in _WHEEL_INPUTS:
        shutil.copy(ROOT / name, _COPY)
    python = _TOOLS / "bin" / "python"
    run(python, "-c", _COMPILE, PYTHONPATH=str(_COPY / "src"))
    pack = (python, "-m", "pip", "wheel", "--quiet", "--no-deps", "--wheel-dir", _COPY / "dist")
    run(*pack, _COPY, HATCH_BUILD_HOOK_ENABLE_CUSTOM="true")
    (wheel,) = (_COPY / "dist").iterdir()
    run(python, "-m", "venv", "--without-pip", INSTALLATION)
    add = (python, "-m", "pip", "--python", INSTALLATION / "bin" / "python", "install", "--quiet")
    run(*add, f"{wheel}[tls]")
    try:
        run(*add, "--only-binary", ":all:", f"{wheel}[fast]")
    except subprocess.CalledProcessError:
        report("the extra 'fast' has no wheels for this Python: nodes run without it")
    shutil.copy(_COPY / "pyproject.toml", FINISHED)


def is_supported(version: str) -> bool:
    """Whether the distribution's classifiers name this Python."""
    minor = version.rpartition(".")[0]
    return f'Python :: {minor}"' in (ROOT / "pyproject.toml").read_text(encoding="utf-8")


def install_on_newest() -> list[str]:
    """Install on the first interpreter that works; return the versions that did not."""
    failed: list[str] = []
    for version, provide in offers():
        report(f"installing quorate on Python {version}")
        shutil.rmtree(PLACE, ignore_errors=True)
        PLACE.mkdir(parents=True)
        try:
            run(provide(), "-m", "venv", _TOOLS)
        except subprocess.CalledProcessError:
            failed.append(version)
            continue
        try:
            install()
        except subprocess.CalledProcessError:
            if is_supported(version):
                sys.exit(f"error: quorate cannot be installed on Python {version}; see above")
            failed.append(version)
        else:
            return failed
    shutil.rmtree(PLACE, ignore_errors=True)
    sys.exit(f"error: quorate cannot be installed on Python {', '.join(failed)}; see above")


def main() -> None:
    """Bring the installation up to date, and print its version."""
    failed = []
    if not (_TOOLS / "bin" / "python").exists():
        failed = install_on_newest()
    elif not is_up_to_date():
        install()
    version = run(INSTALLATION / "bin" / "quorate", "--version").splitlines()[-1]
    note = f"; it failed on Python {', '.join(failed)}, see above" if failed else ""
    report(f"{INSTALLATION.relative_to(ROOT)}: {version}{note}")


if __name__ == "__main__":
    main()
