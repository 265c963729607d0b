"""Registration: checks a class once, and keeps what a node needs to run it.

An ``ObjectClass`` is immutable, and shared by all nodes and threads of a process.
"""

from __future__ import annotations

import dataclasses
import inspect
import sys
from collections.abc import Set as AbstractSet
from functools import lru_cache
from opcode import opmap
from typing import Any, Final, get_origin

from quorate.errors import InvalidClass, Refused
from quorate.objects import codec
from quorate.objects.declare import PREVIOUS, version_of
from quorate.objects.determinism import findings
from quorate.objects.effects import Effects
from quorate.objects.interface import Method, interface_of, unresolved
from quorate.objects.source import CONVERSION, Source
from quorate.objects.wire import ANSWER_BYTES_MAX, CALL_HEAD, RAISED, RESULT

_ASKED_AT: Final = CALL_HEAD.size
_RAISE: Final = opmap["RAISE_VARARGS"]


def register(cls: type) -> ObjectClass:
    """Check a class and its earlier versions.

    Raises:
        InvalidClass: it cannot be replicated; the message says where and why.
    """
    interface = interface_of(cls)
    return _register(interface.cls, interface.name)


@lru_cache(maxsize=1024)
def _register(cls: Any, name: str) -> ObjectClass:
    try:
        return ObjectClass(cls, name)
    except NameError as error:
        raise unresolved(name, error) from None


class ObjectClass:
    """One version of a replicated class.

    Attributes:
        name: on the wire; the same for all versions.
        fingerprint: of the code that calls run.
        conversion: fingerprint that also covers ``upgrade``; 0 without a previous version.
        clean_lines: by method, the lines before its first change.
        reading: the methods that certainly change nothing.
    """

    def __init__(self, cls: type, name: str) -> None:
        self.cls: Any = cls
        self.name, self.version = name, version_of(cls)
        self.interface = interface_of(cls)
        previous = vars(cls).get(PREVIOUS)
        self.previous: ObjectClass | None = previous and _register(previous, name)
        if self.previous is not None and self.previous.version >= self.version:
            raise InvalidClass(f"{name}: version {self.version} cannot follow {self.previous}")
        self._is_typed = dataclasses.is_dataclass(cls)
        parts = self._check_fields()
        self._has_sets = any(issubclass(part, AbstractSet) for part in parts)
        self._may_nest = not self._is_typed or codec.is_recursive(cls)
        self._decode = codec.decoder(cls if self._is_typed else dict[str, Any]).decode
        methods = self.interface.methods
        self._methods = {key.encode(): each for key, each in methods.items()}
        source = Source(cls, with_conversion=False)
        whole = Source(cls, with_conversion=True) if previous else source
        if found := findings(whole, {key for key, each in methods.items() if each.is_query}):
            raise InvalidClass("\n  ".join([f"{cls.__name__} cannot be replicated:", *found]))
        self._files = frozenset(unit.file for unit in source.units)
        self.fingerprint = source.fingerprint()
        self.conversion = whole.fingerprint() if previous else 0
        effects = Effects(source, [part for part in parts if _is_record(part)])
        self.clean_lines = {k: effects.clean_lines(m.function.__code__) for k, m in methods.items()}
        self.reading = frozenset(filter(effects.only_reads, methods))
        self._check_new()

    def __str__(self) -> str:
        return f"{self.name} version {self.version}"

    def _check_fields(self) -> list[type]:
        """Return the classes of all values in the fields."""
        if not self._is_typed:
            bases = self.cls.__mro__[:-1]
            if any(vars(base).get("__slots__") or base.__module__ == "builtins" for base in bases):
                raise InvalidClass(f"{self.name} has state outside __dict__; make it a dataclass")
            return []
        if reason := codec.why_unfit(self.cls, self.name, may_be_any=False):
            raise InvalidClass(reason)
        origins = [get_origin(hint) or hint for _, hint in codec.leaves(self.cls, "")]
        return [origin for origin in origins if isinstance(origin, type)]

    def _check_new(self) -> None:
        try:
            it = self.cls()
        except Exception as error:
            reason = "the first command creates the object, so give every field a default"
            raise InvalidClass(f"{self.cls.__name__}() raised {error!r}; {reason}") from error
        try:
            self.decode(self.encode(it))
        except codec.UNFIT as error:
            raise InvalidClass(f"{self.why_unfit(it)}: {error}") from None

    def versions(self) -> list[ObjectClass]:
        """This version and the earlier ones, newest first."""
        return [self, *(self.previous.versions() if self.previous else ())]

    # ---- state ---------------------------------------------------------------------------------

    def encode(self, it: Any) -> bytes:
        """An object's fields as a msgpack map."""
        if not self._is_typed:
            return codec.encode(codec.tagged(vars(it)))
        return codec.encode(codec.ordered(it) if self._has_sets else it)

    def decode(self, data: bytes) -> Any:
        """A new object; raises if a field does not match its annotation."""
        if self._is_typed:
            return self._decode(data)
        it = object.__new__(self.cls)
        vars(it).update(self._decode(data))
        return it

    def check_depth(self, data: bytes, *, is_foreign: bool = False) -> None:
        """Raise if a state is nested too deeply; ``is_foreign``: a client has encoded it."""
        if self._may_nest or is_foreign:
            codec.check_depth(data)

    def why_unfit(self, it: Any) -> str:
        """Name the field that cannot be saved, in words that no library version changes."""
        hints = codec.field_hints(self.cls) if self._is_typed else dict.fromkeys(vars(it), Any)
        for name, hint in hints.items():
            try:
                value = getattr(it, name)
                data = codec.encode(codec.tagged(value) if hint is Any else value)
                self.check_depth(b"\x91" + data)  # one level down, as in the object
                codec.decoder(hint).decode(data)
            except Exception:
                why = "cannot be encoded" if hint is Any else "does not fit its annotation"
                return (
                    f"{self.name}.{name} has a value that {why}"
                    + " or is nested too deeply" * self._may_nest
                )
        return f"{self.name} cannot be encoded and decoded"

    def convert(self, old: Any) -> Any:
        """The object of this version for one of the previous version."""
        assert self.previous is not None
        if isinstance(inspect.getattr_static(self.cls, CONVERSION, 0), (classmethod, staticmethod)):
            owner = next(base for base in self.cls.__mro__ if CONVERSION in vars(base))
            if owner not in self.previous.cls.__mro__:  # that one converts an older version
                new = self.cls.upgrade(old)
                if type(new) is not self.cls:
                    raise TypeError(f"upgrade returned a {type(new).__name__}")
                return new
        fields = codec.decode(self.previous.encode(old))
        if not self._is_typed:
            return self.decode(codec.encode(codec.tagged(vars(self.cls()) | fields)))
        if lost := sorted(fields.keys() - codec.field_hints(self.cls).keys()):
            raise TypeError(f"the field {lost[0]} would be lost; write a class method upgrade")
        return self.decode(codec.encode(codec.ordered(fields)))

    # ---- calls ---------------------------------------------------------------------------------

    def parse(self, call: bytes) -> tuple[Method, dict[str, Any]]:
        """The method and the arguments of a call.

        Raises:
            ValueError: this version cannot take the call; the text is for the caller.
        """
        name, _, body = call[_ASKED_AT:].partition(b" ")
        method = self._methods.get(name)
        if method is None:
            known = ", ".join(self.interface.methods)
            raise ValueError(f"the cluster runs {self}, which has only these methods: {known}")
        try:
            return method, method.arguments(body)
        except Exception as error:
            usage = f"{method.name}({', '.join(method.signature.parameters)})"
            raise ValueError(f"the arguments do not fit {usage} of {self}") from error

    def returned(self, method: Method, value: Any) -> bytes:
        """The answer for a result."""
        return RESULT + codec.encode(method.prepare("return", value))

    def raised(self, error: BaseException) -> bytes:
        """The answer for an exception. Python's own messages are left out: they vary by version."""
        name = type(error).__name__
        if self.is_deliberate(error) or type(error) is KeyError:
            for prepare in (codec.tagged, codec.ordered):
                try:
                    body = codec.encode(prepare([name, list(error.args), vars(error)]))
                except (*codec.UNFIT, AttributeError):
                    continue
                if len(body) < ANSWER_BYTES_MAX:
                    return RAISED + body
        return RAISED + codec.encode([name, None, {}])

    def is_deliberate(self, error: BaseException) -> bool:
        """Whether the error is a refusal, or comes from a ``raise`` in the class's own source."""
        last = error.__traceback__
        if isinstance(error, Refused) or last is None:
            return True
        while last.tb_next is not None:
            last = last.tb_next
        code = last.tb_frame.f_code
        return code.co_filename in self._files and code.co_code[last.tb_lasti] == _RAISE


def _is_record(cls: type) -> bool:
    """Whether its values may have mutable parts and methods that a user wrote."""
    is_users = cls.__module__.partition(".")[0] not in sys.stdlib_module_names
    return dataclasses.is_dataclass(cls) or (is_users and issubclass(cls, tuple))
