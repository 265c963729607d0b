"""The JSON of a setting that has a type: decodes it strictly, and encodes what decodes again.

Keys that the type lacks are allowed, so that old and new code can share a setting. But beside a
field that is left to its default, such a key may be that field misspelt, and the data is invalid.
"""

import codecs
import dataclasses
import json
from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any, Final

import msgspec

from quorate.errors import UsageError
from quorate.late_imports import late_import

_ENCODINGS: Final = (
    "utf-8-sig",
    *(f"utf-{n}{end}" for n in (16, 32) for end in ("", "-le", "-be")),
)
"""What ``json.detect_encoding`` may return besides UTF-8."""


class TypedJson:
    """For one type; raises ``UsageError`` if no JSON can match it."""

    def __init__(self, kind: Any) -> None:
        self._kind = kind
        try:
            with late_import():  # msgspec imports its helpers at their first use
                for name in _ENCODINGS:
                    codecs.lookup(name)
                if not _is_pydantic(kind):
                    self._decoder = msgspec.json.Decoder(kind, dec_hook=_decode_model)
                    # Unlike the decoder, this refuses a class that no JSON can match.
                    msgspec.json.schema(kind, schema_hook=_schema_of_model)
        except (TypeError, NameError) as error:
            reason = str(error).rpartition("\n")[2]
            raise UsageError(
                f"JSON cannot be decoded as {kind!r} ({reason}); pass a function as decode="
            ) from None

    def decode(self, data: bytes, *, is_whole: bool = False) -> Any:
        """Raise if the data is invalid; with ``is_whole``, also if the value would lack a key."""
        # Editors and shells on Windows write a byte order mark, or UTF-16.
        text, kind = data.decode(json.detect_encoding(data)), self._kind
        value = _validate(kind, text) if _is_pydantic(kind) else self._decoder.decode(text)
        given = json.loads(text, object_pairs_hook=_without_repeats)
        for where, unknown, omitted in _unknown_keys(given, value, "$"):
            if omitted:
                raise ValueError(
                    f"`{where}` has the unknown key {unknown!r} and lacks {omitted[0]!r}; "
                    "correct the key, or give every field"
                )
            if is_whole:
                raise ValueError(f"`{where}` has the unknown key {unknown!r}, which would be lost")
        return value

    def encode(self, value: Any) -> bytes:
        """Raise unless readers would get an equal value."""
        with late_import():
            is_model = _is_pydantic(type(value))
            data = _dump(value) if is_model else msgspec.json.encode(value, enc_hook=_encode_model)
        read = self.decode(data)
        cls: Any = type(value)
        if read != value and cls.__eq__ is not object.__eq__:
            raise ValueError("readers would get another value; give each part its annotated type")
        return data


def _is_pydantic(cls: Any) -> bool:
    return isinstance(cls, type) and hasattr(cls, "__pydantic_validator__")


def _validate(cls: Any, text: str | bytes) -> Any:
    validate = cls.__pydantic_validator__.validate_json
    try:
        return validate(text, strict=True)
    except ValueError as error:
        # After a validator of mode "before", strict mode refuses the JSON form of a date or a set.
        found: list[dict[str, Any]] = getattr(error, "errors", list)()
        if not found or any(map(_is_wrong_in_json, found)):
            raise
    return validate(text)


def _is_wrong_in_json(error: dict[str, Any]) -> bool:
    """Whether an error would also arise if the model had no such validator."""
    if not error["type"].endswith(("_type", "is_instance_of")):
        return True
    is_scalar = error["type"] in ("int_type", "float_type", "bool_type")
    return (is_scalar and error["loc"][-1:] != ("[key]",)) or isinstance(
        error["input"], int | float
    )


def _dump(model: Any) -> bytes:
    serializer = model.__pydantic_serializer__
    return bytes(serializer.to_json(model, by_alias=True, round_trip=True, warnings="error"))


def _decode_model(cls: Any, given: Any) -> Any:
    return _validate(cls, msgspec.json.encode(given))


def _encode_model(value: Any) -> msgspec.Raw:
    if not _is_pydantic(type(value)):
        raise TypeError(f"JSON cannot hold a {type(value).__name__}")
    return msgspec.Raw(_dump(value))


def _schema_of_model(cls: Any) -> dict[str, Any]:
    if not _is_pydantic(cls):
        raise TypeError(f"{cls!r} is not supported")
    return {"type": "object"}


def _without_repeats(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(found := dict(pairs)) < len(pairs):
        ((key, _),) = Counter(key for key, _ in pairs).most_common(1)
        raise ValueError(f"the key {key!r} is given twice")
    return found


def _unknown_keys(given: Any, value: Any, where: str) -> Iterator[tuple[str, str, list[str]]]:
    """For each record with a key that its class ignores: its place, the key, omitted fields."""
    parts: list[tuple[Any, Any, Any]] = []
    if getattr(value, "__pydantic_root_model__", False):
        value = value.root
    is_unchecked = where != "$" and _is_pydantic(type(value)) and dataclasses.is_dataclass(value)
    # msgspec takes a dataclass of pydantic for a plain one, and runs no validator.
    if is_unchecked and _decode_model(type(value), given) != value:
        raise ValueError(f"`{where}` is changed by validators; make its class a BaseModel")
    if isinstance(given, list) and isinstance(value, (list, tuple, set, frozenset)):
        parts = [(at, *pair) for at, pair in enumerate(zip(given, value, strict=False))]
    elif isinstance(given, dict) and isinstance(value, Mapping):
        if len(given) == len(value):  # its keys may have another type
            parts = list(zip(given, given.values(), value.values(), strict=True))
        else:  # a TypedDict
            yield from ((where, key, []) for key in given if key not in value)
            parts = [(key, given[key], value[key]) for key in given if key in value]
    elif isinstance(given, dict) and (fields := _fields_of(value)):
        parts = [
            (key, given[key], getattr(value, fields[key], None)) for key in given if key in fields
        ]
        names = {fields[key] for key in given if key in fields}
        read = getattr(value, "model_fields_set", names) if _may_rename_keys(type(value)) else names
        if len(given) > len(read) and (unknown := [key for key in given if key not in fields]):
            omitted = [key for key, name in fields.items() if name and name not in names | read]
            yield where, unknown[0], omitted
    for key, *pair in parts:
        yield from _unknown_keys(pair[0], pair[1], f"{where}.{key}")


def _may_rename_keys(cls: Any) -> bool:
    """Whether this is a model that may read a key by a name that is no field's."""
    if not hasattr(cls, "model_fields_set"):
        return False
    validators = cls.__pydantic_decorators__.model_validators.values()
    aliases = [it.validation_alias for it in cls.__pydantic_fields__.values()]
    options = ("populate_by_name", "validate_by_name")
    return (
        any(it.info.mode != "after" for it in validators)
        or any(not isinstance(it, str | None) for it in aliases)
        or any(map(cls.model_config.get, options))
        or cls.model_config.get("extra") == "allow"
    )


def _fields_of(value: Any) -> dict[str, str]:
    """The attribute for each key of a record; "" for a tag."""
    cls: Any = type(value)
    if _is_pydantic(cls):
        fields = cls.__pydantic_fields__.items()
        aliases = {name: it.validation_alias for name, it in fields}
        return {it if isinstance(it, str) else name: name for name, it in aliases.items()}
    if isinstance(value, msgspec.Struct):
        tag = value.__struct_config__.tag_field
        pairs = zip(value.__struct_encode_fields__, value.__struct_fields__, strict=True)
        return dict(pairs) | ({tag: ""} if tag else {})
    declared = dataclasses.fields(cls) if dataclasses.is_dataclass(cls) else ()
    return {it.name: it.name for it in declared or getattr(cls, "__attrs_attrs__", ())}
