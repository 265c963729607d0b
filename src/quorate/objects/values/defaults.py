"""Fills in defaults for the attributes that a stored or client-supplied state lacks."""

import copy
import inspect
from collections.abc import Container
from typing import Any

from quorate.objects.values import format as f
from quorate.objects.values.factories import constant_defaults
from quorate.objects.values.format import Unfit
from quorate.objects.values.records import Catalog, Record


def required_fields(record: Record, catalog: Catalog) -> set[str]:
    """Return the attributes of a class that have no default, so a state must supply them."""
    if record.model is not None:
        return {name for name, it in record.cls.model_fields.items() if it.is_required()}
    if record.is_plain:
        if _needs_no_arguments(record.cls):
            return set()
        return set(record.set_in("__init__")) - constant_defaults(record, catalog).keys()
    derived = record.set_in("__post_init__") if _has_post_init(record) else ()
    return set(record.fields) - record.defaults.keys() - set(derived)


def complete(
    it: Any, record: Record, state: dict[str, Any], catalog: Catalog, optional: Container[str] = ()
) -> Any:
    """Fill an empty instance (None for a NamedTuple) with a state and defaults; return it.

    Attributes of a plain class that are in ``optional`` stay absent.

    Raises:
        Unfit: an attribute has no default.
    """
    if not record.is_plain:
        present = state.keys() | record.sparse
        state |= {k: make() for k, make in record.defaults.items() if k not in present}
    missing = sorted(name for name in record.attributes if name not in state)
    missing = [name for name in missing if not (record.is_plain and name in optional)]
    for name in sorted(required_fields(record, catalog).intersection(missing)) if missing else ():
        advice = "" if catalog.is_level_2 else "; give it a default"
        raise Unfit(f"has no value and no default{advice}", f".{name}")
    if record.kind == f.NAMED_TUPLE:
        return tuple.__new__(record.cls, [state[name] for name in record.fields])
    if record.is_plain and missing and _needs_no_arguments(record.cls):
        record.cls.__init__(it)  # on the instance itself, to which its parts may refer
        made = dict(record.state(it))
        for name in made:
            record.slots[name].__delete__(it) if name in record.slots else vars(it).pop(name)
        state |= {k: each for k, each in made.items() if k not in state and k not in optional}
    elif record.is_plain:
        defaults = constant_defaults(record, catalog)
        state |= {name: copy.deepcopy(defaults[name]) for name in missing if name in defaults}
    elif _has_post_init(record) and not set(record.set_in("__post_init__")).isdisjoint(missing):
        record.fill(it, state.items())
        record.cls.__post_init__(it)
    record.fill(it, state.items())
    return it


def _has_post_init(record: Record) -> bool:
    """Whether there is a ``__post_init__`` that needs no arguments."""
    return _needs_no_arguments(record.cls, "__post_init__")


def _needs_no_arguments(cls: Any, method: str = "__init__") -> bool:
    function = getattr(cls, method, None)
    if not inspect.isfunction(function):
        return False
    code, keywords = function.__code__, function.__kwdefaults__ or ()
    positional = code.co_argcount - len(function.__defaults__ or ())
    return positional <= 1 and code.co_kwonlyargcount <= len(keywords)
