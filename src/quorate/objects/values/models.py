"""Knows the classes of pydantic 2, without importing it.

A model is written as its fields and pydantic's three slots, as every release has written it.
Loading runs no validator.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final, ForwardRef

from quorate.objects.declare import DROPS
from quorate.objects.values.format import Unfit

GIVEN: Final = "__pydantic_fields_set__"
EXTRA: Final = "__pydantic_extra__"
PRIVATE: Final = "__pydantic_private__"
_UNDEFINED: Final = "PydanticUndefinedType"
_TRANSFORMERS: Final = ("AfterValidator", "PlainValidator", "WrapValidator", "SkipValidation")
SLOTS: Final = (EXTRA, GIVEN, PRIVATE)


def _has_base(cls: Any, *names: str) -> bool:
    bases = cls.__mro__ if isinstance(cls, type) else ()
    return any(it.__name__ in names and it.__module__.startswith("pydantic") for it in bases)


def is_model(cls: Any) -> bool:
    """Whether a class is a ``BaseModel``."""
    return _has_base(cls, "BaseModel") and hasattr(cls, GIVEN)


def is_url(cls: Any) -> bool:
    """Whether a class is like ``HttpUrl``, whose instances are made from their text."""
    return _has_base(cls, "_BaseUrl", "_BaseMultiHostUrl")


def is_secret(cls: Any) -> bool:
    """Whether a class is like ``SecretStr``."""
    return _has_base(cls, "_SecretBase", "_SecretField")


def is_marker(cls: Any) -> bool:
    """Whether a class is like ``EmailStr``, which only says how to validate an ordinary value."""
    is_bare = cls.__bases__ == (object,) and "__init__" not in vars(cls)
    is_schema = hasattr(cls, "__get_pydantic_core_schema__") and cls.__name__ != "ImportString"
    return bool(is_bare and is_schema)


def is_complete(cls: Any) -> bool:
    """Whether all names in the annotations of a model are defined."""
    return not any(isinstance(it, ForwardRef) for it in hints_of(cls).values())


def is_transformed(cls: Any, name: str) -> bool:
    """Whether the last word on a field's value is a validator of the user's, or nobody's."""
    marks = {type(it).__name__ for it in cls.model_fields[name].metadata}
    methods = [it.info for it in cls.__pydantic_decorators__.field_validators.values()]
    return not marks.isdisjoint(_TRANSFORMERS) or any(
        it.mode != "before" and not {name, "*"}.isdisjoint(it.fields) for it in methods
    )


def is_parsed_zone(zone: Any) -> bool:
    """Whether a time zone is the fixed offset that pydantic gives to a date that it parses."""
    return type(zone).__name__ == "TzInfo" and _has_base(type(zone), "TzInfo")


def is_undefined(default: Any) -> bool:
    """Whether the default of a field says that it has none."""
    return type(default).__name__ == _UNDEFINED


def hints_of(cls: Any) -> dict[str, Any]:
    """The annotation of each field of a model."""
    if not cls.__pydantic_complete__ and cls.model_fields:  # pydantic waits for the first instance
        cls.model_rebuild(raise_errors=False, _parent_namespace_depth=0)
    return {name: it.annotation for name, it in cls.model_fields.items()}


def field_defaults(constants: dict[str, Any]) -> dict[str, Callable[[], Any] | None]:
    """For each default of a dataclass that is a ``Field(...)``: what makes the real one, if any."""
    return {
        name: None if it.is_required() else partial(_default, it, {})
        for name, it in constants.items()
        if _has_base(type(it), "FieldInfo")
    }


def _default(info: Any, earlier: dict[str, Any]) -> Any:
    if info.default_factory is None:
        return info.get_default()
    takes_data = getattr(info, "default_factory_takes_validated_data", False)
    return info.default_factory(earlier) if takes_data else info.default_factory()


def flattened(state: dict[str, Any]) -> dict[str, Any]:
    """The fields, extra fields and private attributes in the stored attributes of a model."""
    fields = {name: it for name, it in state.items() if name not in SLOTS}
    return {**(state.get(EXTRA) or {}), **fields, **(state.get(PRIVATE) or {})}


def is_current(cls: Any, state: dict[str, Any]) -> bool:
    """Whether stored attributes are exactly those that a model declares."""
    return (
        GIVEN in state
        and [name for name in state if name not in SLOTS] == list(cls.model_fields)
        and (state.get(PRIVATE) or {}).keys() == cls.__private_attributes__.keys()
        and (state.get(EXTRA) is not None) == (cls.model_config.get("extra") == "allow")
    )


def is_edited(cls: Any, state: dict[str, Any]) -> bool:
    """Whether stored attributes alone show that the model had other fields.

    ``model_construct`` may omit required fields, and ``model_copy`` may add unknown ones.
    """
    if GIVEN not in state:
        return True
    fields = cls.model_fields
    missing = fields.keys() - state.keys() - set(state[GIVEN])
    unknown = {it for it in state if it not in fields and it[:1] != "_" and not hasattr(cls, it)}
    private = [it for k, it in cls.__private_attributes__.items() if k not in flattened(state)]
    return (
        bool(missing and unknown)
        or not unknown.isdisjoint(getattr(cls, DROPS, ()))
        or not all(fields[name].is_required() for name in missing)
        or any(it.default_factory or type(it.default).__name__ != _UNDEFINED for it in private)
    )


def can_hold(cls: Any, name: str, stored: dict[str, Any]) -> bool:
    """Whether a model has a place for one of the ``flattened`` attributes of ``stored``."""
    if name in cls.model_fields or name in cls.__private_attributes__:
        return True
    if name in (stored.get(EXTRA) or ()):
        return bool(cls.model_config.get("extra") == "allow")
    return name[:1] == "_" and name in stored  # pydantic lets a program set these


def completed(cls: Any, values: dict[str, Any], stored: dict[str, Any]) -> dict[str, Any]:
    """Inverse of ``flattened``, with defaults for what ``values`` lacks. Raises Unfit."""
    rest, state, private = dict(values), dict[str, Any](), {}
    for name, info in cls.model_fields.items():
        if name not in rest and info.is_required():
            raise Unfit("has no value and no default; give it a default", f".{name}")
        state[name] = rest.pop(name) if name in rest else _default(info, state)
    for name, info in cls.__private_attributes__.items():
        value = rest.pop(name) if name in rest else _default(info, state)
        if type(value).__name__ != _UNDEFINED:
            private[name] = value
    extra = {name: rest.pop(name) for name in stored.get(EXTRA) or () if name in rest}
    state |= rest | {GIVEN: values.keys() & stored.get(GIVEN, values)}
    if not cls.__pydantic_root_model__:
        state[EXTRA] = extra if cls.model_config.get("extra") == "allow" else None
    if cls.__private_attributes__ or not cls.__pydantic_root_model__:
        state[PRIVATE] = private if cls.__private_attributes__ else None
    return state
