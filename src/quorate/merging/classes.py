"""Merging classes: dataclasses in which every field is a lattice."""

from dataclasses import fields, is_dataclass
from functools import lru_cache
from typing import Any, get_type_hints

from quorate.errors import InvalidClass, UsageError
from quorate.merging.lattices import Lattice, Shape, shape_of


def shapes_of(cls: Any) -> dict[str, Shape]:
    """The fields of a merging class; raises ``InvalidClass`` for any other."""
    return _shapes_of(cls if isinstance(cls, type) else repr(cls))


@lru_cache(maxsize=256)
def _shapes_of(cls: Any) -> dict[str, Shape]:
    if not isinstance(cls, type) or "__dataclass_fields__" not in vars(cls):
        raise InvalidClass(f"{cls!r:.80} is no dataclass; declare one whose fields are lattices")
    assert is_dataclass(cls)
    try:
        hints = get_type_hints(cls)
    except NameError as error:
        raise InvalidClass(f"{cls.__name__}: {error}; import it at the top of its file") from None
    for name in dir(cls):
        if isinstance(getattr(cls, name, None), Lattice):  # its updates would reach nobody
            raise InvalidClass(f"{cls.__name__}.{name} is no field; annotate it")
    if not fields(cls):
        raise InvalidClass(f"{cls.__name__} has no field")
    return {f.name: shape_of(hints[f.name], f"{cls.__name__}.{f.name}") for f in fields(cls)}


def instance_of[T](cls: type[T], lattices: dict[str, Any]) -> T:
    """An instance with these fields. ``__post_init__`` would repeat its updates in every copy."""
    made = object.__new__(cls)
    for name, lattice in lattices.items():
        object.__setattr__(made, name, lattice)
    return made


def merge[T](first: T, second: T) -> T:
    """A new value with all that is in either: two lattices of one kind, or two of one class.

    The order of merges does not matter, nor how often a value takes part.
    """
    cls: Any = first.__class__
    if cls is not second.__class__:
        raise UsageError(f"cannot merge a {cls.__name__} with a {second.__class__.__name__}")
    if isinstance(first, Lattice) and isinstance(second, Lattice):
        merged: Any = first.__copy__()
        if str(merged._shape) != str(second._empty()._shape):
            raise UsageError(f"cannot merge a {first._shape} with a {second._shape}")
        merged._merge(second)
    else:
        pairs = {name: (getattr(first, name), getattr(second, name)) for name in shapes_of(cls)}
        merged = instance_of(cls, {name: merge(*pair) for name, pair in pairs.items()})
    result: T = merged
    return result


def sealed[T](state: T) -> T:
    """Return a result of ``seal()``, of which any question may be asked; raise for other states.

    ``quorate calm`` takes the call for coordination.
    """
    cls: Any = state.__class__
    stores = [getattr(state, name)._store for name in shapes_of(cls)]
    if not all(store is not None and store.is_final for store in stores):
        raise UsageError(f"this {cls.__name__} may still grow; ask what seal() returns")
    return state
