"""Images: the fields of pure objects, and of all that they refer to, as bytes.

The fields are found by reflection, so new state needs no change here. An image keeps the order of
dicts, shared references and cycles. Compiled and interpreted objects have equivalent images, but
only the sources can load one, because a compiled class cannot be allocated without its constructor.

Unlike a pickle, an image has no instruction to call anything. It names only classes, functions and
constants of ``PACKAGES``, and loading allocates objects and sets their fields.

Invariant: a value is encoded completely, or refused with the path that leads to it.
"""

import importlib
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Container, Iterable, Mapping
from enum import Enum
from functools import cache, partial
from itertools import chain
from struct import Struct
from types import BuiltinFunctionType, FunctionType, MemberDescriptorType, MethodType, ModuleType
from typing import Any

from quorate.errors import QuorateError

PACKAGES = ("consensus", "objects", "protocol", "replication", "service", "tree")
"""The packages that hold a server's state."""

_PREFIXES = (
    *(f"quorate.{package}." for package in PACKAGES if package != "objects"),
    # The others load and inspect code.
    *(f"quorate.objects.{name}" for name in ("active", "host", "running", "throttle", "timers")),
    *("quorate.objects.stored", "quorate.objects.work"),
    *("quorate.objects.instance", "quorate.migration.level1.instance"),
)
_DICTS = (dict, Counter, OrderedDict, defaultdict)
_CONTAINERS = (list, set, deque, *_DICTS)
_BUILTINS = {kind.__name__: kind for kind in (*_CONTAINERS, tuple, frozenset, object, int)}
_FUNCTIONS = (FunctionType, MethodType, BuiltinFunctionType)
_PLAIN = (int, bytes, str, float, bool, type(None), bytearray, set, frozenset)
_SHARED_BYTES_MIN = 256
_FLUSH_BYTES = 1 << 20
_UNSET = object()

# A tag below 128 is that integer.
_NONE, _FALSE, _TRUE, _MISSING, _INT, _BIG, _FLOAT, _BYTES, _TEXT, _BUFFER = range(128, 138)
_SEEN, _GIVEN, _NAMED, _ENUM, _METHOD, _PARTIAL, _FROZEN, _CONTAINER, _OBJECT = range(138, 147)
_SINGLETONS = {_NONE: None, _FALSE: False, _TRUE: True, _MISSING: _UNSET}
_SIZED, _NUMBER, _REAL = Struct("<BI"), Struct("<Bq"), Struct("<Bd")

Fields = dict[str, Any]


class ImageError(QuorateError):
    """A value has no image, or bytes are not an image. ``path``: the fields that lead there."""

    path = ""

    def __str__(self) -> str:
        return f"{self.path[1:]}: {self.args[0]}" if self.path else str(self.args[0])


def encode(value: object) -> bytes:
    """The image of a small value."""
    parts: list[bytes] = []
    ImageWriter(parts.append).write(value)
    return b"".join(parts)


def decode(image: bytes, given: Mapping[str, object] | None = None) -> Any:
    """Load an image; ``given`` replaces the values that the writer was given under these names.

    Raises:
        ImageError: it is malformed, or names something that is not allowed or does not exist.
    """
    try:
        return _Reader(image, given or {}).value()
    except ImageError:
        raise
    except Exception as error:
        raise ImageError(f"{type(error).__name__}: {error}") from error


def fields_of(value: Any) -> Fields:
    """An object's fields, whether it is compiled, has slots or has a dict."""
    fields = {name: getattr(value, name, _UNSET) for name in _declared(value.__class__)}
    fields.update(getattr(value, "__dict__", ()))
    return fields


@cache
def _declared(kind: Any) -> tuple[str, ...]:
    slots = [
        name
        for base in kind.__mro__
        for name, member in vars(base).items()
        if isinstance(member, MemberDescriptorType)
    ]
    names = (*getattr(kind, "__mypyc_attrs__", ()), *slots)
    return tuple(name for name in names if not name.startswith("__"))


def _is_ours(named: object) -> bool:
    return str(getattr(named, "__module__", "")).startswith(_PREFIXES)


def _is_constant(value: object) -> bool:
    """Whether a module's value keeps its identity: code may compare it with ``is``."""
    return type(value) in (object, Struct) or _is_ours(type(value))


def constants() -> dict[int, str]:
    """The names of the constants in the loaded modules of ``PACKAGES``, by ``id``."""
    return {
        id(value): f"{name}:{key}"
        for name, module in list(sys.modules.items())
        if name.startswith(_PREFIXES)
        for key, value in vars(module).items()
        if _is_constant(value)
    }


def _find(name: str) -> Any:
    if name in _BUILTINS:
        return _BUILTINS[name]
    module, _, key = name.partition(":")
    if module.startswith(_PREFIXES):
        found = vars(importlib.import_module(module)).get(key)
        if _is_ours(found) or _is_constant(found):
            return found
    raise ImageError(f"{name!r} is not a class, function or constant of a pure module")


class ImageWriter:
    """Writes one image.

    Args:
        emit: receives the image in chunks.
        given: values from outside; only their names are written.
        named: the result of ``constants``.
        edits: by class, functions that may change a copy of an object's fields, and return the
            class to write.
    """

    def __init__(
        self,
        emit: Callable[[bytes], None],
        given: Mapping[str, object] | None = None,
        named: Mapping[int, str] | None = None,
        edits: Mapping[type, Callable[[Fields], type]] | None = None,
    ) -> None:
        self._emit = emit
        self._given = {id(value): name for name, value in (given or {}).items()}
        self._named = named or {}
        self._edits = edits or {}
        self._out = bytearray()
        self._numbers: dict[int, int] = {}
        self._seen: list[object] = []  # also keeps temporary values alive, and so their ids unique
        self._shapes: dict[tuple[Any, ...], tuple[Any, ...]] = {}

    def write(self, value: object) -> None:
        """Write the value.

        Raises:
            ImageError: it refers to something that has no image.
        """
        self._values((value,))
        self._emit(bytes(self._out))

    def _values(self, values: Iterable[Any]) -> None:
        out = self._out
        for value in values:
            kind = type(value)
            if kind is int and 0 <= value < _NONE:
                out.append(value)
            elif kind is int and -(1 << 63) <= value < 1 << 63:
                out += _NUMBER.pack(_INT, value)
            elif value is None:
                out.append(_NONE)
            elif kind is bool:
                out.append(_TRUE if value else _FALSE)
            elif kind is bytes and len(value) < _SHARED_BYTES_MIN:
                self._sized(_BYTES, value)
            elif id(value) in self._numbers:
                out += _SIZED.pack(_SEEN, self._numbers[id(value)])
            else:
                self._other(kind, value)

    def _sized(self, tag: int, data: bytes) -> None:
        self._out += _SIZED.pack(tag, len(data))
        self._out += data
        if len(self._out) > _FLUSH_BYTES:
            self._emit(bytes(self._out))
            self._out.clear()

    def _tagged(self, tag: int, *values: object) -> None:
        self._out.append(tag)
        self._values(values)

    def _remember(self, value: object) -> None:
        self._numbers[id(value)] = len(self._seen)
        self._seen.append(value)

    def _other(self, kind: type, value: Any) -> None:
        if kind is int:
            self._sized(_BIG, value.to_bytes(value.bit_length() // 8 + 1, signed=True))
        elif kind is float:
            self._out += _REAL.pack(_FLOAT, value)
        elif value is _UNSET:
            self._out.append(_MISSING)
        elif self._whole(kind, value):
            self._remember(value)
        elif kind in _CONTAINERS:
            extra = value.maxlen if kind is deque else getattr(value, "default_factory", None)
            self._tagged(_CONTAINER, kind, extra, len(value))
            self._remember(value)
            self._values(chain.from_iterable(value.items()) if kind in _DICTS else value)
        else:
            self._object(kind, value)

    def _whole(self, kind: type, value: Any) -> bool:
        """Write a value that the reader creates after its parts; False if it is not one."""
        if kind is bytes or kind is bytearray:
            self._sized(_BYTES if kind is bytes else _BUFFER, value)
        elif kind is str:
            self._sized(_TEXT, value.encode(errors="surrogatepass"))
        elif id(value) in self._given:
            self._tagged(_GIVEN, self._given[id(value)])
        elif isinstance(value, Enum):
            self._tagged(_ENUM, kind, value.value)
        elif id(value) in self._named:
            self._tagged(_NAMED, self._named[id(value)])
        elif isinstance(value, (tuple, frozenset)):
            self._tagged(_FROZEN, kind, len(value), *value)
        elif kind is partial:
            self._tagged(_PARTIAL, value.func, value.args, value.keywords)
        elif kind in _FUNCTIONS or isinstance(value, type):
            self._callable(value)
        else:
            return False
        return True

    def _callable(self, value: Any) -> None:
        owner, name = getattr(value, "__self__", None), value.__name__
        if owner is not None and not isinstance(owner, ModuleType):
            self._tagged(_METHOD, owner, name)
            return
        if _BUILTINS.get(name) is not value:
            name = f"{value.__module__}:{value.__qualname__}"
        _find(name)
        self._tagged(_NAMED, name)

    def _object(self, kind: type, value: object) -> None:
        fields = fields_of(value)
        if kind in self._edits:
            kind = self._edits[kind](fields)
        shape = (kind, *fields)
        if shape not in self._shapes and isinstance(value, (*_CONTAINERS, BaseException)):
            raise ImageError(f"{kind.__name__} has state outside its fields")
        self._tagged(_OBJECT, self._shapes.setdefault(shape, shape))
        self._remember(value)
        remaining = iter(fields.values())
        try:
            self._values(remaining)
        except ImageError as error:
            error.path = f".{shape[-1 - len(list(remaining))]}{error.path}"
            raise


class _Reader:
    def __init__(self, image: bytes, given: Mapping[str, object]) -> None:
        self._image = image
        self._given = given
        self._position = 0
        self._seen: list[object] = []

    def value(self) -> Any:
        tag = self._image[self._position]
        if tag < _INT:
            self._position += 1
            return _SINGLETONS.get(tag, tag)
        if tag in (_INT, _FLOAT):
            return self._fixed(_NUMBER if tag == _INT else _REAL)
        if tag == _SEEN:
            return self._seen[self._fixed(_SIZED)]
        if tag < _SEEN:
            return self._sized(tag)
        self._position += 1
        if tag == _OBJECT:
            return self._object()
        return self._container() if tag == _CONTAINER else self._remember(self._whole(tag))

    def _remember(self, value: Any) -> Any:
        self._seen.append(value)
        return value

    def _fixed(self, layout: Struct) -> Any:
        self._position += layout.size
        return layout.unpack_from(self._image, self._position - layout.size)[1]

    def _sized(self, tag: int) -> Any:
        size = self._fixed(_SIZED)
        data = self._image[self._position : self._position + size]
        self._position += size
        if len(data) < size:
            raise ImageError("it is cut short")
        if tag == _BIG:
            return int.from_bytes(data, signed=True)
        if tag == _BYTES:
            return data if size < _SHARED_BYTES_MIN else self._remember(data)
        is_text = tag == _TEXT
        return self._remember(data.decode(errors="surrogatepass") if is_text else bytearray(data))

    def _whole(self, tag: int) -> Any:
        first = self.value()
        if tag == _GIVEN:
            try:
                return self._given[first]
            except KeyError:
                raise ImageError(f"it needs {first}") from None
        if tag == _NAMED:
            return _find(first)
        second = self.value()
        if tag == _ENUM and issubclass(first, Enum):
            return first(second)
        if tag == _FROZEN:
            items = [self.value() for _ in range(second)]
            return frozenset(items) if first is frozenset else tuple.__new__(first, items)
        if tag == _PARTIAL:
            return partial(first, *second, **self.value())
        if tag == _METHOD and not second.startswith("__"):
            method = getattr(type(first), second)
            if _is_ours(method) or type(first) in (*_CONTAINERS, Struct):
                return method.__get__(first)
        raise ImageError(f"it is malformed before byte {self._position}")

    def _container(self) -> Any:
        kind, extra, count = self.value(), self.value(), self.value()
        if kind not in _CONTAINERS:
            raise ImageError(f"it is malformed before byte {self._position}")
        found = self._remember(deque(maxlen=extra) if kind is deque else kind())
        if kind is defaultdict:
            found.default_factory = extra
        for _ in range(count):
            item = self.value()
            if kind in _DICTS:
                found[item] = self.value()
            elif kind is set:
                found.add(item)
            else:
                found.append(item)
        return found

    def _object(self) -> Any:
        kind, *names = self.value()
        found = self._remember(object.__new__(kind))
        for name in names:
            value = self.value()
            if name.startswith("__"):
                raise ImageError(f"{name!r} is not a field")
            # In a compiled class, attributes of the class are fields of each object.
            if value is not _UNSET and (hasattr(found, "__dict__") or name in _declared(kind)):
                object.__setattr__(found, name, value)
        return found


def first_difference(
    one: object, other: object, ignored: Mapping[type, Container[object]] | None = None
) -> str | None:
    """The path to a field in which two object graphs differ, or None. ``ignored`` is by class."""
    compared: set[tuple[int, int]] = set()

    def differs(left: Any, right: Any) -> str | None:
        # A compiled field of type int or tuple keeps only the value of an enum or a named tuple.
        if type(left) is not type(right) and not _is_unboxed(left, right):
            return ""
        if type(left) in _PLAIN or isinstance(left, (type, Enum, FunctionType)):
            return None if left == right else ""
        if (id(left), id(right)) in compared:
            return None
        compared.add((id(left), id(right)))
        if isinstance(left, (*_CONTAINERS, tuple)) and len(left) != len(right):
            return ""
        skipped = ignored.get(type(left), ()) if ignored else ()
        for step, mine, theirs in _pairs(left, right):
            if mine is theirs or step in skipped:
                continue
            if (path := differs(mine, theirs)) is not None:
                return f"[{step}]{path}" if isinstance(step, int) else f".{step}{path}"
        return None

    found = differs(one, other)
    return found and found.lstrip(".")


def _is_unboxed(one: object, other: object) -> bool:
    kinds = {type(one), type(other)}
    return any(
        base in kinds and all(issubclass(kind, base) for kind in kinds) for base in (int, tuple)
    )


def _pairs(left: Any, right: Any) -> Iterable[tuple[int | str, Any, Any]]:
    """Corresponding parts, by position or name. Keys may be users' data, so they name no part."""
    if isinstance(left, (*_CONTAINERS, tuple)):
        yield from zip(range(len(left)), left, right, strict=True)
        if isinstance(left, dict):
            yield from zip(range(len(left)), left.values(), right.values(), strict=True)
    else:
        is_method = type(left) in _FUNCTIONS
        for name in ("__name__", "__self__") if is_method else fields_of(left) | fields_of(right):
            yield name, getattr(left, name, _UNSET), getattr(right, name, _UNSET)
