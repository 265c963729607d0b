"""What callers and nodes both know of a class: its methods, and the codecs of their values.

It needs annotations but no source code. Nothing is imported or called by a name from the wire: an
error is looked up among the exception classes that the caller has loaded.
"""

from __future__ import annotations

import builtins
import inspect
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any, get_type_hints

import msgspec

from quorate.errors import CallFailed, InvalidClass, Refused, UsageError
from quorate.objects import codec
from quorate.objects.declare import IS_QUERY, Shared, unversioned
from quorate.objects.wire import ANSWER_BYTES_MAX, RAISED, RESULT


class Method:
    """A command or query.

    Attributes:
        title: ``Stock.take``, for messages.
        signature: without ``self``.
        hints: the annotations that it has.
    """

    def __init__(self, class_name: str, name: str, function: Any, *, is_query: bool) -> None:
        self.name, self.title = name, f"{class_name}.{name}"
        self.function: Callable[..., Any] = function
        self.is_query = is_query
        parameters = list(inspect.signature(function).parameters.values())[1:]
        self.signature = inspect.Signature(parameters)
        self.hints: dict[str, Any] = get_type_hints(function, include_extras=True)
        self._check()
        self.fits_level_1 = True
        self._prefix = name.encode() + b" "
        self._positional = [each.name for each in parameters if each.kind != each.KEYWORD_ONLY]
        fields = [
            (
                each.name,
                self.hints.get(each.name, Any),
                msgspec.NODEFAULT if each.default is each.empty else each.default,
            )
            for each in parameters
        ]
        self._by_name, self._by_position = (
            codec.decoder(
                msgspec.defstruct(
                    name, fields, kw_only=True, forbid_unknown_fields=True, array_like=is_array
                )
            ).decode
            for is_array in (False, True)
        )
        self._may_nest = any(hint not in (*codec.SCALARS,) for _, hint, _ in fields)
        self._result = codec.decoder(self.hints.get("return", Any)).decode

    def _check(self) -> None:
        if inspect.iscoroutinefunction(self.function) or inspect.isgeneratorfunction(self.function):
            raise InvalidClass(f"{self.title} must be a plain def; to wait, raise quorate.NotYet")
        for name, each in self.signature.parameters.items():
            if each.kind not in (each.POSITIONAL_OR_KEYWORD, each.KEYWORD_ONLY):
                raise InvalidClass(f"{self.title}: {name} must be an ordinary, named parameter")
            if type(each.default).__hash__ is None:
                raise InvalidClass(f"{self.title}: the default of {name} is mutable; use None")
        for name, hint in self.hints.items():
            if reason := codec.why_unfit(hint, f"{self.title}: {name}", may_be_any=True):
                raise InvalidClass(reason)

    def prepare(self, name: str, value: Any) -> Any:
        """An argument, or with the name ``return`` the result, ready to be encoded."""
        if type(value) in codec.SCALARS:
            return value
        return codec.tagged(value) if self.hints.get(name, Any) is Any else codec.ordered(value)

    def encode(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> bytes:
        """The method's name and these arguments, as they are sent.

        Raises:
            UsageError: they do not fit the signature.
        """
        given = dict(zip(self._positional, args, strict=False), **kwargs)
        try:
            if len(given) != len(args) + len(kwargs):
                self.signature.bind(*args, **kwargs)
            body = codec.encode({name: self.prepare(name, each) for name, each in given.items()})
            self._by_name(body)
        except codec.UNFIT as error:
            reason = str(error).replace("`$.", "`").replace(" field ", " argument ")
            raise UsageError(f"{self.usage}: {reason.removeprefix('Object ')}") from None
        return self._prefix + body

    @property
    def usage(self) -> str:
        """``Stock.take(item, count)``."""
        return f"{self.title}({', '.join(self.signature.parameters)})"

    def arguments(self, body: bytes) -> dict[str, Any]:
        """Decode all arguments, with defaults; raises one of ``codec.UNFIT``."""
        if self._may_nest:
            codec.check_depth(body)
        is_array = b"\x90" <= body < b"\xa0" or body[:1] == b"\xdc"
        return msgspec.structs.asdict((self._by_position if is_array else self._by_name)(body))

    def take(self, body: bytes) -> dict[str, Any]:
        """Level 2: decode all arguments, with defaults; raises if they do not fit."""
        return self.arguments(body)

    def answer(self, value: Any, size_max: int) -> bytes:
        """Level 2: the answer for a result; raises if it cannot be sent."""
        answer = RESULT + codec.encode(self.prepare("return", value))
        if len(answer) > size_max:
            raise ValueError(f"the result has more than {size_max} bytes")
        return answer

    def read(self, answer: bytes) -> Any:
        """Return the value in a final answer, or raise its error."""
        if answer[:1] == RESULT:
            try:
                return self._result(answer[1:])
            except msgspec.ValidationError:  # the annotation is wrong, but the command happened
                return codec.decode(answer[1:])
        raise error_in(answer, self.title, inspect.unwrap(self.function).__globals__)


def raised(error: BaseException, is_deliberate: bool) -> bytes:
    """Level 2: the answer for an exception. Python's own messages vary, so they are left out."""
    name = type(error).__name__
    if is_deliberate or type(error) is KeyError:
        for prepare in (codec.tagged, codec.ordered):
            try:
                body = codec.encode(prepare([name, list(error.args), vars(error)]))
            except (*codec.UNFIT, AttributeError):
                continue
            if len(body) < ANSWER_BYTES_MAX:
                return RAISED + body
    return RAISED + codec.encode([name, None, {}])


def error_in(answer: bytes, title: str, namespace: Mapping[str, Any]) -> Exception:
    """The exception for an answer; its class is first looked for in ``namespace``."""
    if answer[:1] != RAISED:
        return CallFailed(f"{title}: {answer[1:].decode(errors='replace')}")
    name, args, attributes = codec.decode(answer[1:])
    if args is None:
        args = [f"in {title}; nothing changed, and the log of the node has the traceback"]
    for kind in _candidates(name, namespace):
        if isinstance(kind, type) and issubclass(kind, Exception):
            try:
                error = kind.__new__(kind, *args)  # its __init__ may take other arguments
            except TypeError:
                break
            error.args = tuple(args)
            vars(error).update(attributes)
            return error
    return Refused(f"{title} raised {name}({', '.join(map(repr, args))})")


def _candidates(name: str, namespace: Mapping[str, Any]) -> Iterator[object]:
    yield namespace.get(name)
    yield getattr(builtins, name, None)
    pending: list[type] = [Exception, Refused]
    while pending:
        kind = pending.pop()
        if kind.__name__ == name:
            yield kind
        pending += type.__subclasses__(kind)


class Interface:
    """The methods of a class. Without any decorator, every public method is a command.

    Raises:
        InvalidClass: a method cannot be called from another process.
    """

    def __init__(self, cls: type) -> None:
        self.cls: Any = next(each for each in cls.__mro__ if not issubclass(each, Shared))
        self.name = unversioned(self.cls.__name__)
        members: dict[str, Any] = {}
        declared: dict[str, bool] = {}  # an override inherits the declaration
        for base in reversed(self.cls.__mro__):
            members.update(vars(base))
            for name, each in vars(base).items():
                if inspect.isfunction(each) and hasattr(each, IS_QUERY):
                    declared[name] = getattr(each, IS_QUERY)
        public = {name: False for name in members if not name.startswith("_")}
        try:
            self.methods = {
                name: Method(self.name, name, members[name], is_query=is_query)
                for name, is_query in (declared or public).items()
                if inspect.isfunction(members[name])
            }
        except NameError as error:
            raise unresolved(self.name, error) from None
        if not self.methods:
            raise InvalidClass(f"{cls.__name__} has no public method, so nothing could call it")

    def describe(self, asked: bytes) -> str:
        """An encoded call as Python: ``take(item='apple', count=1)``."""
        name, _, body = asked.partition(b" ")
        arguments = self.methods[name.decode()].arguments(body)
        return f"{name.decode()}({', '.join(f'{k}={v!r}' for k, v in arguments.items())})"


def unresolved(name: str, error: NameError) -> InvalidClass:
    """The error for an annotation that cannot be evaluated."""
    return InvalidClass(f"{name}: in an annotation, {error}; import or define it in the module")


@lru_cache(maxsize=1024)
def _cached(cls: Any) -> Interface:
    return Interface(cls)


def interface_of(cls: object) -> Interface:
    """The interface of a class or of its ``Shared`` subclass."""
    if not isinstance(cls, type):
        raise InvalidClass(f"{cls!r} is not a class; pass the class itself")
    return _cached(cls)
