"""Replicated objects in a recording, which holds no code.

A class is recorded as a name that has its fingerprint. Which kept code a node finds depends on its
machine, and so is recorded as an answer.
"""

import re
import sys
from collections import deque
from collections.abc import Callable, Container, Sequence
from dataclasses import replace
from typing import Any, Final, NamedTuple

from quorate.errors import BadInput
from quorate.objects.classes import ObjectClass
from quorate.objects.host import REPORTS_MAX, Host
from quorate.objects.instance import Instance
from quorate.objects.stored import StoredInstance
from quorate.recording.image import Fields, encode
from quorate.recording.tape import ANSWER, Tape
from quorate.service.server import CoordinationServer, ServerSettings
from quorate.tree.limits.work import Work

_NAME: Final = re.compile(r"--data, or --objects .* of (\w+) .*\(([0-9a-f]+)\.(\d+)\)")


def transient() -> dict[type, Callable[[], Fields]]:
    """Caches of users' objects, and what serves the log or driver, as checkpoints have them."""
    found: dict[type, Callable[[], Fields]] = {
        Instance: lambda: dict.fromkeys(("_it", "_tracker", "_plain_data", "_conversion", "error")),
        StoredInstance: lambda: dict.fromkeys(("_plain_data", "_conversion")),
        Host: lambda: {"reports": deque(maxlen=REPORTS_MAX), "on_old_calls": None},
        Work: lambda: {"on_pulse": None},
    }
    if old := sys.modules.get("quorate.migration.level1.instance"):  # else no such object exists
        found[old.Level1Instance] = lambda: dict.fromkeys(("_it", "_data", "error"))
    return found


def ignored() -> dict[type, Container[object]]:
    """Not compared. When an object is saved is each process's own affair (``differing_object``)."""
    found = {kind: set(empty()) for kind, empty in transient().items()}
    found[Instance] |= {"history", "size_bound", "_replay_steps_left"}
    found[StoredInstance] |= {"history"}
    return dict(found)


def _parts(kind: ObjectClass) -> list[Any]:
    """What a server may hold of a class: each version, and its form of level 1 if in use."""
    return [part for each in kind.versions() for part in (each, vars(each).get("level1"))]


def _name(kind: ObjectClass, part: int = 0) -> str:
    return f"--data, or --objects with the node's code of {kind} ({kind.fingerprint:x}.{part})"


class RecordedObjects:
    """Records those answers.

    Attributes:
        settings: for the server.
    """

    def __init__(self, tape: Tape, settings: ServerSettings) -> None:
        self._tape = tape
        self._kinds = dict.fromkeys(settings.service.objects)
        self._find_class = settings.service.find_class
        find = self._find if self._find_class else None
        self.settings = replace(settings, service=replace(settings.service, find_class=find))

    def _find(self, name: bytes, fingerprint: int, **how: bool) -> ObjectClass | None:
        assert self._find_class is not None
        kind: ObjectClass | None = self._find_class(name, fingerprint, **how)
        if kind is not None:
            self._kinds[kind] = None
        self._tape.add(ANSWER, data=encode(kind and _name(kind)))
        return kind

    def by_name(self) -> dict[str, object]:
        """The classes that the server may hold."""
        return {
            _name(kind, number): part
            for kind in self._kinds
            for number, part in enumerate(_parts(kind))
            if part is not None
        }


class Classes(NamedTuple):
    """The code for a replay: imported classes, and the ``find`` of data directories."""

    offered: Sequence[ObjectClass] = ()
    kept: Sequence[Callable[[bytes, int], ObjectClass | None]] = ()


NO_CLASSES: Final = Classes()


class Given(dict[str, Any]):
    """The values from outside that a checkpoint names; finds classes when they are asked for."""

    def __init__(self, classes: Classes) -> None:
        self._classes = classes

    def __missing__(self, key: str) -> Any:
        found = _NAME.fullmatch(key)
        if found is None:
            raise KeyError(key)
        name, fingerprint, part = found[1].encode(), int(found[2], 16), int(found[3])
        kinds = list(self._classes.offered)
        if all(kind.fingerprint != fingerprint for kind in kinds):
            kinds = [kind for find in self._classes.kept if (kind := find(name, fingerprint))]
        for each in (each for kind in kinds for each in kind.versions()):
            if each.fingerprint == fingerprint:
                version = each.versions()[part // 2]
                return version.level1 if part % 2 else version
        raise KeyError(key)

    def found_class(self, name: str | None) -> Any:
        """The recorded answer of ``find_class``; raises ``BadInput`` if its code is not given."""
        try:
            return name and self[name]
        except KeyError:
            raise BadInput("the recording", 0, f"it needs {name}") from None


def differing_object(one: CoordinationServer, other: CoordinationServer) -> str | None:
    """Whether the state of an object differs, between servers whose other fields are equal."""
    pairs = zip(*(each.service.tree.host.instances.values() for each in (one, other)), strict=True)
    is_equal = all(mine.record() == theirs.record() for mine, theirs in pairs)
    return None if is_equal else "the state of a replicated object"
