"""Modules are compiled whole or not at all, by ``quorate compile`` or beside a cluster.

A program of a few lines stands for the compiler here; ``test_compiled.py`` is about its result.
"""

import fcntl
import os
import pkgutil
import runpy
import shutil
import sys
from importlib import import_module
from pathlib import Path

import pytest

from quorate.compiling import build, cache
from quorate.compiling.sources import PACKAGE
from support import ROOT
from support.harness import is_alive

SCRIPT = ROOT / "deploy" / "compile_modules.py"
pytestmark = pytest.mark.process


@pytest.fixture(autouse=True)
def nothing_compiled(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cache, "RESULT", tmp_path / "build" / "compiled")
    monkeypatch.setattr(cache, "fits", lambda: False)


def use_compiler(monkeypatch: pytest.MonkeyPatch, last: str) -> None:
    """A compiler that has written one module when it comes to its last line."""
    first = "import os, sys, time; os.chdir(sys.argv[1]); os.makedirs('result/one.so');"
    command = [sys.executable, "-c", first + last]
    monkeypatch.setattr(cache, "steps", lambda place: [("compiling", [*command, str(place)])])


def left() -> list[str]:
    return sorted(path.name for path in cache.RESULT.parent.rglob("*"))


def test_the_result_appears_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    """A failure keeps the earlier one, a success replaces it, and nothing temporary is left."""
    (cache.RESULT / "old").mkdir(parents=True)
    use_compiler(monkeypatch, "sys.exit(1)")
    with pytest.raises(cache.CannotCompile, match="compiling failed"):
        cache.update()
    assert left() == ["compiled", "old"]
    use_compiler(monkeypatch, "")
    cache.update()
    assert left() == ["compiled", "one.so"]


def test_it_ends_when_it_is_no_longer_wanted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Then it leaves no process and no result, so that the next start begins again."""
    note = tmp_path / "pid"
    use_compiler(monkeypatch, f"os.symlink(str(os.getpid()), {str(note)!r}); time.sleep(60)")
    cache.update(lambda: not note.is_symlink())
    assert not is_alive(int(note.readlink().name))
    assert left() == []


def test_a_missing_compiler_is_named_and_make_does_not_try_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    """The next start says that nodes run the sources, and where to look."""
    monkeypatch.setenv("CC", "no-such-cc")
    (tmp_path / "deploy").mkdir()
    script = runpy.run_path(shutil.copy(SCRIPT, tmp_path / "deploy"))
    script["compile_while"](lambda: True, wait=True)
    assert "no-such-cc is missing (Debian: apt install gcc" in capfd.readouterr().err
    script["begin_beside"]("1")
    assert "compiling failed, see build/compiling.log" in capfd.readouterr().out


def test_one_compiles_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Beside a second cluster nothing is compiled."""
    use_compiler(monkeypatch, "")
    cache.RESULT.parent.mkdir()
    other = os.open(cache.RESULT.parent, os.O_RDONLY)
    fcntl.flock(other, fcntl.LOCK_EX)
    cache.update(wait=False)
    os.close(other)
    assert left() == []


def test_the_manifest_covers_constants_of_interpreted_modules(tmp_path: Path) -> None:
    """mypyc copies them into the compiled code, so a change to them must invalidate it."""
    package = shutil.copytree(PACKAGE, tmp_path / "quorate")
    before = build.manifest(package)
    (package / "cli" / "main.py").write_text("")
    assert build.manifest(package) == before
    (package / "node" / "memory.py").write_text("LOT: Final = 1\n")
    assert build.manifest(package) != before


@pytest.mark.short
def test_no_interpreted_class_inherits_from_a_compiled_one() -> None:
    """Creating such an object is a TypeError once the modules are compiled."""
    compiled = {f"quorate.{name[:-3].replace('/', '.')}" for name in build.modules(Path(PACKAGE))}
    names = {module.name for module in pkgutil.walk_packages([PACKAGE], "quorate.")} - compiled
    heirs = [
        f"{name}.{kind.__name__}"
        for name in sorted(names)
        if not name.endswith("__main__") and ".mutants." not in name  # mutants run the sources
        for kind in vars(import_module(name)).values()
        if isinstance(kind, type) and kind.__module__ == name
        if not issubclass(kind, tuple)  # a named tuple stays an ordinary class
        if any(base.__module__ in compiled for base in kind.__mro__)
    ]
    assert heirs == []
