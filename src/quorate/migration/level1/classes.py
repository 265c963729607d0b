"""A class at feature level 1: its fingerprints, and the codec of its state."""

import dataclasses
import inspect
from collections.abc import Set as AbstractSet
from typing import TYPE_CHECKING, Any, Final, get_origin

from quorate.errors import InvalidClass
from quorate.migration.level1.fingerprint import fingerprint_of
from quorate.objects import codec
from quorate.objects.context import HERE
from quorate.objects.interface import Method
from quorate.objects.metering import Meter
from quorate.objects.raising import is_deliberate
from quorate.objects.source import CONVERSION, Source
from quorate.objects.wire import ANSWER_BYTES_MAX, RAISED, RESULT, pack_call, unpack_call

if TYPE_CHECKING:
    from quorate.objects.classes import ObjectClass

_UNLIMITED_STEPS: Final = 1 << 40


def fingerprints_of(kind: ObjectClass) -> list[int]:
    """Those of a class and of its earlier versions, as far as feature level 1 can run them."""
    return [each.level1.fingerprint for each in kind.versions() if each.level1]


class Level1Meter(Meter):
    """A meter that only journals changes for undo: level 1 has no budget and sorts no sets."""

    __slots__ = ()

    def __init__(self, *, is_replay: bool = False) -> None:
        super().__init__(_UNLIMITED_STEPS, is_replay)

    def ordered(self, items: Any, *, is_lazy: bool = True) -> Any:  # noqa: ARG002
        """Return ``items`` unchanged: feature level 1 does not sort sets for loops."""
        return items


class Level1Class:
    """Runs one version of a class at feature level 1; raises ``InvalidClass`` if it needs level 2.

    Attributes:
        fingerprint: a hash of the syntax trees of the code that calls can run.
        conversion: fingerprint that also covers ``upgrade``; 0 without a previous version.
    """

    def __init__(self, owner: ObjectClass) -> None:
        self.owner = owner
        self.cls: Any = owner.cls
        self.name, self.version, self.interface = owner.name, owner.version, owner.interface
        self.previous: Level1Class | None = owner.previous.level1 if owner.previous else None
        if not all(each.fits_level_1 for each in self.interface.methods.values()):
            raise InvalidClass(f"a method of {self.name} needs feature level 2")
        self._is_typed = dataclasses.is_dataclass(self.cls)
        self._has_sets = any(issubclass(part, AbstractSet) for part in self._check_fields())
        self._may_nest = not self._is_typed or codec.is_recursive(self.cls)
        self._decode = codec.decoder(self.cls if self._is_typed else dict[str, Any]).decode
        source = Source(self.cls, with_conversion=False)
        self._files = frozenset(unit.file for unit in source.units)
        self.fingerprint = fingerprint_of(source)
        self.conversion = 0
        if owner.previous:
            self.conversion = fingerprint_of(Source(self.cls, with_conversion=True))
        try:
            self.load(self.encode(self.cls()))
        except codec.UNFIT as error:
            raise InvalidClass(str(error)) from None

    def __str__(self) -> str:
        return f"{self.name} version {self.version}"

    def _check_fields(self) -> list[type]:
        """Raise unless level 1 can encode all fields; return the classes in their annotations."""
        if not self._is_typed:
            bases = self.cls.__mro__[:-1]
            if any(vars(base).get("__slots__") or base.__module__ == "builtins" for base in bases):
                raise InvalidClass(f"{self.name} has state outside __dict__; make it a dataclass")
            return []
        if reason := codec.why_unfit(self.cls, self.name, may_be_any=False):
            raise InvalidClass(reason)
        origins = [get_origin(hint) or hint for _, hint in codec.walk_hint(self.cls, "")]
        return [origin for origin in origins if isinstance(origin, type)]

    # ---- state ---------------------------------------------------------------------------------

    def encode(self, it: Any) -> bytes:
        """An object's fields as a msgpack map."""
        if not self._is_typed:
            return codec.encode(codec.tagged(vars(it)))
        return codec.encode(codec.ordered(it) if self._has_sets else it)

    def load(self, data: bytes) -> Any:
        """Decode a state into a new object; raise if a field does not match its annotation."""
        if self._is_typed:
            return self._decode(data)
        it = object.__new__(self.cls)
        vars(it).update(self._decode(data))
        return it

    def check_depth(self, data: bytes, *, is_untrusted: bool = False) -> None:
        """Raise if a state is nested too deeply; ``is_untrusted``: a client has encoded it."""
        if self._may_nest or is_untrusted:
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
        """Convert ``old``, an object of the previous version of the class, to this version."""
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
            return self.load(codec.encode(codec.tagged(vars(self.cls()) | fields)))
        if lost := sorted(fields.keys() - codec.field_hints(self.cls).keys()):
            raise TypeError(f"the field {lost[0]} would be lost; write a class method upgrade")
        return self.load(codec.encode(codec.ordered(fields)))

    # ---- calls ---------------------------------------------------------------------------------

    def parse(self, call: bytes) -> tuple[Method, dict[str, Any]]:
        """The method and the arguments of a call.

        Raises:
            ValueError: this version cannot take the call; the text is for the caller.
        """
        method, body = self.owner.method_of(call)
        if method is None:
            known = ", ".join(self.interface.methods)
            raise ValueError(f"the cluster runs {self}, which has only these methods: {known}")
        _, time_ms, date_ms, seed = unpack_call(call)
        try:
            with HERE.of(pack_call(b"", time_ms, date_ms, seed ^ 1 << 62)):  # for __post_init__
                return method, method.arguments(body)
        except Exception as error:
            usage = f"{method.name}({', '.join(method.signature.parameters)})"
            raise ValueError(f"the arguments do not fit {usage} of {self}") from error

    def returned(self, method: Method, value: Any) -> bytes:
        """Encode a method's return value as the answer to its call."""
        return RESULT + codec.encode(method.prepare("return", value))

    def raised(self, error: BaseException) -> bytes:
        """Encode an exception as an answer. Omit Python's own messages: they vary by version."""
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
        """Whether the error is a ``Refused``, or comes from a ``raise`` in the user's source."""
        return is_deliberate(error, self._files)

    def replay(self, it: Any, call: bytes) -> None:
        """Reapply to the object ``it`` a command that has already succeeded on an equal state."""
        method, arguments = self.parse(call)
        HERE.of(call).meter = Level1Meter(is_replay=True)
        try:
            method.function(it, **arguments)
        finally:
            HERE.call, HERE.meter = b"", None
