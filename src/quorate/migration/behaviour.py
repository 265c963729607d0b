"""What becomes of a class that is stored with behaviour 1.

Up to 0.3.0 such a class ran by other rules (docs/operations/compatibility.md). It keeps its number,
but every runner has only the rules of behaviour 2. Where that would silently let a bad state pass
or change a result, the runner refuses the call until the class says ``@quorate.behaviour(2)``.

Invariant: only runners refuse, and the log has their answers. So all releases apply it alike.
"""

import re
from collections.abc import Iterator
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from msgspec import inspect as info
from msgspec.structs import astuple

if TYPE_CHECKING:
    from quorate.objects.classes import ObjectClass

STEP: Final = (
    "add @quorate.behaviour(2) to the class, and restart the nodes one at a time "
    "(docs/operations/compatibility.md)"
)
_HOOKS: Final = ("__post_init__", "__attrs_post_init__")
_CONTEXT: Final = re.compile(rb"\b(getcontext|setcontext|ContextVar)\b")


class Verdict(NamedTuple):
    """What a class may still do; ``words`` say why, and give the step."""

    words: str
    refuses_changes: bool = False
    refuses_queries: bool = False


@lru_cache(maxsize=1024)
def verdict_on(kind: ObjectClass) -> Verdict:
    """Judge the code of a class that has behaviour 1."""
    start = f"{kind.name} has behaviour 1, which this release lacks"
    for file in kind.code.files:
        if found := _CONTEXT.search(file.text):
            return Verdict(
                f"{start}. {file.name} uses {found[0].decode()}, and a call would not see the "
                "context that a module has set, so commands, queries and set are refused. Set "
                f"the context inside the methods, {STEP}",
                refuses_changes=True,
                refuses_queries=True,
            )
    for cls in _record_classes(kind):
        if check := _check_of(cls):
            return Verdict(
                f"{start}. {check} would not check the changes of a command, so commands and set "
                f"are refused. Make the commands check their own changes, {STEP}",
                refuses_changes=True,
            )
    return Verdict(
        f"{start}. Its calls have a limit of steps, and a command is refused if behaviour 1 would "
        f"have converted or copied a value of its state. Test it, {STEP}"
    )


def _record_classes(kind: ObjectClass) -> list[Any]:
    """The classes that behaviour 1 built again whenever it saved a state."""
    return [kind.cls, *_classes_in(info.type_info(kind.cls), set())]


def _classes_in(part: object, seen: set[int]) -> Iterator[Any]:
    if isinstance(part, tuple):
        for each in part:
            yield from _classes_in(each, seen)
    elif isinstance(part, info.Type | info.Field) and id(part) not in seen:
        seen.add(id(part))
        if isinstance(part, info.DataclassType | info.CustomType):
            yield getattr(part.cls, "__origin__", part.cls)
        yield from _classes_in(astuple(part), seen)


def _check_of(cls: Any) -> str:
    """Name the code that msgspec runs on a decoded value of this class; empty if there is none."""
    for hook in _HOOKS:
        if hasattr(cls, hook):
            return f"{cls.__name__}.{hook}"
    for each in getattr(cls, "__attrs_attrs__", ()):
        if each.validator is not None:
            return f"The validator of {cls.__name__}.{each.name}"
    return ""
