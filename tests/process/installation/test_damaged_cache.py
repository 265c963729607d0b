"""A damaged cache of compiled modules is noticed and ignored.

A library of a few lines stands for the compiled code here.
"""

import shutil
import subprocess
import sys
import sysconfig
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path

import pytest

from quorate.compiling import sources
from quorate.compiling.build import write_checksums
from support.harness import environment

HEADERS = Path(sysconfig.get_path("include"))
pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(
        not shutil.which("cc") or not (HEADERS / "Python.h").exists(),
        reason="needs a C compiler and Python's header files",
    ),
]
LIBRARY = sources.LIBRARY + EXTENSION_SUFFIXES[0]
MANIFEST = f"quorate/{sources.MANIFEST}"
SHIM = f"quorate/unused{EXTENSION_SUFFIXES[0]}"
CODE = """#include <Python.h>
static PyModuleDef module = {PyModuleDef_HEAD_INIT, "quorate__mypyc"};
PyMODINIT_FUNC PyInit_quorate__mypyc(void) { return PyModule_Create(&module); }
"""
DAMAGE = {
    "empty": lambda data: b"",
    "cut": lambda data: data[: len(data) // 2],
    "cut at a line": lambda data: data[: data.index(b"\n") + 1],
    "zeros": lambda data: bytes(len(data)),
    "one byte": lambda data: data[:-2] + bytes([data[-2] ^ 0x80]) + data[-1:],
}


@pytest.fixture
def cache(tmp_path: Path) -> Path:
    """A cache that fits, beside a copy of the package."""
    shutil.copytree(sources.PACKAGE, tmp_path / "quorate")
    cache = tmp_path / "quorate.build" / "compiled"
    (cache / "quorate").mkdir(parents=True)
    command = ["cc", "-shared", "-fPIC", f"-I{HEADERS}", "-xc", "-", "-o", str(cache / LIBRARY)]
    subprocess.run(command, input=CODE, text=True, check=True)
    (cache / SHIM).write_bytes(b"a\nshim\n")
    (cache / MANIFEST).write_text(
        "".join(map(sources.describe_source, ("errors.py", "compiling/sources.py")))
    )
    write_checksums(cache)
    return cache


def check(cache: Path) -> tuple[int, str]:
    done = subprocess.run(
        [sys.executable, "-m", "quorate", "compile", "--check"],
        cwd=cache.parents[1],
        env=environment() | {sources.VARIABLE: ""},
        capture_output=True,
        text=True,
        check=False,
    )
    assert not done.stderr
    return done.returncode, done.stdout


def test_any_damage_to_any_file_is_noticed(cache: Path) -> None:
    """The command runs the sources, and exits with 1 and advice."""
    assert check(cache)[0] == 0
    for name in (LIBRARY, SHIM, MANIFEST, sources.CHECKSUMS):
        data = (cache / name).read_bytes()
        for kind, damaged in DAMAGE.items():
            (cache / name).write_bytes(damaged(data))
            code, text = check(cache)
            assert (code, "run `quorate compile`" in text) == (1, True), (name, kind)
        (cache / name).unlink()
        assert check(cache)[0] == 1, name
        (cache / name).write_bytes(data)


def test_a_library_for_another_system_is_not_used(cache: Path) -> None:
    """Its checksums are right, but it needs what this machine lacks."""
    code = CODE.replace("PyModule_Create(&module)", "absent").replace(
        "static", "extern PyObject *absent;"
    )
    command = ["cc", "-shared", "-fPIC", f"-I{HEADERS}", "-xc", "-", "-o", str(cache / LIBRARY)]
    subprocess.run(command, input=code, text=True, check=True)
    write_checksums(cache)
    exit_code, text = check(cache)
    assert exit_code == 1
    assert "cannot be loaded" in text
    assert "absent" in text
