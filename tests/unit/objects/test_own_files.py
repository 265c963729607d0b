"""Which files are a class's own, and what their fingerprint depends on."""

import importlib
import runpy
import sys
from pathlib import Path

import pytest

from quorate.errors import InvalidClass
from quorate.objects import blocking
from quorate.objects.own_files import code_of
from quorate.objects.shipped import Queue
from support.projects import imported, write_project

PROJECT = {
    "depot/__init__.py": "from . import setup",
    "depot/setup.py": "",
    "depot/unused.py": "",
    "depot/parts/rules.py": "from ..deep.late import *",
    "depot/deep/__init__.py": "",
    "depot/deep/late.py": "",
    "beside.py": "def f():\n    import plain.helper\n",
    "plain/helper.py": "LIMIT = 1",
    ".venv/site-packages/hidden.py": "",
    "bundled.py": "",
    "bundled-1.dist-info/RECORD": "bundled.py,,",
    "depot/stock.py": """
        import json, msgspec, quorate, beside, hidden, bundled
        from quorate.objects.shipped import Counter

        class Stock:
            def put(self):
                from .parts import rules
    """,
}


def names_of(cls: type) -> list[str]:
    return [file.name.removeprefix("quorate.objects.") for file in code_of(cls).files]


def fingerprint(root: Path, files: dict[str, str], also: str = "depot") -> int:
    with imported(root, files, "depot.stock:Stock", root / ".venv/site-packages") as cls:
        importlib.import_module(also)
        return code_of(cls).fingerprint


def test_own_files_are_what_imports_reach_in_the_project(tmp_path: Path) -> None:
    """Parents, relative imports, imports in functions and plain folders count; libraries do not."""
    with imported(tmp_path, PROJECT, "depot.stock:Stock", tmp_path / ".venv/site-packages") as cls:
        assert names_of(cls) == [
            *("depot.stock", "beside", "depot", "depot.deep", "depot.deep.late"),
            *("depot.parts.rules", "depot.setup", "plain.helper"),
            *("shipped.counter", "shipped.refusals"),
        ]
        assert code_of(cls).libraries == {"msgspec", "hidden", "bundled"}
        assert "plain.helper" not in sys.modules
    assert names_of(Queue) == ["shipped.queue", "shipped.refusals"]
    assert names_of(blocking.Lock) == ["blocking"]


def test_the_fingerprint_follows_the_bytes_and_nothing_else(tmp_path: Path) -> None:
    """Not the place, the line ends, other files, or what else is imported."""
    first = fingerprint(tmp_path / "a", PROJECT)
    windows = PROJECT | {"beside.py": PROJECT["beside.py"].replace("\n", "\r\n")}
    assert fingerprint(tmp_path / "b", windows, also="depot.parts.rules") == first
    assert fingerprint(tmp_path / "c", PROJECT | {"depot/unused.py": "X = 1"}) == first
    assert fingerprint(tmp_path / "d", PROJECT | {"plain/helper.py": "LIMIT = 2"}) != first


def test_a_program_has_the_fingerprint_of_its_module(tmp_path: Path) -> None:
    """One member may run the file that another imports."""
    text = "from quorate.objects.own_files import code_of\nclass A: ...\nCODE = code_of(A)"
    with imported(tmp_path, {"program.py": text}, "program:CODE") as code:
        run = runpy.run_path(str(tmp_path / "program.py"), run_name="__main__")
    assert run["CODE"].fingerprint == code.fingerprint


def test_a_later_edit_does_not_change_a_running_process(tmp_path: Path) -> None:
    """Neither the text for a second class, nor a module that is first imported afterwards."""
    files = {"two.py": "class A: ...\nclass B: ...\ndef f():\n    import late", "late.py": "X = 1"}
    with imported(tmp_path, files, "two:A") as cls:
        texts = code_of(cls).texts
        write_project(tmp_path, {"two.py": "", "late.py": "X = 22"})
        assert importlib.import_module("late").X == 1
        assert code_of(sys.modules["two"].B).texts == texts


def test_a_class_without_a_file_is_refused() -> None:
    """As at the interactive prompt."""
    with pytest.raises(InvalidClass, match=r"define it in a \.py file"):
        code_of(type("Typed", (), {"__module__": "nowhere"}))
