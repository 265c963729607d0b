"""The methods of a class and the codecs of their values, shared by callers and nodes.

It needs annotations but no source code. ``value_codec.py`` describes the two forms of a value.

    arguments   a msgpack map or array of plain forms; or EXACT and a map of each one's bytes
    result      either form; exact only if the arguments begin with EXACT or with msgpack's widest
                map header, or if there is no plain one. Stored calls may lack that header. Their
                unknown fields are dropped; those of other calls are refused.
"""

import builtins
import dis
import inspect
from collections.abc import Callable, Mapping, Sequence
from copy import deepcopy
from datetime import datetime, timedelta
from functools import lru_cache, partial
from inspect import Parameter
from types import GenericAlias
from typing import Any, Final, get_type_hints

import msgspec
from msgspec import NODEFAULT, Raw
from msgspec.structs import asdict

from quorate.errors import CallFailed, InvalidClass, OutcomeUnknown, UsageError
from quorate.objects import codec
from quorate.objects.declare import IS_QUERY, Shared, declared_name, unversioned
from quorate.objects.raising import answer_for, error_in
from quorate.objects.value_codec import EXACT, ValueCodec
from quorate.objects.values import Unfit
from quorate.objects.values.meaning import Meaning
from quorate.objects.values.records import ABSENT
from quorate.objects.values.specs import UNREADABLE, unreadable
from quorate.objects.wire import RESULT

ARGUMENTS_BYTES_MAX: Final = 1 << 26
"""Bounds a client's work to encode one argument; nodes enforce a lower limit."""

_NUMBERS: Final = (int, float, int | None, float | None)
_MILLISECOND: Final = timedelta(milliseconds=1)
_MAP_32: Final = b"\xdf"
_MAP_HEADS: Final = frozenset({_MAP_32, *(bytes([head]) for head in range(0x80, 0x90))})
_KNOWS_EXACT: Final = (_MAP_32, EXACT)  # first bytes that show a caller can read the exact form
_KEYWORD_KINDS: Final = (Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY)
_decode_exact_parts: Final = codec.decoder(dict[str, bytes]).decode
_decode_plain_parts: Final = codec.decoder(dict[str, Raw] | list[Raw]).decode


class Method:
    """One command or query of a class; encodes and decodes its arguments and results.

    Attributes:
        title: ``Stock.take``, for messages.
        signature: the parameters, without ``self``.
        hints: the type annotations, by parameter name.
        error_parts: the codec for the arguments and attributes of the exceptions that it raises.
        fits_level_1: whether feature level 1 can run it.
    """

    def __init__(
        self,
        owner: type,
        name: str,
        function: Any,
        *,
        is_query: bool,
        is_async: bool = False,
        is_level_2: bool = False,
    ) -> None:
        codec_for = partial(
            ValueCodec, owner=owner, is_level_2=is_level_2, is_stub=_is_stub(function)
        )
        self.name, self.title = name, f"{unversioned(owner.__name__)}.{name}"
        if is_async:
            if not any(map(inspect.iscoroutinefunction, (function, inspect.unwrap(function)))):
                raise InvalidClass(f"{self.title} must be an async def, as it is of an actor")
        elif inspect.iscoroutinefunction(function) or inspect.isgeneratorfunction(function):
            raise InvalidClass(f"{self.title} must be a plain def; to wait, raise quorate.NotYet")
        self.function: Callable[..., Any] = function
        self.is_query, self._runner = is_query, "worker" if is_async else "node"
        parameters = list(inspect.signature(function).parameters.values())[1:]
        self.signature = inspect.Signature(parameters)
        try:
            self.hints: dict[str, Any] = get_type_hints(function, include_extras=True)
        except UNREADABLE as error:
            raise unreadable(self.title, error) from None
        self._durations = {
            key for key, hint in self.hints.items() if key.endswith("_ms") and hint in _NUMBERS
        }
        self._prefix = name.encode() + b" "
        self._positional = [each.name for each in parameters if each.kind != each.KEYWORD_ONLY]
        self._codecs = {
            each.name: codec_for(self._hint_of(each), f"{self.title}: {each.name}")
            for each in parameters
        }
        self._result = codec_for(self.hints.get("return", Any), f"{self.title}: return")
        self.error_parts = codec_for(list[Any], self.title)
        codecs = self._codecs.values()
        self._may_nest = any(each.hint not in tuple(codec.SCALARS) for each in codecs)
        self._is_closed = all(each.shape.is_closed for each in codecs)
        self._with_fields = [key for key, each in self._codecs.items() if each.shape.has_fields]
        self._with_keys = [each for each in codecs if each.keys]
        self._with_hooks = [key for key, each in self._codecs.items() if each.shape.has_hook]
        self._takes_keywords = all(each.kind in _KEYWORD_KINDS for each in parameters)
        self._is_plain = (
            self._takes_keywords
            and all(each.is_plain for each in codecs)
            and not any(_is_mutable(each.default) for each in parameters)
        )
        is_simple = self._is_closed and not self._with_keys and not self._with_fields
        self._unchecked_heads = _MAP_HEADS if self._is_plain and is_simple else frozenset()
        self.fits_level_1 = self._is_plain and self._result.is_plain
        self._wants_exact = bool(self._result.shape.fitting) or any(  # else the plain form is exact
            leaf is datetime for _, leaf in codec.walk_hint(self._result.hint, "")
        )
        self._wants_exact |= self._result.needs_names or self._result.has_zones
        self._takes_scalars = self._is_plain and not any(each.needs_names for each in codecs)
        self._gives_scalars = self._result.is_plain and not self._result.needs_names
        self._is_read_as_is = self._gives_scalars and not self._result.shape.has_defaults
        self._answers_by_names = is_async and self._result.needs_names  # all callers of actors can
        self._without_arguments = b""
        if self._is_plain:
            self._by_name, self._by_position = map(self._decoder, (False, True))
            if all(each.default is not each.empty for each in parameters):
                self._without_arguments = self.encode((), {})

    def _hint_of(self, parameter: Parameter) -> Any:
        hint = self.hints.get(parameter.name, Any)
        if parameter.kind is Parameter.VAR_POSITIONAL:
            return GenericAlias(tuple, (hint, ...))
        return GenericAlias(dict, (str, hint)) if parameter.kind is Parameter.VAR_KEYWORD else hint

    def _decoder(self, is_array: bool) -> Callable[[bytes], Any]:
        fields = [
            (key, self._codecs[key].hint, NODEFAULT if it.default is it.empty else it.default)
            for key, it in self.signature.parameters.items()
        ]
        options: Any = {"kw_only": True, "forbid_unknown_fields": True, "array_like": is_array}
        return codec.decoder(msgspec.defstruct(self.name, fields, **options)).decode

    def refusals(self) -> list[str]:
        """Why new code must not have these annotations, although stored calls can be decoded."""
        return [it for each in (*self._codecs.values(), self._result) for it in each.refusals()]

    @property
    def usage(self) -> str:
        """The method and its parameters for error messages: ``Stock.take(item, count)``."""
        return f"{self.title}({', '.join(self.signature.parameters)})"

    # ---- the caller ----------------------------------------------------------------------------

    def encode(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> bytes:
        """Encode a call for the wire: the method's name, a space, and the arguments.

        Raises:
            UsageError: the arguments do not match the signature.
        """
        if self._without_arguments and not args and not kwargs:
            return self._without_arguments
        given = dict(zip(self._positional, args), **kwargs)  # noqa: B905 - the keyword is slow
        try:
            if len(given) != len(args) + len(kwargs) or not self._is_plain:
                given = self.signature.bind(*args, **kwargs).arguments
            if self._takes_scalars and codec.SCALARS.issuperset(map(type, given.values())):
                self._by_name(body := codec.encode(given))
            else:
                body = self._encode_arguments(self._in_milliseconds(given))
        except (Unfit, *codec.UNFIT) as error:
            reason = str(error).replace("`$.", "`").removeprefix(f"{self.title}: ")
            if " - at " not in reason and not isinstance(error, Unfit):
                reason = reason.replace(" field ", " argument ")
            raise UsageError(f"{self.usage}: {reason.removeprefix('Object ')}") from None
        if (self._wants_exact or self._with_fields) and body[:1] != EXACT:
            body = _MAP_32 + len(given).to_bytes(4) + body[1 if len(given) < 16 else 3 :]
        return self._prefix + body

    def _in_milliseconds(self, given: dict[str, Any]) -> dict[str, Any]:
        """Convert each ``timedelta`` that is given for a number whose name ends in ``_ms``."""
        for key in self._durations:
            if isinstance(value := given.get(key), timedelta):
                given[key] = value // _MILLISECOND if value.days < 0 else -(-value // _MILLISECOND)
        return given

    def _encode_arguments(self, given: dict[str, Any]) -> bytes:
        codecs, size_max = self._codecs, ARGUMENTS_BYTES_MAX
        parts = {}
        for key, each in given.items():
            if key not in codecs:
                raise TypeError(f"unknown argument `{key}`")
            try:
                parts[key] = codecs[key].pack_argument(each, size_max)
            except msgspec.ValidationError as error:
                reason, _, place = str(error).partition("`$")
                raise TypeError(
                    f"{reason}`{key}{place}" if place else f"{reason} - at `{key}`"
                ) from None
        body = self._join_arguments(parts)
        is_plain = self._is_plain and body[:1] != EXACT
        taken = asdict(self._by_name(body)) if is_plain else self._decode_each(body)
        # ``__post_init__`` runs again on the node; if that would change the value, send it exactly.
        for key in self._with_hooks:
            if key in parts and codecs[key].pack(taken[key], size_max) != parts[key]:
                parts[key] = codecs[key].pack(given[key], size_max, prefers_exact=True)
                body = self._join_arguments(parts)
        return body

    def _join_arguments(self, parts: dict[str, bytes]) -> bytes:
        raw = {}
        for key, each in parts.items():
            if each[:1] == EXACT or not self._takes_keywords:
                return EXACT + codec.encode(parts)
            raw[key] = Raw(each)
        return codec.encode(raw)

    def read(self, answer: bytes) -> Any:
        """Return the value in a final answer, or raise its error."""
        if answer[:1] == RESULT:
            if self._is_read_as_is:
                try:
                    return self._result.decode(answer[1:])
                except msgspec.DecodeError:
                    pass  # the exact form, other code, or a wrong annotation
            try:
                return self._result.unpack_result(answer[1:])
            except Unfit as error:
                reason = str(error).removeprefix(f"{self.title}: ")
                # After a command, no handler of ``DidNotHappen`` may repeat it.
                raise (CallFailed if self.is_query else OutcomeUnknown)(
                    f"{self.title} has run, but this code cannot read its result: {reason}"
                ) from None
        namespace = inspect.unwrap(self.function).__globals__
        raise error_in(answer, self.title, namespace, self.error_parts, self._runner)

    # ---- a node at level 1 ---------------------------------------------------------------------

    def prepare(self, name: str, value: Any) -> Any:
        """Prepare the argument ``name`` for ``codec.encode``; "return" names the result."""
        if type(value) in codec.SCALARS:
            return value
        return codec.tagged(value) if self.hints.get(name, Any) is Any else codec.ordered(value)

    def arguments(self, body: bytes) -> dict[str, Any]:
        """Decode all arguments, with defaults; raises one of ``codec.UNFIT``."""
        if self._may_nest and len(body) > codec.DEPTH_MAX:
            codec.check_depth(body)
        is_array = b"\x90" <= body < b"\xa0" or body[:1] == b"\xdc"
        return asdict((self._by_position if is_array else self._by_name)(body))

    # ---- a node or runner ----------------------------------------------------------------------

    def take(self, body: bytes) -> dict[str, Any]:
        """Decode all arguments, with defaults; raises if they do not fit."""
        if body[:1] in self._unchecked_heads:  # the decoder finds all that can be wrong
            return asdict(self._by_name(body))
        if not self._is_plain or body[:1] == EXACT:
            return self._decode_each(body)
        if len(body) > codec.DEPTH_MAX and not self._is_closed:
            codec.check_depth(body)
        for each in self._with_keys:
            each.check_keys(body)
        is_array = b"\x90" <= body < b"\xa0" or body[:1] == b"\xdc"
        arguments = asdict((self._by_position if is_array else self._by_name)(body))
        if self._with_fields and (is_array or body[:1] == _MAP_32):
            given = codec.decode(body)
            if type(given) is list:
                given = dict(zip(arguments, given, strict=False))
            for key in self._with_fields:
                self._codecs[key].check_fields(given.get(key))
        for key in self._with_fields:
            self._codecs[key].pin_defaults(arguments[key])
        return arguments

    def _decode_each(self, body: bytes) -> dict[str, Any]:
        parts = _decode_exact_parts(body[1:]) if body[:1] == EXACT else self._split_arguments(body)
        arguments = {}
        for key, each in self.signature.parameters.items():
            if key in parts:
                arguments[key] = self._codecs[key].unpack_argument(parts.pop(key))
            elif each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD):
                arguments[key] = () if each.kind is each.VAR_POSITIONAL else {}
            elif each.default is each.empty:
                raise TypeError(f"missing required argument `{key}`")
            # Copy a mutable default: a change to it would outlive the call and not be replicated.
            else:
                arguments[key] = (
                    deepcopy(each.default) if _is_mutable(each.default) else each.default
                )
        if parts:
            raise TypeError(f"unknown argument `{min(parts)}`")
        return arguments

    def _split_arguments(self, body: bytes) -> dict[str, bytes]:
        """Split arguments sent as a plain msgpack map or array into each parameter's bytes."""
        codec.check_depth(body)
        raw, parameters = _decode_plain_parts(body), self.signature.parameters
        if type(raw) is list:
            raw = self.signature.bind_partial(*raw).arguments
        elif rest := [key for key, it in parameters.items() if it.kind is it.VAR_KEYWORD]:
            others = [key for key in raw if key in rest or key not in parameters]
            raw[rest[0]] = {key: raw.pop(key) for key in others}
        return {key: codec.encode(each) for key, each in raw.items()}

    def meaning(self, body: bytes) -> list[tuple[str, bytes]]:
        """The name and the ``Meaning`` of each argument that differs from its default.

        It raises as ``take`` and ``Meaning`` do.
        """
        found = []
        for key, value in sorted(self.take(body).items()):
            each = self.signature.parameters[key]
            default = ABSENT if each.default is each.empty else each.default
            if each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD) and not value:
                continue
            if meant := Meaning(self._codecs[key].catalog).unless_default(value, default):
                found.append((key, meant))
        return found

    def run(self, function: Callable[..., Any], it: Any, arguments: dict[str, Any]) -> Any:
        """Call ``function`` (the method or its wrapper) on ``it`` with decoded arguments."""
        if self._takes_keywords:
            return function(it, **arguments)
        bound = inspect.BoundArguments(self.signature, arguments)
        return function(it, *bound.args, **bound.kwargs)

    def answer(self, value: Any, size_max: int, body: bytes = EXACT) -> bytes:
        """Encode a result in a form that the caller, who sent the arguments ``body``, can read.

        Raises:
            Unfit: the value cannot be encoded, or the answer would be larger than ``size_max``.
        """
        result = self._result
        if type(value) in codec.SCALARS and self._gives_scalars:
            try:
                if len(answer := RESULT + codec.encode(value)) <= size_max:
                    return answer
            except codec.UNFIT:
                pass  # the slower path below raises a better error
        elif type(value) is result.flat_record and (data := result.pack_flat(value, size_max - 1)):
            if result.marks_results and body[:1] in _KNOWS_EXACT:
                data = result.marked_result(data, size_max - 1, is_coerced=False)
            return RESULT + data
        if body[:1] not in _KNOWS_EXACT and not self._answers_by_names:
            return RESULT + result.pack_plain(value, size_max - 1)
        return RESULT + result.pack(
            value, size_max - 1, prefers_exact=result.shape.has_hook, is_result=True
        )


def _is_stub(function: Any) -> bool:
    """Whether the body uses nothing of the program, like ``...`` or raising a built-in error."""
    code = getattr(inspect.unwrap(function), "__code__", None)
    if code is None or set(code.co_names) - vars(builtins).keys():
        return False
    return not any(it.opcode in (*dis.haslocal, *dis.hasfree) for it in dis.get_instructions(code))


def _is_mutable(default: Any) -> bool:
    return type(default).__hash__ is None


def raised(error: BaseException, is_deliberate: bool, method: Method | None = None) -> bytes:
    """Encode an exception as an answer; ``method`` lets it hold instances of user classes."""
    return answer_for(error, is_deliberate, method.error_parts if method else None)


class Interface:
    """The methods of a class. Without any decorator, every public method is a command.

    With ``is_async`` it is an actor's class, whose methods are coroutine functions. With
    ``is_level_2`` its calls run in every node (``ValueCodec``).

    Raises:
        InvalidClass: a method cannot be called from another process.
    """

    def __init__(self, cls: type, *, is_async: bool = False, is_level_2: bool = False) -> None:
        self.cls: Any = next(each for each in cls.__mro__ if not issubclass(each, Shared))
        self.name = declared_name(self.cls) or unversioned(self.cls.__name__)
        if declared_name(self.cls) and not self.name.isidentifier():
            raise InvalidClass(
                f"the name of an actor or object has no dot or colon, unlike {self.name!r}"
            )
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
                name: Method(
                    self.cls,
                    name,
                    members[name],
                    is_query=is_query,
                    is_async=is_async,
                    is_level_2=is_level_2,
                )
                for name, is_query in (declared or public).items()
                if inspect.isfunction(members[name])
            }
        except NameError as error:
            raise unresolved(self.name, error) from None
        if not self.methods:
            raise InvalidClass(f"{cls.__name__} has no public method, so nothing could call it")

    def refusals(self) -> list[str]:
        """Why new code must not have the annotations of these methods."""
        return [it for method in self.methods.values() for it in method.refusals()]

    def method_for(self, function: object) -> Method:
        """Return the ``Method`` for a function such as ``Stock.take``. Raises UsageError."""
        for name, method in self.methods.items():
            if any(vars(base).get(name) is function for base in self.cls.__mro__):
                return method
        raise UsageError(f"{function!r} is not a command or query of {self.name}")

    def describe(self, asked: bytes) -> str:
        """Format an encoded call as Python: ``take(item='apple', count=1)``."""
        name, _, body = asked.partition(b" ")
        arguments = self.methods[name.decode()].take(body)
        return f"{name.decode()}({', '.join(f'{k}={v!r}' for k, v in arguments.items())})"


def unresolved(name: str, error: NameError) -> InvalidClass:
    """The error for an annotation that cannot be evaluated."""
    return InvalidClass(f"{name}: in an annotation, {error}; import or define it in the module")


@lru_cache(maxsize=1024)
def _cached(cls: Any, is_async: bool) -> Interface:
    return Interface(cls, is_async=is_async)


def interface_of(cls: object, *, is_async: bool = False) -> Interface:
    """The interface of a class or of its ``Shared`` subclass."""
    if not isinstance(cls, type):
        raise InvalidClass(f"{cls!r} is not a class; pass the class itself")
    return _cached(cls, is_async)
