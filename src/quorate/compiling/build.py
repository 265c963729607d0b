"""Translates the request path to C with mypyc and compiles it for this interpreter.

    python -m quorate.compiling.build EMPTY-DIRECTORY

It works on a copy of the package, so the manifest describes exactly what was compiled, whatever is
edited meanwhile. Other installed packages are ignored, so every environment gets the same code.
"""

import gc
import io
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import chdir, contextmanager, redirect_stdout
from importlib import import_module
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path
from typing import Any

from quorate.compiling.sources import (
    CHECKSUMS,
    COMPILED_PARTS,
    INTERPRETED_PARTS,
    LIBRARY,
    MANIFEST,
    PACKAGE,
    describe_source,
)

TOOLS = ("mypy>=2", "setuptools>=84")
RESULT_NAME = "result"

OPTIMISATION = "2"
"""C optimisation level. Level 1 compiles in two thirds of the time, but runs 3 % slower."""

_C_FLAGS = ("-fno-plt", "-fvisibility=hidden")
"""Calls into the interpreter take one jump less; our own functions and constants need none."""

_MODULES_PER_UNIT = 5
"""Modules that one run of the C compiler takes; it reads the headers of all modules each time."""

_MYPY_FLAGS = (
    *("--config-file=", "--no-site-packages"),
    *("--ignore-missing-imports", "--follow-imports=silent"),
)


def report(message: str, end: str = "\n") -> None:
    """Report progress."""
    print(message, end=end, file=sys.stderr, flush=True)  # noqa: T201


def modules(package: Path) -> list[str]:
    """The files to compile, relative to the package."""

    def is_in(name: str, parts: tuple[str, ...]) -> bool:
        return any(name == f"{part}.py" or name.startswith(f"{part}/") for part in parts)

    paths = (path for path in package.rglob("*.py") if path.name != "__init__.py")
    names = sorted(str(path.relative_to(package)) for path in paths)
    return [
        name for name in names if is_in(name, COMPILED_PARTS) and not is_in(name, INTERPRETED_PARTS)
    ]


def manifest(package: Path) -> str:
    """Describe the compiled files, this recipe, and the files whose constants mypyc may inline."""
    names = {"compiling/sources.py", "compiling/build.py", *modules(package)}
    for name in sorted(names):
        for module in re.findall(r"from quorate\.([\w.]+)", (package / name).read_text("utf-8")):
            imported = module.replace(".", "/") + ".py"
            if (package / imported).exists() and b": Final" in (package / imported).read_bytes():
                names.add(imported)
    return "".join(describe_source(name, str(package)) for name in sorted(names))


def build(place: Path) -> Path:
    """Compile below ``place``; return the directory with the libraries and the manifest."""
    package, result = place / "src" / "quorate", place / RESULT_NAME
    shutil.copytree(PACKAGE, package, ignore=shutil.ignore_patterns("__pycache__", "*.so"))
    files = [f"quorate/{name}" for name in modules(package)]
    report(f"translating {len(files)} modules to C")
    with chdir(package.parent), _quiet_unless_failing():
        extensions = import_module("mypyc.build").mypycify(
            [*_MYPY_FLAGS, f"--cache-dir={place / 'cache'}", *files],
            opt_level=OPTIMISATION,
            debug_level="0",
            multi_file=True,  # allows compiling in parallel
            target_dir=str(place / "c"),
            group_name="quorate",
        )
    gc.freeze()  # or the exit would spend seconds on freeing mypy's objects
    extensions[0].sources = _joined(extensions[0].sources)
    _compile_c(extensions, place / "o", result)
    (result / "quorate" / MANIFEST).write_text(manifest(package), encoding="utf-8")
    write_checksums(result)
    return result


def write_checksums(result: Path) -> None:
    """Describe the files of a result, so that damage to them is noticed."""
    files = (path for path in result.rglob("*") if path.is_file() and path.name != CHECKSUMS)
    names = [path.relative_to(result).as_posix() for path in files]
    names.sort(key=lambda name: (name.startswith(LIBRARY), name))
    lines = [describe_source(name, str(result)) for name in names]
    (result / CHECKSUMS).write_text("".join(lines), encoding="utf-8")


@contextmanager
def _quiet_unless_failing() -> Iterator[None]:
    """Hide the warnings of mypyc, on which a user cannot act."""
    with redirect_stdout(io.StringIO()) as printed:
        try:
            yield
        except BaseException:
            report(printed.getvalue())
            raise


def _joined(files: list[str]) -> list[str]:
    """Replace the C files of modules by fewer files that include them."""
    parts = [file for file in files if Path(file).name.startswith("__native_quorate___")]
    units = []
    for first in range(0, len(parts), _MODULES_PER_UNIT):
        names = [Path(part).name for part in parts[first : first + _MODULES_PER_UNIT]]
        unit = Path(parts[first]).with_name(f"unit{first}.c")
        unit.write_text("".join(f'#include "{name}"\n' for name in names))
        units.append(str(unit))
    return units + [file for file in files if file not in parts]


def _precompile(command: list[str], headers: str, place: Path) -> None:
    """Parse Python.h once for the shims of all modules. Only GCC uses the result; none needs it."""
    place.mkdir(exist_ok=True)
    source, result = f"{headers}/Python.h", str(place / "Python.h.gch")
    arguments = ["-I", headers, "-x", "c-header", source, "-o", result]
    subprocess.run([*command, *arguments], capture_output=True, check=False)  # noqa: S603


def _compile_c(extensions: list[Any], scratch: Path, result: Path) -> None:
    sysconfig = import_module("setuptools._distutils.sysconfig")
    compiler = import_module("setuptools._distutils.ccompiler").new_compiler()
    sysconfig.customize_compiler(compiler)
    jobs = {unit: extension for extension in extensions for unit in extension.sources}
    python, shim = sysconfig.get_python_inc(), extensions[-1]
    _precompile([*compiler.compiler_so, *shim.extra_compile_args, *_C_FLAGS], python, scratch)

    def compile_one(unit: str) -> Any:
        precompiled = [] if jobs[unit] is extensions[0] else [str(scratch)]
        return compiler.compile(
            [unit],
            output_dir=str(scratch),
            include_dirs=[*precompiled, *jobs[unit].include_dirs, python],
            extra_postargs=[*jobs[unit].extra_compile_args, *_C_FLAGS],
        )

    objects: dict[str, list[str]] = {}
    weights = {unit: 40 if Path(unit).name.startswith("unit") else 1 for unit in jobs}
    step, shown = 1 if sys.stderr.isatty() else 20, 0
    with ThreadPoolExecutor(os.cpu_count()) as workers:
        for unit, made in zip(jobs, workers.map(compile_one, jobs), strict=True):
            objects[unit] = made
            percent = 100 * sum(weights[done] for done in objects) // sum(weights.values())
            if percent // step > shown // step:
                shown = percent
                report(
                    f"compiling C: {percent} %", end="\r" if step == 1 and percent < 100 else "\n"
                )
    for extension in extensions:
        library = result / (extension.name.replace(".", "/") + EXTENSION_SUFFIXES[0])
        parts = [part for unit in extension.sources for part in objects[unit]]
        compiler.link_shared_object(parts, str(library))


if __name__ == "__main__":
    build(Path(sys.argv[1]).resolve())
