"""Lists the parts of an annotation, and says which of them no value could be stored under.

``specs.py`` refuses most of those itself. What it accepts is part of a class's shape, on which all
releases must agree. So the stricter rules are here, and a node can still load a class that fails.
"""

import inspect
import typing
from annotationlib import Format
from collections import abc
from collections.abc import Callable, Iterator
from pathlib import PurePath
from typing import Annotated, Any, Final, Literal, NamedTuple, TypeVar, get_args, get_origin

from msgspec import Raw, msgpack

from quorate.objects.values import models
from quorate.objects.values.format import MEMBER, RECORD
from quorate.objects.values.leaves import LEAVES
from quorate.objects.values.records import Catalog, Record, is_declared, kind_of
from quorate.objects.values.specs import (
    UNREADABLE,
    advice_for,
    bound,
    hints_of,
    is_built_in,
    is_table,
    unreadable,
)

_ONLY_SENT: Final = (memoryview, Raw, msgpack.Ext, abc.Buffer)
"""msgspec can carry these in a call."""


class Part(NamedTuple):
    """One annotation within another.

    Attributes:
        where: its path, such as ``Stock.items[].price``.
        within: the innermost model, or TypedDict with ``extra_items``, whose value it describes.
        is_cycle: it is an alias that occurs in its own value.
    """

    hint: Any
    where: str
    within: Any = None
    is_cycle: bool = False


def parts_of(hint: Any, where: str, fields: tuple[str, ...] | None = None) -> Iterator[Part]:
    """Yield an annotation and all that it refers to; of its own class only ``fields``, if given.

    Raises:
        InvalidClass: an annotation cannot be evaluated.
    """
    seen: set[Any] = set()
    pending: list[tuple[Any, str, Any, tuple[Any, ...]]] = [(hint, where, None, ())]
    for each, place, within, aliases in pending:  # grows meanwhile
        origin, args = get_origin(each) or each, get_args(each)
        is_alias = type(origin).__name__ == "TypeAliasType"
        is_cycle = is_alias and origin in aliases
        yield Part(each, place, within, is_cycle)
        step = "[]" * (isinstance(origin, type) and issubclass(origin, abc.Iterable))
        args = () if origin is Literal else args[:1] if origin is Annotated else args
        pending += [(it, place + step, within, aliases) for it in args if it is not ...]
        try:
            if is_alias and not is_cycle:
                value = bound(origin.__value__, dict.fromkeys(origin.__type_params__, Any))
                pending.append((value, place, within, (*aliases, origin)))
            elif isinstance(each, typing.NewType):
                pending.append((each.__supertype__, place, within, aliases))
            elif isinstance(each, TypeVar) and each not in seen:
                seen.add(each)
                limits = each.__constraints__ or [each.__bound__ or Any]
                pending += [(it, place, within, aliases) for it in limits]
            elif isinstance(origin, type) and origin not in seen:
                seen.add(origin)
                owner = origin if models.is_model(origin) else within
                found = _fields_of(origin, fields if each is hint else None).items()
                pending += [(it, f"{place}.{name}", owner, ()) for name, it in found]
                if is_table(origin):
                    pending += [(it, f"{place}[]", origin, ()) for it in extra_items_of(origin)]
        except UNREADABLE as error:
            raise unreadable(place, error) from None


def _fields_of(cls: Any, names: tuple[str, ...] | None) -> dict[str, Any]:
    if models.is_model(cls):
        written = [inspect.get_annotations(it, format=Format.FORWARDREF) for it in cls.__mro__]
        private = {k: it[k] for it in written[::-1] for k in cls.__private_attributes__ if k in it}
        return models.hints_of(cls) | private
    if is_table(cls):
        return hints_of(cls)
    if is_declared(cls) or (issubclass(cls, tuple) and kind_of(cls) not in (None, MEMBER)):
        return hints_of(cls, Record(cls).fields if names is None else names)
    return {}


def extra_items_of(cls: Any) -> list[Any]:
    """What ``extra_items`` says, in a TypedDict and in its bases."""
    bases = [get_origin(it) or it for it in getattr(cls, "__orig_bases__", ())]
    found = [it for base in filter(is_table, bases) for it in extra_items_of(base)]
    own = getattr(cls, "__extra_items__", None)
    is_absent = own in (None, typing.Never) or repr(own).endswith("NoExtraItems")
    return found if is_absent else [own, *found]


def refusals(
    hint: Any, where: str, catalog: Callable[[], Catalog], fields: tuple[str, ...] | None = None
) -> list[str]:
    """A line for each part of an annotation whose values would fail or change when they are used.

    Args:
        hint: the annotation.
        where: its name in messages.
        catalog: returns the classes that were found for it, which takes long.
        fields: those that are stored, if ``hint`` is the class of a state.
    """
    found = ((it.where, _objection(it, catalog)) for it in parts_of(hint, where, fields))
    return list(dict.fromkeys(f"{place}: {why}" for place, why in found if why))


def _parameters(cls: Any) -> tuple[Any, ...]:
    found = getattr(cls, "__type_params__", ())
    return found if type(found) is tuple else ()  # ``type`` has a descriptor of that name


def _hidden_optional(cls: Any) -> str:
    """A key whose ``NotRequired`` is overlooked, since it is inside ``ReadOnly`` in a string."""
    for name, hint in hints_of(cls).items():
        is_wrapped = name in cls.__required_keys__ and get_origin(hint) is typing.ReadOnly
        if is_wrapped and get_origin(get_args(hint)[0]) is typing.NotRequired:
            return name
    return ""


def _objection(part: Part, catalog: Callable[[], Catalog]) -> str:
    hint, within = part.hint, part.within
    cls = get_origin(hint) or hint
    if getattr(hint, "__unpacked__", False) or cls is typing.Unpack:
        return "an unpacked tuple cannot be encoded; use tuple[X, ...], or a dataclass"
    if any(type(it) is typing.TypeVarTuple for it in _parameters(cls)):
        return (
            f"{cls.__name__} has a variadic parameter, which cannot be encoded; use tuple[X, ...]"
        )
    if is_table(cls) and (hidden := _hidden_optional(cls)):
        return f"Python takes the key {hidden} for required; write NotRequired[ReadOnly[...]]"
    if models.is_model(cls) and not models.is_complete(cls):
        return f"{cls.__name__} names a class that is not defined; import or define it"
    if cls is abc.Iterable and models.is_model(within):
        return "pydantic makes an iterator of an Iterable, which cannot be encoded; use a list"
    if not isinstance(cls, type) or is_built_in(cls) or is_table(cls):
        return ""
    if models.is_marker(cls) if within else cls in _ONLY_SENT:
        return ""
    kind = None if issubclass(cls, (*LEAVES, PurePath)) and kind_of(cls) == RECORD else kind_of(cls)
    if kind is not None and not is_table(within) and (kind != RECORD or is_declared(cls)):
        return ""
    if kind is not None and cls in catalog().by_class:
        return ""
    if kind is not None and is_table(within):
        return f"extra_items cannot be of {cls.__name__}; use a field dict[str, {cls.__name__}]"
    return advice_for(cls)
