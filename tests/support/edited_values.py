"""Writes a value with one text of a project, and reads it with another, in each of its roles."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from textwrap import dedent
from types import ModuleType
from typing import Any

import quorate
from quorate.actors.classes import ActorClass
from quorate.objects.interface import raised
from quorate.objects.values import Layout, Unfit
from quorate.objects.values.records import classes_in
from support.projects import imported

HEAD = """\
import http, pydantic, quorate
from collections import defaultdict
from dataclasses import dataclass, field
from datetime import datetime
from enum import Enum, Flag, IntEnum, auto
from typing import *
from pydantic import BaseModel, Field
"""
BOX = """
class Wrong(quorate.Refused): ...
@dataclass
class Box:
    it: Optional[{hint}] = None
    async def echo(self, it: {hint}) -> {hint}: return it
"""
SIZE_MAX = 1 << 20
ROLES = ("actor", "object", "argument", "result", "error")

Files = dict[str, str]


def project(hint: str, text: str, **others: str) -> Files:
    """The files of a class ``app.Box`` that holds, takes and returns this annotation."""
    texts = {"app": dedent(text) + BOX.format(hint=hint), **others}
    return {f"{name}.py": HEAD + dedent(each) for name, each in texts.items()}


def edited(files: Files, *pairs: str) -> Files:
    """Replace each first text by the second, also in the names of the files."""
    for old, new in zip(pairs[::2], pairs[1::2], strict=True):
        assert any(old in text for text in files.values()), old
        files = {name.replace(old, new): text.replace(old, new) for name, text in files.items()}
    return files


class Code:
    """One text of the project, while it is imported."""

    def __init__(self, cls: type) -> None:
        self.kind = ActorClass(cls)
        self.method = self.kind.methods[b"echo"]
        self._layout = Layout(cls, "Box", self.kind.layout.catalog.modules)

    def value(self, text: str) -> Any:
        return eval(text, vars(sys.modules["app"]))

    def write(self, role: str, value: Any) -> Any:
        box, layout = self.kind.cls(value), self._layout
        match role:
            case "actor":
                return self.kind.state_of(box, {})
            case "object":
                return layout.save(box, SIZE_MAX)[0], layout.shape, layout.follow(b"")
            case "argument":
                return self.method.encode([value], {}).partition(b" ")[2]
            case "result":
                return self.method.answer(value, SIZE_MAX)
        return raised(self.value("Wrong")(value), True, self.method)

    def read(self, role: str, data: Any) -> Any:
        """Raises ``Unfit``, ``OutcomeUnknown`` or ``Refused`` if the value is refused."""
        match role:
            case "actor":
                if isinstance(state := self.kind.fit(data), str):
                    raise Unfit(state)
                return self.kind.layout.load(state.base)[0].it
            case "object":
                return self._layout.convert(*data[:2], 1, self._layout.follow(data[2])).it
            case "argument":
                return self.method.take(data)["it"]
        try:
            return self.method.read(data)
        except self.value("Wrong") as error:
            return error.args[0]

    def outcome(self, role: str, data: Any, shown: str = "it") -> str:
        try:
            return repr(self.value(f"lambda it: {shown}")(self.read(role, data)))
        except (Unfit, quorate.OutcomeUnknown, quorate.Refused) as error:
            return f"refused: {error}"


class Deployments:
    """Imports one text of a project after the other."""

    def __init__(self, root: Path) -> None:
        self._roots = (root / str(number) for number in count())

    @contextmanager
    def running(self, files: Files) -> Iterator[Code]:
        with imported(root := next(self._roots), files, "app:Box") as cls:
            yield Code(cls)
            loaded = [it for it in list(sys.modules.values()) if type(it) is ModuleType]
            modules = [it for it in loaded if str(vars(it).get("__file__")).startswith(f"{root}/")]
            for each in classes_in(modules):
                if issubclass(each, Exception):  # it could still be found among the subclasses
                    quorate.named("Unloaded")(each).__name__ = "Unloaded"

    def carry(
        self, old: Files, new: Files, text: str, shown: str = "it", roles: tuple[str, ...] = ROLES
    ) -> set[str]:
        """What the value ``text`` of the old code is in the new one, in all roles."""
        with self.running(old) as code:
            written = {role: code.write(role, code.value(text)) for role in roles}
        with self.running(new) as code:
            return {code.outcome(role, data, shown) for role, data in written.items()}


def assert_refused(outcomes: set[str], *words: str) -> None:
    for each in outcomes:
        assert all(word in each for word in ("refused: ", *words)), each
