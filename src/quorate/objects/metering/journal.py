"""The changes that a call has made, and how to take them back."""

from __future__ import annotations

from collections import OrderedDict
from contextlib import suppress
from typing import Any, Final

from quorate.objects.context import HERE
from quorate.objects.metering import costs
from quorate.objects.metering.budget import Budget
from quorate.objects.metering.kinds import IN_CODE, IN_DICT, MISSING, UNSEEN, family, place_of

SMALL: Final = 64
"""A container with at most this many items is copied for a change that has no cheap inverse."""


class Journal(Budget):
    """Records changes.

    Attributes:
        touched: the places that may have gained a value, with repetitions: ``(instance, name)``,
            ``(dict, key)``, ``(list | deque | set, values)`` and ``(bytearray, ())``.
        log: inverses, as ``(function, container, *arguments)``.
        kept: by identity, containers that are new or were copied, and the length of the log at
            that time. Their later changes need no inverse.
    """

    __slots__ = ("can_undo", "kept", "log", "touched")

    can_undo: bool
    touched: list[tuple[Any, Any]]
    log: list[tuple[Any, ...]]
    kept: dict[int, tuple[int, Any]]

    @property
    def has_changed(self) -> bool:
        """Whether anything may have changed, be it only a local container."""
        return bool(self.log or self.touched) or self.is_opaque or not self.can_undo

    def undo(self) -> None:
        """Take back all changes, also those of results and exceptions: encode these first."""
        log, kept = self.log, self.kept
        meter, HERE.meter = HERE.meter, None  # keys may have a __hash__ of the user's
        try:
            while log:
                inverse, it, *arguments = log.pop()
                if id(it) not in kept or len(log) < kept[id(it)][0]:
                    inverse(it, *arguments)
        finally:
            HERE.meter = meter
        kept.clear()

    def opaque(self, value: Any = None) -> Any:
        """Note that the value may be changed unseen."""
        self.is_opaque = True
        return value

    def fresh(self, it: Any) -> Any:
        """Note that this call has made a container, so that no change of it needs an inverse."""
        if len(it) > SMALL:
            self.kept[id(it)] = (0, it)
        return it

    def keep(self, it: Any) -> None:
        """Copy a container before a change that takes time in proportion to its size anyway."""
        if id(it) not in self.kept:
            base = family(type(it))
            self.charge(12 + costs.size(it) // (4 if type(it) is dict else 1))
            if type(it) in (dict, list, set, bytearray):
                copy = it.copy()
            else:
                copy = list(base.items(it) if isinstance(it, dict) else base.__iter__(it))
            self.log.append((_refill, it, copy))
            self.kept[id(it)] = (len(self.log), it)

    def keep_if_small(self, it: Any) -> None:
        """Prepare for a quick change that has no quick inverse."""
        if costs.length(it) <= SMALL:
            self.keep(it)
        elif id(it) not in self.kept:
            self.can_undo = False

    def key(self, it: Any, key: Any) -> None:
        """Prepare for a store in a dict."""
        old = dict.get(it, key, MISSING)
        if old is MISSING and dict.__len__(it) == SMALL:
            self.keep(it)  # so that a local dict may grow large and still lose keys
        self.log.append((restore_key, it, key, old))
        self.touched.append((it, key))

    def attribute(self, it: Any, name: str) -> Any:
        """Prepare for a store of an attribute; return the instance."""
        place = place_of(type(it), name)
        if place is IN_DICT:
            values = it.__dict__
            self.log.append((restore_key, values, name, values.get(name, MISSING)))
        elif place is IN_CODE:
            return it
        elif place is UNSEEN:
            return self.opaque(it)
        else:
            try:
                old = place.__get__(it)
            except AttributeError:
                old = MISSING
            self.log.append((_restore_slot, it, place, old))
        self.touched.append((it, name))
        return it

    def attribute_gone(self, it: Any, name: str) -> Any:
        """Prepare for ``del`` of an attribute; return the instance."""
        if place_of(type(it), name) is IN_DICT:
            self.keep(it.__dict__)
        return self.attribute(it, name)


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


def _refill(it: Any, copy: Any) -> None:
    base = family(type(it))
    base.clear(it)
    if base is OrderedDict:
        for key, value in copy:
            base.__setitem__(it, key, value)
    elif base is dict or base is set:
        base.update(it, copy)
    else:
        base.extend(it, copy)
