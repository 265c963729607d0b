"""Checks an actor's class, finds its methods, and encodes its state as replicated objects do."""

import dataclasses
import inspect
from annotationlib import Format
from collections import deque
from functools import cached_property, lru_cache
from types import CodeType
from typing import Any, Final

from quorate.actors.bytecode import (
    MUTATORS,
    Path,
    called_names,
    changed_paths,
    code_reached,
    is_getter,
    is_public,
    private_names,
    suspends,
)
from quorate.client.core.actors.receipts import fingerprint_of
from quorate.client.jobs.schedule import Schedule, schedule_of
from quorate.errors import InvalidClass
from quorate.objects.declare import PREVIOUS, version_of
from quorate.objects.interface import Method, interface_of, unresolved
from quorate.objects.value_codec import modules_of
from quorate.objects.values import Layout, Unfit
from quorate.objects.values.format import SCALARS
from quorate.objects.values.leaves import LEAVES
from quorate.objects.values.records import Record
from quorate.objects.values.unknown_fields import fit, refers_to_root
from quorate.protocol.actor_records import STATE_BYTES_MAX, Reminder, State

_DEFERS: Final = frozenset({"call_soon", "call_soon_threadsafe", "run_coroutine_threadsafe"})


class ActorClass:
    """A user's actor class, checked once, with what a worker needs to call and store its objects.

    Attributes:
        methods: the commands and queries, by their encoded names.
        has_only_fields: no dataclass in its state saves an attribute that msgspec would skip.
        is_flat: its fields can hold only scalars.
        getters: the encoded calls of methods that only return fields, so answers can be cached.
        called: by method, the names that it uses which may be commands of other actors.
        uses_fence: a method has read the fence.
        deferring: the methods that may start work in the next iteration of the event loop.
        whole: reads and sets all attributes of an object, including the unsaved ones.

    Raises:
        InvalidClass: the class cannot be an actor; the message says why.
    """

    def __init__(self, cls: type) -> None:
        interface = interface_of(cls, is_async=True)
        self.cls: Any = interface.cls
        self.name, self.version = interface.name, version_of(self.cls)
        self.methods = {name.encode(): each for name, each in interface.methods.items()}
        self._awaiting = tuple(
            name + b" " for name, each in self.methods.items() if suspends(each.function)
        )
        self.layout, self.whole = _layout_of(self.cls, self.name), Record(self.cls)
        if refusals := self.layout.refusals() + interface.refusals():
            raise InvalidClass(refusals[0])
        _store_class_defaults(self.layout)
        self.has_only_fields = all(
            each.attributes == {name for name in each.fields if name[0] != "_"}
            for each in self.layout.catalog.by_class.values()
            if each.fields
        )
        self.is_flat = all(
            each.type in (*SCALARS, *(it.__name__ for it in SCALARS))
            for each in dataclasses.fields(self.cls)
        )
        fields = set(self.layout.record.fields)
        self.has_fields = bool(fields)
        getters = [it for it in self.methods.values() if is_getter(it.function, fields)]
        self.getters = {it.encode((), {}) for it in getters if not it.signature.parameters}
        codes = {
            name: code_reached(each.function, self.cls, self.layout.catalog.stems)
            for name, each in interface.methods.items()
        }
        self.called = {name: called_names(each) for name, each in codes.items()}
        self._codes: dict[CodeType, list[CodeType]] = {}
        self.uses_fence = False
        self.deferring = {name for name, each in self.called.items() if each & _DEFERS}
        self._private = {name.encode(): private_names(each) for name, each in codes.items()}
        if hasattr(self.cls, "upgrade") and self.version == 1:
            raise InvalidClass(
                f"{self.name}.upgrade runs when the version of an actor rises; declare one with "
                "@quorate.upgrades(PreviousClass) or @quorate.version(2)"
            )
        try:
            self.state_of(self.cls(), {})
        except Unfit as error:
            raise InvalidClass(str(error)) from None
        except Exception as error:
            reason = "the first call creates the actor, so give every field a default"
            raise InvalidClass(f"{self.cls.__name__}() raised {error!r}; {reason}") from error

    def method_of(self, asked: bytes) -> tuple[Method | None, bytes]:
        """Split an encoded call into its method (None if unknown) and its encoded arguments."""
        name, _, body = asked.partition(b" ")
        return self.methods.get(name), body

    def awaits(self, asked: bytes) -> bool:
        """Whether the method that the encoded call ``asked`` names can suspend."""
        return asked.startswith(self._awaiting)

    def fingerprint(self, asked: bytes) -> bytes:
        """What the receipt of that call compares."""
        return fingerprint_of(asked, self.method_of(asked)[0], is_message=False)

    def private_names(self, asked: bytes) -> frozenset[str]:
        """The ``_`` attributes that the method of the encoded call ``asked`` may use."""
        return self._private.get(asked[: asked.find(b" ")], frozenset())

    def _code_of(self, function: Any) -> list[CodeType]:
        """The code of a function of the user's, and of those that it calls."""
        function, modules = inspect.unwrap(function), self.layout.catalog.stems
        if not inspect.isfunction(function) or function.__module__ not in modules:
            return []
        if (code := function.__code__) not in self._codes:
            self._codes[code] = code_reached(function, self.cls, modules)
        return self._codes[code]

    def names_in(self, function: Any) -> frozenset[str]:
        """The attributes and globals used by a function of the user's and those that it calls."""
        return frozenset(name for each in self._code_of(function) for name in each.co_names)

    def changes_in(self, function: Any) -> dict[CodeType, frozenset[Path]]:
        """What such a function, and each that it calls, evidently changes."""
        return {each: changed_paths(each, self._mutators) for each in self._code_of(function)}

    @cached_property
    def _mutators(self) -> frozenset[str]:
        """The methods that change a value which a field may hold."""
        return MUTATORS.union(
            name
            for cls in self.layout.catalog.by_class.keys() - {self.cls}
            for name, each in vars(cls).items()
            if inspect.isfunction(each)
            and not name.startswith("__")
            and any(map(is_public, changed_paths(each.__code__, MUTATORS)))
        )

    def state_of(self, it: Any, kept: dict[str, bytes], size_max: int = STATE_BYTES_MAX) -> State:
        """Encode an object's fields, and check them against their annotations. Raises Unfit."""
        base = self.layout.flat_base(it)
        # An undo could not keep a reference to the object itself.
        if not 0 < len(base) <= size_max and refers_to_root(
            base := self.layout.save(it, size_max)[0]
        ):
            raise Unfit("has a field that refers to the actor itself; keep its key", self.name)
        return State(base, self.layout.first_shape, self.version, kept)

    def fit(self, stored: State | None) -> State | str:
        """Convert a stored state (None: a new actor) for this class; a string says why not."""
        try:
            if stored is None:
                return self.state_of(self.cls(), {})
            if self.layout.is_current(stored.base, stored.shape):
                return stored
            if stored.version > self.version:
                return f"it has version {stored.version}, and this worker has {self.version}"
            it, kept = fit(self.layout, stored.base, stored.version, stored.kept, stored.shape)
            return self.state_of(it, kept, 2 * STATE_BYTES_MAX)
        except Unfit as error:
            return str(error)
        except Exception as error:
            return f"a default or upgrade of {self.name} raised {error!r}"

    def next_occurrence(self, reminder: Reminder, after_ms: int) -> int | None:
        """The first date of a reminder's schedule after ``after_ms``; None if it does not recur."""
        if reminder.cron:
            return calendar_of(reminder.cron, reminder.zone).after(after_ms)
        if reminder.every_ms:
            return after_ms + reminder.every_ms - (after_ms - reminder.due_ms) % reminder.every_ms
        return None


@lru_cache(maxsize=1024)
def calendar_of(cron: str, zone: str) -> Schedule:
    """Parse a cron expression for a time zone, as ``client.job`` does. Raises UsageError."""
    return schedule_of(None, cron, zone)


def _annotated(cls: type) -> list[str]:
    """The names that the body of this class annotates."""
    return list(inspect.get_annotations(cls, format=Format.FORWARDREF))


def _layout_of(cls: type, name: str) -> Layout:
    if "__dataclass_fields__" not in vars(cls) and _annotated(cls):
        raise InvalidClass(f"{cls.__name__} declares fields, so put @dataclass above it")
    if not dataclasses.is_dataclass(cls):
        raise InvalidClass(
            f"an actor's state is its fields, so put @dataclass above {cls.__name__}"
        )
    annotated = {name for base in cls.__mro__ for name in _annotated(base)}
    for key, value in inspect.getmembers_static(cls):
        is_variable = key[0] != "_" and not key.isupper() and key not in annotated
        if is_variable and isinstance(value, (list, dict, set, deque)):
            raise InvalidClass(
                f"{cls.__name__}.{key} has no annotation, so it is no field: actors would share "
                f"it, and none save it; write {key}: ... = field(default_factory=...)"
            )
    previous = vars(cls).get(PREVIOUS)
    older = None if previous is None else _layout_of(previous, name)
    try:
        return Layout(cls, name, modules_of(cls), older, hides_private=True)
    except NameError as error:
        raise unresolved(name, error) from None


def _store_class_defaults(layout: Layout) -> None:
    """A default that only its class holds, as with ``init=False``, would follow its edits."""
    atoms = {*SCALARS, *LEAVES, *(layout.catalog.by_class.keys() - layout.records)}
    for cls, record in layout.catalog.by_class.items():
        for name, value in record.constants.items():
            is_inherited = type(value) in atoms and getattr(cls, name, record) is value
            if is_inherited and name in record.specs and record.specs[name].accepts(value):
                record.implied[name] = value
