"""A kept version is imported beside the program's modules, and behaves as its original did."""

from __future__ import annotations

import dataclasses
import inspect
import linecache
import sys
import traceback
from pathlib import Path
from textwrap import dedent
from typing import Any, get_type_hints

import pytest

from quorate.objects import shipped, wire
from quorate.objects.active import running
from quorate.objects.classes import register
from quorate.objects.instance import Instance
from quorate.objects.kept.importing import import_class
from quorate.objects.own_files import OwnFile, code_of
from quorate.objects.raising import answer_for, error_in
from quorate.objects.shipped_leases import withheld_answer
from quorate.tree.limits.reserve import DRAINING
from support.projects import imported, write_project

PACKAGE = {
    "depot/__init__.py": "from .items import Item",
    "depot/items.py": "import dataclasses\n@dataclasses.dataclass\nclass Item:\n    count: int = 1",
    "depot/plain/rules.py": "LIMIT = 5",
    "depot/prices.txt": "7",
    "depot/stock.py": """
        from __future__ import annotations
        import logging, pathlib
        import depot.plain.rules
        import quorate.objects.shipped
        from dataclasses import dataclass, field
        from typing import ClassVar
        from quorate.objects.shipped import Counter
        from . import Item

        LOG = logging.getLogger(__name__)
        PRICE = int(pathlib.Path(__file__).with_name("prices.txt").read_text())

        @dataclass
        class Stock:
            items: list[Item] = field(default_factory=list)
            counter: Counter = field(default_factory=quorate.objects.shipped.Counter)
            unit: ClassVar[str] = "kg"

            @quorate.command
            def facts(self):
                from .plain.rules import LIMIT
                return LIMIT, depot.plain.rules.LIMIT, PRICE, LOG.name, __name__

            def fail(self):
                return 1 / 0

        if __name__ == "__main__":
            raise SystemExit
    """,
}


@pytest.mark.parametrize("is_program", [False, True])
def test_a_copy_stays_as_it_was_when_the_files_change(tmp_path: Path, is_program: bool) -> None:
    """Its imports, annotations, source and tracebacks are its own; its name is the original's."""
    with imported(tmp_path, PACKAGE, "depot.stock:Stock") as original:
        code, source = code_of(original), inspect.getsource(original)
    edits = {"depot/plain/rules.py": "LIMIT = 6", "depot/stock.py": "from . import Item as Stock"}
    with imported(tmp_path, edits, "depot.stock:Stock") as item:
        cls = import_class("Stock", code.files, is_program=is_program)
        assert cls().facts() == (5, 5, 7, "depot.stock", "depot.stock")
        assert [each.name for each in dataclasses.fields(cls)] == ["items", "counter"]
        hints = get_type_hints(cls)
        assert hints["items"].__args__[0] is not item
        assert type(cls().counter) is hints["counter"] is not shipped.Counter
        assert "depot.plain" not in sys.modules
    kept = code_of(cls)
    assert kept.fingerprint == code.fingerprint
    assert cls.fail.__code__.co_filename in kept.texts
    assert cls.__module__ in [module.__name__ for module in kept.modules]
    linecache.clearcache()
    assert inspect.getsource(cls) == source
    with pytest.raises(ZeroDivisionError) as raised:
        cls().fail()
    assert "return 1 / 0" in "".join(traceback.format_exception(raised.value))


def test_a_kept_module_has_its_own_name_however_often_it_is_asked() -> None:
    """Python reads the attributes of modules differently in code that has run often."""
    files = [OwnFile("app", "app.py", b"class A: ...", is_package=False)]
    cls = import_class("A", files, is_program=False)
    module = sys.modules[cls.__module__]
    assert {module.__name__ for _ in range(100)} == {cls.__module__}


def test_a_failed_import_leaves_no_module_behind() -> None:
    """And an own package does not borrow a module from the program."""
    files = [
        OwnFile("json.a", "a.py", b"import json.decoder\nclass A: ...", is_package=False),
        OwnFile("json", "__init__.py", b"", is_package=True),
    ]
    before = set(sys.modules)
    with pytest.raises(ModuleNotFoundError, match=r"json\.decoder"):
        import_class("A", files, is_program=False)
    assert set(sys.modules) == before


def result_of(main: str, **others: str) -> Any:
    """What ``RESULT`` is for a class of a program that ran as ``__main__``."""
    head = "import quorate\nclass A:\n    def get(self, item=0):\n        return item or RESULT\n"
    texts = {"app": head + dedent(main), **others}
    files = [OwnFile(k, f"{k}.py", dedent(v).encode(), is_package=False) for k, v in texts.items()]
    return import_class("A", files, is_program=True, was_main=True)().get()


@pytest.mark.parametrize(
    "text",
    [
        "RESULT = []\nRESULT.append(1)",
        "RESULT = []\nRESULT += [1]",
        "RESULT = [0]\nfor n in range(1):\n    RESULT[n] = 1",
        "ROW = []\nRESULT = ROW\nROW.extend([1])",
        "RESULT = []\nfor row in [RESULT]:\n    row.append(1)",
        "import heapq\nRESULT = []\nheapq.heappush(RESULT, 1)",
        "RESULT = []\ndef fill(rows):\n    rows.append(1)\nfill(RESULT)",
        "def fill():\n    global RESULT\n    RESULT = [1]\ndef setup():\n    fill()\nsetup()",
        "RESULT = []\ndef rule(f):\n    RESULT.append(f())\n@rule\ndef one():\n    return 1",
        "RESULT = []\nclass B:\n    def __init_subclass__(c): RESULT.append(1)\nclass C(B): ...",
        "class B(list):\n    def learn(self): self.append(1)\nRESULT = B()\nRESULT.learn()",
        "RESULT = [int('1')]\nprint(int.from_bytes(b''), 1 / 0)",
        "ONE = 1\nRESULT = [globals()['ONE']]",
        "import sys\nRESULT = [1] if sys.modules[__name__].A is A else []",
        "A.limit = 1\nRESULT = [A.limit]",
        "try:\n    from absent import RESULT\nexcept ImportError:\n    RESULT = [1]",
        "if False:\n    RESULT = []\nelse:\n    RESULT = [1]\n    1 / 0",
        "if __name__ == '__main__':\n    RESULT = [1]\n    1 / 0",
        "from math import absent, floor\nRESULT = [floor(1.5)]",
        "member = quorate.member()\nRESULT = [1]",
        """
        from functools import singledispatch
        @singledispatch
        def show(x): ...
        @show.register
        def _(x: int): return [x]
        RESULT = show(1)
        """,
    ],
)
def test_whatever_defines_or_fills_a_needed_name_runs(text: str) -> None:
    """Also through functions, decorators and base classes."""
    assert result_of(text) == [1]


@pytest.mark.parametrize(
    "program",
    [
        "1 / 0",
        "import absent\napp = absent.App()\n@app.route('/')\ndef page(): return RESULT\napp.run()",
        "print(RESULT, 1 / 0)",
        "for item in 1 / 0: ...",
        "with quorate.member() as member:\n    RESULT.append(2)",
        "member = quorate.member().open()\nRESULT.append(member.node_id)\nRESULT.clear()",
        "def main():\n    RESULT.append(2)\n    quorate.member()\nmain()",
        "from quorate import member as join\nasync def main(): RESULT[0] = join()\nrun(main())",
        "import cluster\nRESULT.append(cluster.start())",
        "if __name__ == '__main__':\n    raise SystemExit(A())",
    ],
)
def test_the_program_never_runs(program: str) -> None:
    """Nor does anything that it has done to the names of the class."""
    cluster = "import quorate\ndef start():\n    return quorate.member()"
    assert result_of(f"RESULT = [1]\n{program}", cluster=cluster) == [1]


def test_every_own_module_is_cut_down() -> None:
    """A module that is imported only to fill a table still fills it."""
    tables = "import absent\nROWS = []\nOTHER = absent.thing"
    plugin = "import tables\ntables.ROWS.append(1)\n1 / 0"
    for imports in ("tables import OTHER, ROWS", "tables import *"):
        main = f"import plugin\nfrom {imports}\nRESULT = ROWS"
        assert result_of(main, tables=tables, plugin=plugin) == [1]


def test_names_that_only_annotations_use_are_defined(tmp_path: Path) -> None:
    """Also in quotes."""
    text = "Tree = dict[str, 'Leaf']\nclass A:\n    tree: 'Tree'\nclass Leaf: ...\n1 / 0"
    write_project(tmp_path, {"app.py": text})
    file = OwnFile("app", str(tmp_path / "app.py"), text.encode(), is_package=False)
    cls = import_class("A", [file], is_program=True)
    assert get_type_hints(cls)["tree"].__args__[1].__name__ == "Leaf"


def test_a_copy_of_a_shipped_class_gets_the_rules_of_the_original() -> None:
    """Or a node that runs the copy would apply an entry differently from the others."""
    cls = import_class("Queue", code_of(shipped.Queue).files, is_program=False)
    kind = register(cls)
    instance = Instance.new(running(kind), b"/queue", wire.NO_CALL)
    assert cls is not shipped.Queue
    assert kind.is_shipped
    assert withheld_answer(instance, wire.NO_CALL + b"take ") == wire.PARKED
    assert withheld_answer(instance, wire.NO_CALL + b"put ") == b""
    assert f"{cls.ack.__module__}.{cls.ack.__qualname__}" in DRAINING
    assert cls.ack.__globals__["__name__"] == shipped.Queue.__module__  # for the watchdog
    error = error_in(answer_for(shipped.Full(), True, None), "put", {}, None)
    assert type(error) is shipped.Full
