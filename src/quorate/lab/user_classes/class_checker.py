"""Checks what only a replicated class can get wrong: calls that fail, and ``get`` with ``set``.

A call that has failed has changed nothing, so it is run again under a tracer to find its line.
"""

import sys
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import is_dataclass
from inspect import CO_GENERATOR
from types import FrameType
from typing import Any

from quorate.lab.campaigns.tracebacks import where
from quorate.lab.simulation.properties import safety
from quorate.lab.user_classes.divergence_lines import EVENTS_MAX
from quorate.lab.user_classes.state_text import (
    attributes_of,
    contrast,
    differences,
    fields_of,
    text_of,
)
from quorate.lab.user_classes.user_code import source_line
from quorate.objects.context import HERE
from quorate.objects.instance import Instance
from quorate.objects.metering import OutOfSteps
from quorate.objects.running import Unusable
from quorate.objects.wire import FAILED, NO_CALL, OUT_OF_STEPS, STATE_BYTES_MAX

_CONTRACT = "the contract of replicated classes"
_DEEP = 100
_SPECIAL = (defaultdict, Counter, OrderedDict, deque)
"""These behave differently from the plain containers that they are equal to."""


class ClassChecker:
    """The properties of one object."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._kind = instance.active.code()

    @safety(_CONTRACT)
    def your_calls_raise_only_on_purpose(self, text: str, error: BaseException) -> str | None:
        """A call raises only refusals, errors of its own `raise`, and those that the test lists.

        A node undoes any other too, but its caller learns little more than the name.
        """
        name = type(error).__name__
        lines = [f"{text} raised {name}: {error}".removesuffix(": ") + where(error)]
        return "\n".join([*lines, f"if callers are meant to get this, pass raises={name}"])

    @safety(_CONTRACT)
    def your_calls_can_be_carried_out(
        self, text: str, answer: bytes, again: Callable[[], object]
    ) -> str | None:
        """A call stays within its steps, and what it stores and returns fits; else it is undone."""
        if answer[:1] != FAILED:
            return None
        lines = self._spent_in(again) if answer == OUT_OF_STEPS else self._unfit_in(again)
        return "\n".join([f"{text} failed: {answer[1:].decode()}", *lines])

    def _is_own(self, frame: FrameType) -> bool:
        return frame.f_code.co_filename in self._kind.code.texts

    def _spent_in(self, again: Callable[[], object]) -> list[str]:
        """Where the steps ran out; else the stack has, and that ends the tracer too."""
        spent: list[str] = []
        deep: list[str] = []
        depth = 0

        def on_event(frame: FrameType, event: str, raised: Any) -> Any:
            nonlocal depth
            if not self._is_own(frame):
                return None
            frame.f_trace_lines = False
            depth += (event == "call") - (event == "return")
            if event == "exception" and raised[0] is OutOfSteps and not spent:
                spent.extend(map(_place, filter(self._is_own, _callers(frame))))
            elif depth > _DEEP and not deep:
                deep.extend(map(_place, filter(self._is_own, _callers(frame.f_back))))
            return on_event

        _traced(again, on_event)
        places = zip(("at", "from", "from"), dict.fromkeys(spent or deep), strict=False)
        lines = [f"{word} {place}" for word, place in places]
        return [*lines, "its recursion is too deep"] if deep and not spent else lines

    def _unfit_in(self, again: Callable[[], object]) -> list[str]:
        """The line since which the object could not be saved; else the one that returned."""
        it = self._instance.live_object()
        before, found, events = fields_of(it), list[str](), 0
        last = ended = ""

        def on_event(frame: FrameType, event: str, _: Any) -> Any:
            nonlocal last, ended, events
            if not self._is_own(frame):
                return None
            events += 1
            caller = next(filter(self._is_own, _callers(frame.f_back)), None)
            is_end = event == "return" and caller is None
            if is_end and frame.f_code.co_flags & CO_GENERATOR:  # closed after the call
                return None
            if last and (events <= EVENTS_MAX or is_end):
                meter, HERE.meter = HERE.meter, None
                if self._can_save(it):
                    found.clear()
                elif not found:
                    found.append(f"{'at' if events <= EVENTS_MAX else 'at or before'} {last}")
                    found.extend(differences(before, fields_of(it), "{} went from {} to {}"))
                HERE.meter = meter
            last = _place(caller if event == "return" and caller else frame)
            ended = last if is_end else ended
            return on_event

        _traced(again, on_event)
        return found or [f"at {ended}"] * bool(ended)

    def _can_save(self, it: Any) -> bool:
        try:
            self._kind.layout.save(it, STATE_BYTES_MAX)
        except Exception:  # Unfit, or from the __hash__ of a key
            return False
        return True

    @safety(_CONTRACT)
    def your_state_survives_get_and_set(self, after: str) -> str | None:
        """Setting an object to what `get` returns gives equal values; operators rely on it."""
        instance = self._instance
        data = instance.data() or b""
        try:
            again = Instance.of_data(instance.active, instance.path, data, NO_CALL).live_object()
        except Unusable as error:
            cause = where(error.__cause__) if error.__cause__ else ""
            return f"after {after}, set refuses what get returns: {error}{cause}"
        lost = next(_lost(self._kind.name, instance.live_object(), again, set()), None)
        advice = "give it an annotation that names its type exactly"
        return lost and "\n".join([f"after {after}, {lost} after get and set", advice])


def _callers(frame: FrameType | None) -> Iterator[FrameType]:
    """A frame and those around it, within one call of an object."""
    while frame is not None and frame.f_code is not _traced.__code__:
        yield frame
        frame = frame.f_back


def _place(frame: FrameType) -> str:
    return source_line(frame.f_code.co_filename, frame.f_lineno or 0, frame.f_code.co_name)


def _traced(action: Callable[[], object], on_event: Callable[..., Any]) -> None:
    outer = sys.gettrace()
    sys.settrace(on_event)
    try:
        action()
    finally:
        sys.settrace(outer)


def _lost(path: str, was: Any, now: Any, seen: set[tuple[int, int]]) -> Iterator[str]:
    """Where two states differ in value. ``get`` writes shared values out, so sharing is ignored."""
    kind, attributes = type(was), attributes_of(was)
    is_record = bool(attributes) or is_dataclass(was)
    if kind is not type(now) and (is_record or kind in _SPECIAL or hasattr(was, "_fields")):
        yield f"{path} is of type {kind.__name__}, but {type(now).__name__}"
    elif is_record or isinstance(was, (Mapping, list, tuple, deque)):
        if (id(was), id(now)) in seen:
            return
        seen.add((id(was), id(now)))
        ours, theirs = _parts(was), _parts(now)
        if len(ours) != len(theirs) and not is_record:
            yield _unequal(path, was, now)
        elif is_record:
            for name, value in attributes.items():
                yield from _lost(f"{path}.{name}", value, getattr(now, name, None), seen)
        else:
            for (step, one), (_, other) in zip(ours, theirs, strict=True):
                yield from _lost(path + step, one, other, seen)
    elif text_of(was) != text_of(now) and was != now:
        yield _unequal(path, was, now)


def _parts(value: Any) -> list[tuple[str, Any]]:
    if isinstance(value, Mapping):
        keys = [(" has a key that", key) for key in value]
        return [*keys, *((f"[{text_of(key)}]", each) for key, each in value.items())]
    items = value if isinstance(value, (list, tuple, deque)) else ()
    return [(f"[{at}]", each) for at, each in enumerate(items)]


def _unequal(path: str, was: Any, now: Any) -> str:
    return "{} is {}, but {}".format(path, *contrast(text_of(was), text_of(now)))
