"""The table that says which enum members and fields the items of a merging value stand for.

Rows spell a member as a *code* and a NamedTuple as an array, so they contain no names. The
value stores the names behind them as ``field`` rows, of which a node keeps the first for ever:

    field ["sales/0","is","array"]          "sales/0:"   the place of a record; or list, tuple, dict
    field ["sales/0:","position",0]         "kind"
    field ["sales/0:","first","length"]     2            of the class that came first
    field ["sales/0:","default","zone"]     "eu"         what an item without this field has
    field ["sales/0:kind","member",2]       "REFUND"

A *place* is the merging field, the depth among its maps, and the way into the item. It names no
class, so classes may be renamed and moved. ``spelling.py`` translates items between two tables.

Invariant: a replica sends no item before the value has all rows of its table.
"""

from contextlib import suppress
from enum import Flag
from itertools import count
from typing import Any, Final

import msgspec
from msgspec import inspect

from quorate.merging.items import plain_json
from quorate.merging.spelling import Spelling, Table
from quorate.objects.declare import DROPS
from quorate.objects.values.models import is_model
from quorate.objects.values.records import is_standard
from quorate.protocol.merging_rows import FIELD, Rows

NAME: Final = FIELD + b"["

_RECORDS: Final = (inspect.DataclassType, inspect.NamedTupleType, inspect.TypedDictType)
_PURE_FACTORIES: Final = (list, dict, set, frozenset, tuple, str, bytes, int, float)


class Conflict(Exception):
    """The stored items cannot be translated for this class."""


def table_of(stored: Rows) -> Table:
    """Read the table among the rows of a value."""
    table: Table = {}
    for key in sorted(key for key in stored if key.startswith(NAME)):
        with suppress(msgspec.DecodeError):  # another release's
            place, word, code = msgspec.json.decode(
                key[len(FIELD) :], type=tuple[str, str, int | str]
            )
            table.setdefault((place, word), {})[code] = msgspec.json.decode(stored[key])
    return table


def rows_of(table: Table) -> Rows:
    """The inverse of ``table_of``."""
    return {
        FIELD + msgspec.json.encode([*where, code]): msgspec.json.encode(value)
        for where, facts in table.items()
        for code, value in facts.items()
    }


def extended(stored: Table, own: Spelling, ordered: tuple[str, ...]) -> Table:
    """Add the names that only ``own`` has. At the ``ordered`` places, codes must be the same."""
    table = {where: dict(facts) for where, facts in stored.items()}
    for (place, word), facts in own.table.items():
        known = table.setdefault((place, word), {})
        if word not in ("member", "bit", "position"):
            for code, value in facts.items():
                is_strict = word == "is" or (word == "default" and place.startswith(ordered))
                if known.setdefault(code, value) != value and is_strict:
                    what = "is of another type" if word == "is" else f"{code} has another default"
                    raise Conflict(f"{place} {what}")
            continue
        names = {own.current(place, name) for name in known.values()}
        for code, name in facts.items():
            if name not in names:
                known[_free_code(word, code, known)] = name
            if place.startswith(ordered) and own.current(place, known.get(code, "")) != name:
                raise Conflict(f"{name} has another rank in {place}, by which nodes order items")
    return table


def _free_code(word: str, wanted: Any, known: dict[Any, Any]) -> Any:
    if word == "position":
        return len(known)
    for step in count():
        if isinstance(wanted, str):
            code = wanted + "'" * step
        else:
            code = wanted << step if word == "bit" else wanted + step
        if code not in known:
            break
    return code


def describe(own: Spelling, annotation: Any, place: str) -> bool:
    """Add the names in an annotation to ``own``; return whether it has any."""
    has_names = _describe(own, inspect.type_info(annotation), place, {})
    for (home, word), facts in own.table.items():
        if word == "default":
            facts.update({name: own.named(each, home + name) for name, each in facts.items()})
    return has_names


def _describe(own: Spelling, kind: Any, place: str, homes: dict[Any, str]) -> bool:
    forms: dict[str, str] = {}
    kinds = [kind]
    for each in kinds:  # grows meanwhile
        if isinstance(each, inspect.Metadata):
            kinds.append(each.type)
        elif isinstance(each, inspect.UnionType):
            kinds.extend(each.types)
        elif isinstance(each, inspect.EnumType):
            if not is_standard(each.cls):  # their values are stable, and Python renames them
                forms["scalar"] = _describe_enum(own, each.cls, place)
        elif (fields := _fields_of(each)) is not None:
            is_array = getattr(each, "array_like", isinstance(each, inspect.NamedTupleType))
            home = homes.get(each.cls, place + (":" if is_array else "."))
            forms["array" if is_array else "object"] = home
            if each.cls not in homes:
                _describe_record(own, each.cls, fields, homes | {each.cls: home})
        else:
            form, parts = _parts_of(each)
            if sum(_describe(own, part, f"{place}[{at}]", homes) for at, part in parts):
                forms["object" if form == "dict" else "array"] = form
    if forms:
        own.table[place, "is"] = forms
    else:
        own.plain.add(place)
    return bool(forms)


def _describe_enum(own: Spelling, cls: Any, place: str) -> str:
    word = "bit" if issubclass(cls, Flag) else "member"
    codes = own.table.setdefault((place, word), {})
    # A union may have two enums, one of numbers and one of text.
    prefix = f"{cls.__name__}." if cls.__members__.keys() & codes.values() else ""
    codes.update({each.value: prefix + each.name for each in cls})
    for name, each in cls.__members__.items():
        own.aliases[place, prefix + name] = prefix + each.name
    return word


def _describe_record(
    own: Spelling, cls: Any, fields: list[inspect.Field], homes: dict[Any, str]
) -> None:
    home, names = homes[cls], [each.encode_name for each in fields]
    own.table[home, "first"] = {"length": len(names)}
    if home.endswith(":"):
        own.table[home, "position"] = dict(enumerate(names))
    else:
        own.table[home, "has"] = dict.fromkeys(names, True)
    own.dropped.update(home + name for name in getattr(cls, DROPS, ()))
    for name, each in zip(names, fields, strict=True):
        _describe(own, each.type, home + name, homes)
        factory: Any = each.default_factory
        with suppress(TypeError):  # it has no default, or one that no item can hold
            default = plain_json(factory() if factory in _PURE_FACTORIES else each.default)
            own.table.setdefault((home, "default"), {})[name] = default


def _fields_of(kind: Any) -> list[inspect.Field] | None:
    if isinstance(kind, _RECORDS) or (isinstance(kind, inspect.StructType) and kind.tag is None):
        return list(kind.fields)
    if is_model(getattr(kind, "cls", None)):
        return [
            inspect.Field(
                name, name, inspect.type_info(it.annotation), True, it.default, it.default_factory
            )
            for name, it in kind.cls.model_fields.items()
        ]
    return None


def _parts_of(kind: Any) -> tuple[str, list[tuple[object, Any]]]:
    if isinstance(kind, inspect.DictType):
        return "dict", [("key", kind.key_type), ("value", kind.value_type)]
    if isinstance(kind, inspect.TupleType):
        return "tuple", list(enumerate(kind.item_types))
    return "list", [("", kind.item_type)] if isinstance(kind, inspect.CollectionType) else []
