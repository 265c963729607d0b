"""Which functions ``instrument`` rewrites, and what stays as it was."""

import dis
import pickle
import sys
import traceback
from collections.abc import Callable
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from quorate import InvalidClass
from quorate.objects.context import HERE
from quorate.objects.kept.importing import import_class
from quorate.objects.metering import instrument
from quorate.objects.metering.kinds import is_instrumented
from quorate.objects.own_files import code_of
from support.metered import instrumented, metered

Load = Callable[..., Any]

HELPERS = b"""
def by_attribute(): pass
"""
SHOP = b"""
import functools, types, typing
from collections import defaultdict
from dataclasses import dataclass, field
import helpers

def in_closure(): pass
def in_cache(): pass
def in_partial(): pass
def in_list(): pass
def in_namespace(): pass
def in_instance(): pass
def in_registry(_): pass
def as_default(): pass
def as_factory(): pass
def as_missing(): pass
def named_by_a_lambda(): pass
def unused(): pass

def closing(function):
    return lambda: function()

class Holder:
    def of_instance(self): pass

@dataclass
class Item:
    def of_field(self): pass

@dataclass
class Order:
    def of_argument(self): pass

class Extra:
    def of_more(self): pass

CLOSED, CACHED, HOLDER = closing(in_closure), functools.cache(in_cache), Holder()
HOLDER.function = in_instance
TABLE = {"a": [in_list], "b": types.SimpleNamespace(f=in_namespace), "c": defaultdict(as_missing)}
DISPATCHED = functools.singledispatch(len)
DISPATCHED.register(int, in_registry)

class Base:
    def inherited(self): pass

@dataclass
class Shop(Base):
    items: dict[str, Item | None] = field(default_factory=as_factory)
    part = functools.partial(in_partial)
    short = lambda self: named_by_a_lambda()

    @property
    def read(self): pass
    @read.setter
    def read(self, value): pass
    @staticmethod
    def static(): pass
    @classmethod
    def of_class(cls): pass

    def run(self, order: list[Order], then=as_default):
        return CLOSED, CACHED, HOLDER, TABLE, DISPATCHED, getattr(helpers, "by_attribute")
"""


@pytest.fixture
def load(monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> Load:
    """Makes a module of a text that is in no file; ``load.texts`` has all texts."""

    def run(text: bytes, name: str = "shop", file: str = "") -> ModuleType:
        module = ModuleType(name)
        module.__file__ = file = file or f"{request.node.name}/{name}.py"
        monkeypatch.setitem(sys.modules, name, module)
        exec(compile(text, file, "exec", dont_inherit=True), vars(module))
        run.texts[file] = text
        return module

    run.texts = {}
    return run


def test_all_that_is_reachable_is_rewritten(load: Load) -> None:
    """And nothing else; the module gains no names, and a second time changes nothing."""
    helpers, shop = load(HELPERS, "helpers"), load(SHOP)
    names = list(vars(shop))
    instrument(shop.Shop, load.texts, [shop.Extra])
    functions = [
        getattr(each, "fset", getattr(each, "__func__", each))
        for owner in (helpers, shop, *(each for each in vars(shop).values() if type(each) is type))
        for name, each in vars(owner).items()
        if not name.startswith("__")
    ]
    own = [
        each for each in functions if getattr(each, "__globals__", {}).get("__file__") in load.texts
    ]
    assert len(own) == 25
    assert {each.__name__ for each in own if not is_instrumented(each)} == {"unused", "closing"}
    assert list(vars(shop)) == names
    code = shop.Shop.run.__code__
    instrument(shop.Shop, load.texts)
    assert shop.Shop.run.__code__ is code


@pytest.mark.parametrize(
    "text",
    [
        "class Shop:\n    def name(self):\n        return 'é'\n".encode("utf-8-sig"),
        "# coding: latin-1\nclass Shop:\n    def name(self): return 'é'".encode("latin-1"),
        "class Shop:\r\n    def name(self):\r\n        return '''é\r\n'''[:-1]\r\n".encode(),
        "class Shop:\n    a, name, b = lambda _: 'ü', lambda _: 'é', lambda _: 'ö'\n".encode(),
        "if 0:\n def f(_): return 0\nelse:\n def f(_): return 'é'\nclass Shop: name = f".encode(),
        "from __future__ import annotations\nclass Shop:\n    def name(self):\n"
        "        def inner(x: Missing): return 'é'\n        return inner(0)\n".encode(),
        "class Shop:\n    def name(self): return self.__hidden()\n"
        "    def __hidden(self):\n        self.__x = 'é'\n        return self._Shop__x\n".encode(),
    ],
    ids=["bom", "latin-1", "crlf", "lambdas", "alternatives", "future", "private"],
)
@pytest.mark.parametrize("name", ["shop", "__main__"])
def test_any_text_that_python_takes(load: Load, text: bytes, name: str) -> None:
    """Each function gets the code of its own source."""
    shop = load(text, name).Shop
    instrument(shop, load.texts)
    result, meter = metered(shop().name)
    assert (result, shop().name(), meter.is_opaque) == ("é", "é", False)
    assert meter.used > 0


def test_a_module_in_a_directory_without_a_file_of_its_own(load: Load) -> None:
    """It is reached through the namespace package."""
    shop = load(b"class Shop:\n    def run(self): folder.helpers.by_attribute()")
    shop.folder = ModuleType("folder")
    shop.folder.__path__, shop.folder.helpers = [], load(HELPERS, "helpers")
    instrument(shop.Shop, load.texts)
    assert is_instrumented(shop.folder.helpers.by_attribute)


def test_a_kept_copy_takes_the_same_steps(load: Load, tmp_path: Path) -> None:
    """Also for a shipped class that it names through a package."""
    text = b"""from quorate.objects import shipped
class Tally:
    def count(self): return shipped.Counter().add(2)
"""
    (file := tmp_path / "tally.py").write_bytes(text)
    cls = load(text, "tally", str(file)).Tally
    copy = import_class(cls.__name__, code_of(cls).files, is_program=False)
    for each in (cls, copy):
        instrument(each, code_of(each).texts)
    first, second = (metered(each().count)[1] for each in (cls, copy))
    assert (first.used, first.is_opaque, second.is_opaque) == (second.used, False, False)


def test_a_class_inside_a_test() -> None:
    """Its closure and ``super()`` work, although pytest has compiled other code for it."""
    start = 5

    class Base:
        def get(self) -> int:
            return start

    class Local(Base):
        def get(self) -> int:
            assert start
            return super().get() + 1

    instrumented(sys.modules[__name__], Local)
    result, meter = metered(Local().get)
    assert (result, meter.has_changed) == (6, False)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (b"def run", b"def walk"),
        (b"\nclass Base", b"\n\nclass Base"),
        (b"then=", b"later="),
        (b"pass", b"("),
    ],
)
def test_a_changed_file_is_refused(load: Load, old: bytes, new: bytes) -> None:
    """The error says what to do, and no function has changed."""
    load(HELPERS, "helpers")
    shop = load(SHOP)
    texts = {file: text.replace(old, new) for file, text in load.texts.items()}
    with pytest.raises(InvalidClass, match="changed since it was imported; restart"):
        instrument(shop.Shop, texts)
    assert not any(map(is_instrumented, (*vars(shop).values(), *vars(shop.Shop).values())))


def test_tracebacks_name_the_same_lines(load: Load) -> None:
    """A ``raise`` is still the last instruction, which tells a refusal from a bug."""
    text = b"""class Shop:
        def outer(self):
            for _ in [1]:
                (self
                    .inner())
        def inner(self):
            try:
                raise ValueError
            finally:
                self.x = 1
    """
    shop = load(text).Shop
    instrument(shop, load.texts)
    error, _ = metered(shop().outer)
    assert [line for _, line in traceback.walk_tb(error.__traceback__.tb_next)] == [5, 8]
    last = error.__traceback__.tb_next.tb_next
    assert dis.opname[last.tb_frame.f_code.co_code[last.tb_lasti]] == "RAISE_VARARGS"


def test_the_code_can_be_hashed_and_copied(load: Load) -> None:
    """Coverage tools hash code objects, and libraries that send functions pickle the constants."""
    shop = load(b"class Shop:\n    def get(self): return 1").Shop
    instrument(shop, load.texts)
    assert hash(shop.get.__code__)
    assert pickle.loads(pickle.dumps(shop.get.__code__.co_consts))[-1] is HERE
