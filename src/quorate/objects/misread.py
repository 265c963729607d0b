"""Finds the annotations that msgspec accepts, but decodes to another value than was sent."""

import dataclasses
import inspect
from typing import Any, get_origin

from quorate.errors import InvalidClass
from quorate.objects.values.annotations import extra_items_of, parts_of
from quorate.objects.values.records import is_declared
from quorate.objects.values.specs import is_table


def origins_in(hint: Any) -> list[Any]:
    """The classes and special forms in an annotation, also behind aliases and in fields."""
    try:
        return [get_origin(it.hint) or it.hint for it in parts_of(hint, "")]
    except InvalidClass:
        return []


def has_recursive_alias(hint: Any) -> bool:
    """Whether msgspec would follow an alias without end."""
    try:
        return any(it.is_cycle for it in parts_of(hint, ""))
    except InvalidClass:  # ``Packer`` names the place
        return False


def is_misbound(origin: Any) -> bool:
    """Whether msgspec gives the arguments of a generic alias to the wrong parameters."""
    if type(origin).__name__ != "TypeAliasType":
        return False
    used = tuple(getattr(origin.__value__, "__parameters__", ()))
    return bool(used) and used != origin.__type_params__


def is_misread(origin: Any) -> bool:
    """Whether decoding drops keys of this class, or runs code of it that may change a value."""
    if is_table(origin):
        return bool(extra_items_of(origin))
    if not (isinstance(origin, type) and is_declared(origin)):
        return False
    if dataclasses.is_dataclass(origin):
        hook = getattr(origin, "__post_init__", None)
        return inspect.isfunction(hook) and hook.__code__.co_argcount > 1  # it takes an InitVar
    fields = getattr(origin, "__attrs_attrs__", ())
    return hasattr(origin, "_attrs_cached_hash") or any(it.converter for it in fields)
