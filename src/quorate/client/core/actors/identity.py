"""Decides whether two classes of one name are releases of one class, or unrelated.

The rule: a class that declares its name is the class of that name. Any other must agree with a
recent release in two of three traits: its module, its fields and its methods. A worker's class must
also come from the module of one: a moved class looks exactly like another of the same name.
"""

from collections.abc import Sequence
from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from quorate.errors import InvalidClass
from quorate.objects.values.names import is_same_module

RELEASES_MAX: Final = 16
_RELEASES_BYTES_MAX: Final = 32 << 10


class Description(Struct, frozen=True, eq=False, omit_defaults=True):
    """One release of an actor's class. Hashed by identity, which is cheap enough for every call.

    Attributes:
        name: under which its actors are stored.
        module: where it is defined.
        attribute: its name in that module; "" if it has none, as in a function.
        fields: of each version that it can read, with those that it drops.
        methods: its commands and queries.
        is_named: it declares its name.
        is_unserved: a sender of a message has stored this, not a worker.
    """

    name: str
    module: str
    attribute: str
    fields: dict[int, list[str]]
    methods: list[str]
    is_named: bool = False
    is_unserved: bool = False

    def __str__(self) -> str:
        fields = ", ".join(self.fields.get(max(self.fields, default=0), [])[:8]) or "none"
        title = f"{self.module}.{self.attribute or self.name}"
        return f"{title} (fields: {fields}; methods: {', '.join(self.methods[:8])})"

    @property
    def has_fields(self) -> bool:
        """False for a class without state, and for a caller's stub."""
        return any(self.fields.values())


def refusal_of(new: Description, releases: Sequence[Description]) -> InvalidClass | None:
    """The error for a class that is unrelated to the ``releases`` stored under its name."""
    if new.is_named or not releases or any(_agreements(new, old) >= 2 for old in releases):
        return None
    return refusal(new, releases[-1])


def refusal(new: Description, old: Description) -> InvalidClass:
    """The error for a class whose name belongs to ``old``."""
    return InvalidClass(
        f"the actors named {new.name} belong to {old}, and {new} seems to be another "
        f'class. If it is, give it a name of its own, such as @quorate.named("Other{new.name}"); '
        f'if it is the same class, say so with @quorate.named("{new.name}")'
    )


def callers_refusal_of(new: Description, releases: Sequence[Description]) -> InvalidClass | None:
    """The same for a caller. A stub may be ahead of the workers, which lack all its methods."""
    is_harmless = all(
        set(new.methods).isdisjoint(old.methods) and not (new.has_fields and old.has_fields)
        for old in releases
    )
    return None if is_harmless else refusal_of(new, releases)


def inherits_nothing(new: Description, releases: Sequence[Description]) -> bool:
    """Whether ``releases`` can have left no state, and no work that ``new`` would run."""
    return all(not old.has_fields and set(new.methods).isdisjoint(old.methods) for old in releases)


def may_be_renamed(new: Description, old: Description) -> bool:
    """Whether classes of two names agree in all traits, or differ in nothing but their module."""
    return new.has_fields == old.has_fields and (is_copy(new, old) or _agreements(new, old) == 3)


def is_copy(new: Description, old: Description) -> bool:
    """Whether two classes have the same fields and methods."""
    return (new.fields, new.methods) == (old.fields, old.methods)


def moved_from(new: Description, releases: Sequence[Description]) -> Description | None:
    """The latest release, if ``new`` is from a module that no worker has had, and has no name."""
    served = [old for old in releases if not old.is_unserved]
    is_known = new.is_named or any(is_same_module(new.module, old.module) for old in served)
    return served[-1] if served and not is_known else None


def _agreements(new: Description, old: Description) -> int:
    """Fields are compared within a version, because an upgrade may replace them all."""
    fields = [_agree(it, old.fields[n]) for n, it in new.fields.items() if n in old.fields]
    is_in_place = is_same_module(new.module, old.module)
    return is_in_place + (any(fields) or not fields) + _agree(new.methods, old.methods)


def _agree(one: list[str], other: list[str]) -> bool:
    """Whether the shorter list is empty, or more than half of it is in the longer."""
    shorter = min(len(one), len(other))
    return not shorter or 2 * len(set(one).intersection(other)) > shorter


# ---- the data of a class's znode ---------------------------------------------------------------


def with_release(releases: Sequence[Description], new: Description) -> list[Description]:
    """The releases to store once a worker of ``new`` has started, the latest last."""
    if refusal_of(new, releases):  # it has taken over an unused name
        return [new]
    text = msgspec.json.encode
    kept = [old for old in releases if not old.is_unserved and text(old) != text(new)]
    while len(kept) >= RELEASES_MAX or len(text(kept)) > _RELEASES_BYTES_MAX:
        del kept[0]
    return [*kept, new]


def claim_of(sender: Description) -> list[Description]:
    """The releases to store for a class that a message creates. A stub tells too little."""
    return [replace(sender, is_unserved=True)] if sender.has_fields else []


def encode(partitions: int, releases: Sequence[Description]) -> bytes:
    """The number of partitions in five digits, and then the releases as JSON."""
    return b"%05d" % partitions + msgspec.json.encode(releases)


def releases_in(data: bytes) -> list[Description]:
    """The releases in such data; none if it has only the digits, or is foreign."""
    try:
        return msgspec.json.decode(data[5:], type=list[Description])
    except msgspec.DecodeError, UnicodeError, RecursionError:
        return []
