"""A random application as data, and its source files.

Every class, field, member, method and parameter has a ``uid``: its meaning, which no edit changes.
quorate sees only the source, which has no uid.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import count
from random import Random

FLAGS = ("Flag", "IntFlag")
ENUMS = ("Enum", "IntEnum", "StrEnum", *FLAGS)
RECORDS = ("dataclass", "event", "NamedTuple", "BaseModel")
ERRORS = ("Refused",)

_HEAD = """\
from dataclasses import dataclass, field
from enum import Enum, Flag, IntEnum, IntFlag, StrEnum, auto
from typing import Any, NamedTuple
from pydantic import BaseModel, Field
from quorate import Refused, command, drops, named, query
from shop_events import Event
"""


@dataclass
class Part:
    """A field, parameter or enum member.

    Attributes:
        hint: such as ``("int",)``, or ``("list", ("class", uid))``.
        default: a number, or the uid of a member, if the hint takes one.
    """

    uid: int
    name: str
    hint: tuple = ()
    default: int = 0
    is_inherited: bool = False


@dataclass
class Method:
    """``kind`` is "command" or "reminder"; ``parts`` are the parameters, ``hint`` the result's."""

    uid: int
    name: str
    kind: str
    parts: list[Part]
    hint: tuple
    is_inherited: bool = False


@dataclass
class Class:
    """``kind`` is "actor", or one of the lists above. An event is a subclass of ``Event``."""

    uid: int
    name: str
    kind: str
    module: str
    parts: list[Part] = field(default_factory=list)
    declared: str = ""
    drops: list[str] = field(default_factory=list)

    @property
    def full_name(self):
        return self.declared if ":" in self.declared else f"{self.module}:{self.bare_name}"

    @property
    def bare_name(self):
        return self.declared.rpartition(":")[2] or self.name


@dataclass
class Program:
    """One release. ``edits`` has the kind of each edit that led to it, and the uids it touched."""

    modules: list[str]
    classes: list[Class] = field(default_factory=list)
    methods: list[Method] = field(default_factory=list)
    edits: list[tuple[str, frozenset[int]]] = field(default_factory=list)

    @property
    def actor(self):
        return self.of("actor")[0]

    def of(self, *kinds):
        return [it for it in self.classes if it.kind in kinds]

    def is_unique(self, cls):
        return [it.bare_name for it in self.classes].count(cls.bare_name) == 1

    def before(self, cls):
        """The classes that are defined by the time ``cls`` is."""
        order = sorted(self.classes, key=lambda it: self.modules.index(it.module))
        return order[: order.index(cls)]

    def is_valid(self):
        """Whether the source can be imported, defines no name twice, and has what a test uses."""
        for cls in self.classes:
            known = self.before(cls)
            methods = self.methods if cls.kind == "actor" else []
            parts = cls.parts + [part for it in methods for part in it.parts]
            if not all(find(known, uid) for it in parts + methods for uid in _classes_in(it.hint)):
                return False
            enums = [(self.enum_of(it.hint), it.default) for it in parts]
            if any(enum and not find(enum.parts, default) for enum, default in enums):
                return False
            if not cls.parts and cls.kind not in ERRORS:
                return False
        places = {(it.module, it.name) for it in self.classes}
        is_last = self.modules[-1] == self.actor.module
        has_all = {it.kind for it in self.classes + self.methods} >= {"event", "command", *ERRORS}
        return is_last and has_all and len(places) == len(self.classes)

    def enum_of(self, hint):
        return find(self.of(*ENUMS), hint[1]) if hint[:1] == ("class",) else None


def find(things, uid):
    return next((it for it in things if it.uid == uid), None)


def _classes_in(hint):
    if hint[:1] == ("class",):
        return [hint[1]]
    return [uid for inner in hint[1:] for uid in _classes_in(inner)]


class Author(Random):
    """Invents the parts of programs. It gives no name and no uid twice."""

    def __init__(self, seed):
        super().__init__(seed)
        self.uids = count(100)

    def name(self, stem):
        """Names sort at random, and none is a part of another."""
        return f"{stem}{self.choice('abcdefgh')}{next(self.uids)}"

    def program(self):
        program = Program([self.name("shop_") for _ in range(3)])
        first, second, last = program.modules
        for kind in (self.choice(ENUMS[:3]), self.choice(FLAGS), "event", "Refused"):
            cls = self.add_class(program, kind, first)
            if self.random() < (0.2 if kind in ENUMS else 0.7):
                self.add_namesake(program, cls, second)
        for kind in self.sample(("dataclass", "NamedTuple", "BaseModel"), 2):
            self.add_class(program, kind, second)
        actor = self.add_class(program, "actor", last)
        actor.parts += [self.part(program, actor), self.part(program, actor, ("list", ("Event",)))]
        program.methods = [self.method(program, it) for it in ("command", "command", "reminder")]
        return program

    def add_class(self, program, kind, module):
        program.classes.append(cls := Class(next(self.uids), self.name("C"), kind, module))
        size = 0 if kind in ERRORS else self.randint(2, 3)
        cls.parts = [self.part(program, cls) for _ in range(size)]
        return cls

    def add_namesake(self, program, cls, module):
        """Another class that differs only in its module, and in what it means."""
        parts = [Part(next(self.uids), it.name, it.hint, it.default) for it in cls.parts]
        program.classes.append(twin := Class(next(self.uids), cls.name, cls.kind, module, parts))
        return twin

    def part(self, program, cls, hint=None):
        if cls.kind in ENUMS:
            return Part(next(self.uids), self.name("M").upper())
        hint = hint or self.hint(program, cls)
        return Part(next(self.uids), self.name("f"), hint, self.default(program, hint))

    def default(self, program, hint):
        enum = program.enum_of(hint)
        return self.choice(enum.parts).uid if enum else self.randrange(3)

    def method(self, program, kind):
        actor = program.actor
        parts = [self.part(program, actor) for _ in range(2 * (kind == "command"))]
        return Method(next(self.uids), self.name("do_"), kind, parts, self.hint(program, actor))

    def hint(self, program, cls):
        known = program.before(cls)
        enums, records = (
            [("class", it.uid) for it in known if it.kind in kinds] or [("int",)]
            for kinds in (ENUMS, RECORDS)
        )
        enum, record = self.choice(enums), self.choice(records)
        hints = [("int",), ("int",), ("str",), enum, enum, ("union", record)]
        if cls.kind != "NamedTuple":  # which has no default factories
            hints += [record, ("list", enum)]
        if cls.kind == "actor":
            hints += [record, ("list", record), ("set", enum), ("dict", enum, record)]
            hints += [("union", record, self.choice(records)), ("list", ("Event",))]
            hints += [("Any",), ("list", ("Any",))]
        return self.choice(hints)


def sources_of(program):
    """The text of each module. Every method only calls ``probe``, which the test supplies."""
    texts = {"shop_events": "class Event: ...\n"}
    for index, module in enumerate(program.modules):
        lines = [f"import {it}" for it in program.modules[:index]]
        for cls in program.classes:
            lines += _Source(program, cls).lines() if cls.module == module else []
        texts[module] = _HEAD + "\n".join(lines) + "\n"
    return texts


class _Source:
    def __init__(self, program, cls):
        self._program, self._cls = program, cls

    def lines(self):
        cls = self._cls
        base = {"actor": "", "dataclass": "", "event": "Event"}.get(cls.kind, cls.kind)
        marks, lines = ["@dataclass"] * (base != cls.kind), [""]
        if inherited := self._body(is_inherited=True):
            lines += [*marks, f"class {cls.name}Base({base}):", *inherited]
            base = f"{cls.name}Base"
        lines += [f"@named({cls.declared!r})"] * bool(cls.declared)
        lines += [f"@drops({name!r})" for name in cls.drops]
        body = self._body(is_inherited=False) or ["    pass"]
        return [*lines, *marks, f"class {cls.name}({base}):", *body]

    def _body(self, is_inherited):
        lines = [self._field(it) for it in self._cls.parts if it.is_inherited == is_inherited]
        if self._cls.kind == "actor":
            for method in self._program.methods:
                lines += self._method(method) if method.is_inherited == is_inherited else []
            if not is_inherited:
                lines += ["@query", "async def show(self) -> str: return probe('show', self)"]
        return [f"    {line}" for line in lines]

    def _method(self, method):
        parameters = ["self", *["tag: int"] * (method.kind == "command")]
        parameters += [f"{it.name}: {self._hint(it.hint)} = {self._new(it)}" for it in method.parts]
        passed = "".join(f", {name}={name}" for name in [it.split(":")[0] for it in parameters[1:]])
        return [
            "@command",
            f"async def {method.name}({', '.join(parameters)}) -> {self._hint(method.hint)}:",
            f"    return probe({method.name!r}, self{passed})",
        ]

    def _field(self, part):
        if not part.hint:
            return f"{part.name} = auto()"
        if (default := self._new(part)).endswith("()"):
            maker = "Field" if self._cls.kind == "BaseModel" else "field"
            default = f"{maker}(default_factory={default[:-2]})"
        return f"{part.name}: {self._hint(part.hint)} = {default}"

    def _new(self, part):
        if enum := self._program.enum_of(part.hint):
            return f"{self._hint(part.hint)}.{find(enum.parts, part.default).name}"
        plain = {"int": part.default, "str": str(part.default), "union": None, "Any": None}
        if part.hint[0] in plain:
            return repr(plain[part.hint[0]])
        return self._hint(part.hint).partition("[")[0] + "()"

    def _hint(self, hint):
        form, *inner = hint
        if form == "class":
            cls = find(self._program.classes, inner[0])
            return f"{cls.module}.{cls.name}".removeprefix(f"{self._cls.module}.")
        inner = list(map(self._hint, inner))
        if form == "union":
            return " | ".join([*inner, "None"])
        return f"{form}[{', '.join(inner)}]" if inner else form
