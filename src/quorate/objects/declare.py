"""The decorators of replicated classes. At run time they only mark what they decorate."""

import re
from collections.abc import Callable, Coroutine
from typing import Any, Concatenate, Final, ParamSpec, Protocol, TypeVar, cast, overload

from quorate.errors import InvalidClass

P = ParamSpec("P")
R_co = TypeVar("R_co", covariant=True)
S = TypeVar("S")
S_co = TypeVar("S_co", covariant=True)

BEHAVIOUR: Final = "__quorate_behaviour__"
DROPS: Final = "__quorate_drops__"
IS_QUERY: Final = "__quorate_is_query__"
NAME: Final = "__quorate_name__"
PREVIOUS: Final = "__quorate_previous__"
VERSION: Final = "__quorate_version__"
VERSION_MAX: Final = 2**31 - 1

FIRST_BEHAVIOUR: Final = 1
"""Stored data may have this number; ``migration/behaviour.py`` says what follows from it."""
LATEST_BEHAVIOUR: Final = 2

_STORED_NAME: Final = re.compile(r"([\w.-]+:)?(?!\d)\w+(\.(?!\d)\w+)*(#\d+)?")
_VERSION_SUFFIX: Final = re.compile(r"(?<=.)(_[vV]|V)\d+$")


class Shared:
    """Types an asyncio handle: the methods of ``class SharedStock(Stock, Shared)`` are awaited."""

    __slots__ = ()


class Declared(Protocol[S_co, P, R_co]):  # type: ignore[misc]
    """A command or query as type checkers see it: awaitable on a ``Shared``, otherwise plain.

    It carries its class, so that ``handle.call`` refuses the methods of others. That parameter is
    declared covariant, or pyright would refuse every override.
    """

    @overload
    def __get__(self, it: None, owner: Any, /) -> Callable[Concatenate[S_co, P], R_co]: ...
    @overload
    def __get__(self, it: Shared, owner: Any, /) -> Callable[P, Coroutine[Any, Any, R_co]]: ...
    @overload
    def __get__(self, it: object, owner: Any, /) -> Callable[P, R_co]: ...


def command[S, **P, R](method: Callable[Concatenate[S, P], R]) -> Declared[S, P, R]:
    """Declare a method that changes an object or an actor."""
    return cast("Declared[S, P, R]", _mark(method, is_query=False))


def query[S, **P, R](method: Callable[Concatenate[S, P], R]) -> Declared[S, P, R]:
    """Declare a method that only reads. It needs no log entry."""
    return cast("Declared[S, P, R]", _mark(method, is_query=True))


def _mark(method: object, *, is_query: bool) -> object:
    if not hasattr(method, "__code__"):
        raise InvalidClass(f"a command or query is a plain method, not a {type(method).__name__}")
    setattr(method, IS_QUERY, is_query)
    return method


def upgrades(previous: type) -> Callable[[type[S]], type[S]]:
    """Declare a class as the next version of ``previous``.

    Its class method ``upgrade(cls, old)`` converts each object. Without one, fields keep their
    values and new fields get their defaults.
    """
    found: object = previous
    if not isinstance(found, type):
        raise InvalidClass(f"upgrades takes the previous version of the class, not {found!r}")

    def mark(cls: type[S]) -> type[S]:
        setattr(cls, PREVIOUS, previous)
        return version(version_of(previous) + 1)(cls)

    return mark


def version(number: int) -> Callable[[type[S]], type[S]]:
    """Keep the version number of a class whose earlier versions were removed from the source."""
    if type(number) is not int or not 1 <= number <= VERSION_MAX:
        raise InvalidClass(f"a version is a whole number from 1, not {number!r}")

    def mark(cls: type[S]) -> type[S]:
        setattr(cls, VERSION, number)
        return cls

    return mark


def behaviour(number: int) -> Callable[[type[S]], type[S]]:
    """Declare with 2 that a class which is stored with behaviour 1 is fit for the present rules.

    Other classes do not need it. Without it, a class keeps the number that it has in its cluster.
    """
    if type(number) is not int or number not in (FIRST_BEHAVIOUR, LATEST_BEHAVIOUR):
        raise InvalidClass(f"a behaviour is 1 or 2, not {number!r}")

    def mark(cls: type[S]) -> type[S]:
        setattr(cls, BEHAVIOUR, number)
        return cls

    return mark


def drops(*fields: str) -> Callable[[type[S]], type[S]]:
    """Declare that a class has lost these fields, so that an upgrade may discard their values."""
    names: tuple[object, ...] = fields
    if not names or not all(isinstance(name, str) and name.isidentifier() for name in names):
        raise InvalidClass('drops takes the names of the removed fields: @quorate.drops("price")')

    def mark(cls: type[S]) -> type[S]:
        setattr(cls, DROPS, tuple(dict.fromkeys((*vars(cls).get(DROPS, ()), *fields))))
        return cls

    return mark


def named(name: str) -> Callable[[type[S]], type[S]]:
    """Declare the name under which a class is stored and called, so that it survives a rename.

    It works for actors, objects, and the classes, enums and exceptions in their values. Where
    several of those share a name, ``"payments:Created"`` also declares the module.
    """
    given: object = name
    if not (isinstance(given, str) and _STORED_NAME.fullmatch(name)):
        raise InvalidClass(f'named takes a name, as in @quorate.named("Account"); not {given!r}')

    def mark(cls: type[S]) -> type[S]:
        setattr(cls, NAME, name)
        return cls

    return mark


def declared_name(cls: type) -> str:
    """The name that ``named`` has given to this class, which subclasses do not inherit; or ""."""
    return str(vars(cls).get(NAME, ""))


def version_of(cls: type) -> int:
    """The declared version, which subclasses do not inherit."""
    return int(vars(cls).get(VERSION, 1))


def unversioned(name: str) -> str:
    """Strip a version suffix: ``StockV1`` becomes ``Stock``, ``limit_v1`` becomes ``limit``."""
    return _VERSION_SUFFIX.sub("", name)
