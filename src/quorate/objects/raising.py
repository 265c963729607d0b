"""Encodes the exception that a method raises, and rebuilds it in the caller's process.

An answer has the name of the class, the arguments and the attributes in plain form. If that is not
exact, one more attribute has the exact form, so callers that do not know it still get their error.
Nothing is imported or called by a name from the wire: an error is looked up among the exception
classes that the caller has loaded.
"""

from __future__ import annotations

import builtins
from collections.abc import Container, Iterator, Mapping
from contextlib import suppress
from opcode import opmap
from typing import Any, Final

from quorate.errors import CallFailed, Refused
from quorate.objects import codec
from quorate.objects.plain_form import UNKNOWN, TooLarge, Writer
from quorate.objects.value_codec import ValueCodec
from quorate.objects.values import Unfit
from quorate.objects.wire import ANSWER_BYTES_MAX, RAISED

_RAISE: Final = opmap["RAISE_VARARGS"]
_EXACT_PARTS: Final = "__quorate_exact__"
_OF_MERGING: Final = "__quorate_merging__"
_STAND_IN: Final = "__quorate_stand_in__"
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

    quorate's own subclasses of ``Refused``, such as ``BadVersion``, may pass. So may an exception
    for which a ``Refused`` stands in, because this process lacks its class.
    """
    if type(error) is Refused:
        return _STAND_IN not in vars(error)
    module = type(error).__module__
    is_own = module.startswith("quorate.") and not module.startswith("quorate.lab.")
    return isinstance(error, Refused) and not is_own


def answer_for(error: BaseException, with_arguments: bool, value_codec: ValueCodec | None) -> bytes:
    """Encode an exception as an answer. Omit Python's own messages: they vary by version."""
    name = type(error).__name__
    if with_arguments or type(error) is KeyError:
        mark = {_OF_MERGING: True} if type(error).__module__.startswith(_MERGING) else {}
        parts = [list(error.args), vars(error) | mark]
        plain, is_exact = _plain_parts(parts)
        options = [plain] if plain else []
        if value_codec is not None and not is_exact:
            with suppress(Unfit):
                exact = value_codec.pack_exact(parts, ANSWER_BYTES_MAX)
                args, attributes = plain or ([], {})
                options.insert(0, [args, {**attributes, _EXACT_PARTS: exact}])
        for each in options:
            if len(body := codec.encode([name, *each])) < ANSWER_BYTES_MAX:
                return RAISED + body
    return RAISED + codec.encode([name, None, {}])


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
    if _EXACT_PARTS in attributes:
        args, attributes = value_codec.unpack_result(attributes[_EXACT_PARTS])
    if args is None:
        args = [f"in {title}; nothing changed, and the log of the {runner} has the traceback"]
    kinds = _candidates(name, namespace)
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
    stand_in = Refused(f"{title} raised {name}({', '.join(map(repr, args))})")
    vars(stand_in)[_STAND_IN] = True
    return stand_in


def _candidates(name: str, namespace: Mapping[str, Any]) -> Iterator[object]:
    yield namespace.get(name)
    yield getattr(builtins, name, None)
    found, pending = [], list[type]((Exception, Refused))
    while pending:
        kind = pending.pop()
        found += [kind] * (kind.__name__ == name)
        pending += type.__subclasses__(kind)
    # An embedded node also imports earlier versions of the code. The program cannot catch their
    # exception classes, so they rank last.
    own = str(namespace.get("__name__")).partition(".")[0]
    tops = {kind: kind.__module__.partition(".")[0] for kind in found}
    tops |= {kind: "" for kind in found if kind.__module__.startswith(_SEARCHED_LAST)}
    ranks = {"quorate": 1, "": 3, own: 0}  # other libraries have a UsageError too
    tops |= {kind: "_kept" for kind in found if "._kept" in kind.__module__}  # a shipped module
    yield from sorted(tops, key=lambda it: (ranks.get(tops[it], 2), tops[it].startswith("_kept")))
