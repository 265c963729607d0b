"""The undo journal: records the changes that a call makes, so they can be rolled back."""

from collections import OrderedDict
from contextlib import suppress
from typing import Any, Final

from quorate.objects.context import HERE
from quorate.objects.metering import costs
from quorate.objects.metering.budget import Budget
from quorate.objects.metering.kinds import IN_CODE, IN_DICT, MISSING, UNSEEN, builtin_base, place_of

SMALL: Final = 64
"""A container with at most this many items is copied for a change that has no cheap inverse."""


class Journal(Budget):
    """Records the changes of one call, to undo them or to validate them incrementally.

    Attributes:
        touched: the places that may have gained a value, with repetitions: ``(instance, name)``,
            ``(dict, key)``, ``(list | deque | set, values)`` and ``(bytearray, ())``.
        log: the operations that undo the changes, as ``(function, container, *arguments)``.
        backed_up: by ``id``, the containers that are new or were copied, with the length of the log
            at that time. Their later changes need not be undone one by one.
    """

    __slots__ = ("backed_up", "can_undo", "log", "touched")

    can_undo: bool
    touched: list[tuple[Any, Any]]
    log: list[tuple[Any, ...]]
    backed_up: dict[int, tuple[int, Any]]

    @property
    def has_changed(self) -> bool:
        """Whether the call may have modified anything, even just a local container."""
        return bool(self.log or self.touched) or self.is_opaque or not self.can_undo

    def undo(self) -> None:
        """Roll back all changes. Encode the result or exception first: it is rolled back too."""
        log, backed_up = self.log, self.backed_up
        meter, HERE.meter = HERE.meter, None  # keys may have a __hash__ of the user's
        try:
            while log:
                inverse, it, *arguments = log.pop()
                if id(it) not in backed_up or len(log) < backed_up[id(it)][0]:
                    inverse(it, *arguments)
        finally:
            HERE.meter = meter
        backed_up.clear()

    def mark_opaque(self, value: Any = None) -> Any:
        """Record that the call may make changes that bypass the journal; return ``value``."""
        self.is_opaque = True
        return value

    def mark_new(self, it: Any) -> Any:
        """Record that this call created the container, so its changes need no undo; return it."""
        if len(it) > SMALL:
            self.backed_up[id(it)] = (0, it)
        return it

    def back_up(self, it: Any) -> None:
        """Save a shallow copy of a container for ``undo``, at most once per call."""
        if id(it) not in self.backed_up:
            base = builtin_base(type(it))
            self.charge(12 + costs.size(it) // (4 if type(it) is dict else 1))
            if type(it) in (dict, list, set, bytearray):
                copy = it.copy()
            else:
                copy = list(base.items(it) if isinstance(it, dict) else base.__iter__(it))
            self.log.append((refill, it, copy))
            self.backed_up[id(it)] = (len(self.log), it)

    def back_up_if_small(self, it: Any) -> None:
        """Back up a small container; for a large one without a backup, clear ``can_undo``."""
        if costs.length(it) <= SMALL:
            self.back_up(it)
        elif id(it) not in self.backed_up:
            self.can_undo = False

    def note_removed(self, it: Any, key: Any) -> None:
        """A key leaves its place in a mapping. Only a runner notes that (``runner/edits.py``)."""

    def note_rewritten(self, it: Any) -> None:
        """A container changes in a way that is not listed item by item; likewise."""

    def before_set_key(self, it: Any, key: Any) -> None:
        """Record the old value of ``it[key]`` before an assignment, so that it can be undone."""
        old = dict.get(it, key, MISSING)
        if old is MISSING and dict.__len__(it) == SMALL:
            self.back_up(it)  # while that is cheap, so that later deletions can be undone
        self.log.append((restore_key, it, key, old))
        self.touched.append((it, key))

    def before_setattr(self, it: Any, name: str) -> Any:
        """Record an attribute's old value before an assignment; return the instance."""
        place = place_of(type(it), name)
        if place is IN_DICT:
            values = it.__dict__
            self.log.append((restore_key, values, name, values.get(name, MISSING)))
        elif place is IN_CODE:
            return it
        elif place is UNSEEN:
            return self.mark_opaque(it)
        else:
            try:
                old = place.__get__(it)
            except AttributeError:
                old = MISSING
            self.log.append((_restore_slot, it, place, old))
        self.touched.append((it, name))
        return it

    def before_delattr(self, it: Any, name: str) -> Any:
        """Record what is needed to undo ``del`` of an attribute; return the instance."""
        if place_of(type(it), name) is IN_DICT:
            self.back_up(it.__dict__)
        return self.before_setattr(it, name)


def restore_key(it: Any, key: Any, old: Any) -> None:
    """Give a key its old value, or remove it; a subclass's own methods do not run."""
    base: Any = OrderedDict if isinstance(it, OrderedDict) else dict
    if old is not MISSING:
        base.__setitem__(it, key, old)
    elif dict.__contains__(it, key):
        base.__delitem__(it, key)


def _restore_slot(it: Any, slot: Any, old: Any) -> None:
    if old is not MISSING:
        slot.__set__(it, old)
    else:
        with suppress(AttributeError):
            slot.__delete__(it)


def refill(it: Any, copy: Any) -> None:
    """Give a container the items of its backup."""
    base = builtin_base(type(it))
    base.clear(it)
    if base is OrderedDict:
        for key, value in copy:
            base.__setitem__(it, key, value)
    elif base is dict or base is set:
        base.update(it, copy)
    else:
        base.extend(it, copy)
