"""Encodes the exception that a method raises, and rebuilds it in the caller's process.

An answer has the name of the class, the arguments and the attributes in plain form. If that is not
exact, one more attribute has the exact form, so callers that do not know it still get their error.
Another has the stamp of the class (``values/names.py``), and whether it is a refusal.
Nothing is imported or called by a name from the wire: an error is looked up among the exception
classes that the caller has loaded.
"""

import builtins
import sys
from collections.abc import Container, Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from itertools import chain
from opcode import opmap
from typing import Any, Final

from quorate.errors import CallFailed, Refused
from quorate.objects import codec
from quorate.objects.declare import NAME, declared_name
from quorate.objects.plain_form import UNKNOWN, TooLarge, Writer
from quorate.objects.value_codec import ValueCodec, modules_of
from quorate.objects.values import Unfit
from quorate.objects.values.names import Identity, StoredName, is_same_module
from quorate.objects.values.records import classes_in
from quorate.objects.wire import ANSWER_BYTES_MAX, RAISED

_RAISE: Final = opmap["RAISE_VARARGS"]
_EXACT_PARTS: Final = "__quorate_exact__"
_OF_MERGING: Final = "__quorate_merging__"
_CLASS: Final = "__quorate_class__"
_STAND_IN: Final = "__quorate_stand_in__"
_NO_COPIES: Final = sys.stdlib_module_names - {"__main__"} | {"quorate"}
_MERGING: Final = "quorate.merging."
_SEARCHED_LAST: Final = (_MERGING, "quorate.service.")
"""Packages searched last for an exception class: names such as ``Full`` usually mean another."""


def is_deliberate(error: BaseException, files: Container[str]) -> bool:
    """Whether the error is a ``Refused``, or comes from a ``raise`` in one of these files."""
    last = error.__traceback__
    if isinstance(error, Refused) or last is None:
        return True
    while last.tb_next is not None:
        last = last.tb_next
    code = last.tb_frame.f_code
    return code.co_filename in files and code.co_code[last.tb_lasti] == _RAISE


def is_refusal(error: BaseException) -> bool:
    """Whether the program itself has refused a call, so that another try would not help.

    quorate's own subclasses of ``Refused``, such as ``BadVersion``, may pass. A ``Refused``
    that stands in for a class which this process lacks counts as that class would.
    """
    if type(error) is Refused:
        return bool(vars(error).get(_STAND_IN, (True,))[0])
    module = type(error).__module__
    is_own = module.startswith("quorate.") and not module.startswith("quorate.lab.")
    return isinstance(error, Refused) and not is_own


def answer_for(error: BaseException, with_arguments: bool, value_codec: ValueCodec | None) -> bytes:
    """Encode an exception as an answer. Omit Python's own messages: they vary by version."""
    if _STAND_IN in vars(error):  # the next caller may have the class
        return bytes(vars(error)[_STAND_IN][1])
    name, about = _name_of(type(error)), {}
    if value_codec is not None and not value_codec.is_level_2:
        kind: Any = type(error)
        stamp, is_own = _stamp_of(kind, value_codec.owner)
        about = {_CLASS: [stamp, is_own, is_refusal(error)]} if stamp else {}
    if with_arguments or type(error) is KeyError:
        mark = {_OF_MERGING: True} if type(error).__module__.startswith(_MERGING) else {}
        is_opaque = bool(about) and type(error).__module__.startswith("pydantic_core")
        parts = [[str(error)] if is_opaque else list(error.args), vars(error) | mark]
        plain, is_exact = _plain_parts(parts)
        options = [plain] if plain else []
        if value_codec is not None and not is_exact:
            with suppress(Unfit):
                exact = value_codec.pack_exact(parts, ANSWER_BYTES_MAX)
                args, attributes = plain or ([], {})
                options.insert(0, [args, {**attributes, _EXACT_PARTS: exact}])
        for args, attributes in options:
            if len(body := codec.encode([name, args, attributes | about])) < ANSWER_BYTES_MAX:
                return RAISED + body
    return RAISED + codec.encode([name, None, about])


def _name_of(kind: type) -> str:
    return Identity(kind).name.rpartition(".")[2] if declared_name(kind) else kind.__name__


def _identity(kind: type) -> Identity:
    """Exceptions are sent by their last name; an enclosing class counts as part of the module."""
    it = Identity(kind)
    outer = it.name.rpartition(".")[0]
    it.name, it.names = _name_of(kind), {_name_of(kind), kind.__name__}
    if outer:
        it.module, it.modules = f"{it.module}/{outer}", {f"{each}/{outer}" for each in it.modules}
    it.origin = it.module if it.name == kind.__name__ else f"{it.module}:{kind.__name__}"
    return it


@lru_cache(maxsize=1024)
def _own_errors(owner: Any) -> list[Identity]:
    return [_identity(it) for it in classes_in(modules_of(owner)) if issubclass(it, Exception)]


@lru_cache(maxsize=1024)
def _stamp_of(kind: Any, owner: Any) -> tuple[str, bool]:
    """The stamp of an exception, unless its name says all; and whether it is of the own files."""
    identity = _identity(kind)
    stamp = identity.stamp(_own_errors(owner))
    is_own = any(it.__name__ == kind.__module__ for it in modules_of(owner))
    is_known = kind.__module__.partition(".")[0] in ("builtins", "quorate")
    return "" if is_known and stamp == identity.origin else stamp, is_own


def _plain_parts(parts: list[Any]) -> tuple[Any, bool]:
    """Return an exception's parts as plain values (or None), and whether no type was lost."""
    for is_untyped in (True, False):
        writer = Writer(ANSWER_BYTES_MAX)
        with suppress(TooLarge, AttributeError, *codec.UNFIT):
            plain = writer.untyped(parts) if is_untyped else writer.typed(parts, UNKNOWN)
            codec.encode(plain)
            return plain, is_untyped and writer.is_exact
    return None, False


def error_in(
    answer: bytes,
    title: str,
    namespace: Mapping[str, Any],
    value_codec: ValueCodec,
    runner: str = "node",
) -> Exception:
    """Rebuild the exception in an error answer; look for its class in ``namespace`` first."""
    if answer[:1] != RAISED:
        return CallFailed(f"{title}: {answer[1:].decode(errors='replace')}")
    name, args, attributes = codec.decode(answer[1:])
    stamp, is_own, was_refusal = attributes.pop(_CLASS, ("", False, False))

    def stand_in(text: str) -> Refused:
        error = Refused(f"{title} raised {name}{text}")
        vars(error)[_STAND_IN] = was_refusal, answer
        return error

    if _EXACT_PARTS in attributes:
        try:
            args, attributes = value_codec.unpack_result(attributes[_EXACT_PARTS])
        except Unfit as unfit:
            return stand_in(f", whose arguments this code cannot read: {unfit}")
    if args is None:
        args = [f"in {title}; nothing changed, and the log of the {runner} has the traceback"]
    stored, own = StoredName(name, stamp), _own_errors(value_codec.owner) if stamp else []
    kinds = _stamped(stored, is_own, own, namespace) if stamp else _candidates(name, namespace)
    if stamp and value_codec.is_stub and not stored.rivals:
        kinds = chain(kinds, _candidates(name, namespace))
    if attributes.pop(_OF_MERGING, False):
        kinds = (kind for kind in kinds if getattr(kind, "__module__", "").startswith(_MERGING))
    for kind in kinds:
        if isinstance(kind, type) and issubclass(kind, Exception):
            try:
                error = kind.__new__(kind, *args)  # its __init__ may take other arguments
            except TypeError:
                break
            error.args = tuple(args)
            vars(error).update(attributes)
            return error
    error = stand_in(f"({', '.join(map(repr, args))})")
    if is_own:
        wanted = stored.to_declare(own)
        wanted = wanted.replace(":", ".").replace("/", ":") if "/" in wanted else wanted
        error.add_note(
            f'If its class was renamed or moved, put @quorate.named("{wanted}") above it.'
        )
    return error


def _stamped(
    name: StoredName, is_own: bool, own: list[Identity], namespace: Mapping[str, Any]
) -> Iterator[object]:
    """The classes that a stamp can mean. Only those of the own files may have moved anywhere."""
    if is_own:
        yield from (it.cls for it in sorted(name.choose(own), key=lambda it: not it.declared))
    loaded = [_identity(it) for it in _candidates(name, namespace) if isinstance(it, type)]
    yield from (it.cls for it in loaded if it.origin == name.origin)
    package = name.module.partition(".")[0]
    for it in name.choose(loaded):
        is_of_library = not is_own and it.module.partition(".")[0] == package
        if is_of_library or is_same_module(it.module, name.module):
            yield it.cls
    copies = {it.cls for it in loaded if it.cls.__module__.partition(".")[0] not in _NO_COPIES}
    if is_own and not name.rivals and len(copies) == 1:
        yield from copies  # the caller's own, outside the files of its class


def _candidates(name: str, namespace: Mapping[str, Any]) -> Iterator[object]:
    yield namespace.get(name)
    yield getattr(builtins, name, None)
    found, pending = [], list[type]((Exception, Refused))
    while pending:
        kind = pending.pop()
        found += [kind] * (kind.__name__ == name or (NAME in vars(kind) and _name_of(kind) == name))
        pending += type.__subclasses__(kind)
    # An embedded node also imports earlier versions of the code. The program cannot catch their
    # exception classes, so they rank last.
    own = str(namespace.get("__name__")).partition(".")[0]
    tops = {kind: kind.__module__.partition(".")[0] for kind in found}
    tops |= {kind: "" for kind in found if kind.__module__.startswith(_SEARCHED_LAST)}
    ranks = {"quorate": 1, "": 3, own: 0}  # other libraries have a UsageError too
    tops |= {kind: "_kept" for kind in found if "._kept" in kind.__module__}  # a shipped module
    yield from sorted(tops, key=lambda it: (ranks.get(tops[it], 2), tops[it].startswith("_kept")))
