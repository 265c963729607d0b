"""What Python, attrs and pydantic let a program annotate, each with values that fit.

A row is an annotation, the definitions that it needs, and its values, all as source text.
"""

from typing import NamedTuple

HEAD = """\
import array, collections, enum, ipaddress, re, types, typing, attrs, msgspec, pydantic, quorate
import dataclasses, typing_extensions
from collections import ChainMap, Counter, OrderedDict, UserDict, UserList, abc, defaultdict, deque
from dataclasses import KW_ONLY, InitVar, dataclass, field
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from fractions import Fraction
from functools import cached_property
from pathlib import Path, PurePath, PurePosixPath
from string.templatelib import Template
from typing import *
from collections import ChainMap, Counter, OrderedDict
from uuid import UUID
from zoneinfo import ZoneInfo
from pydantic import BaseModel, Field
NOON = datetime(2027, 10, 31, 12, 0, 0, 5)
TWICE = datetime(2027, 10, 31, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"), fold=1)
EAST = timezone(timedelta(hours=3), "MSK")
"""


class Row(NamedTuple):
    hint: str
    text: str
    values: tuple[str, ...]


def row(hint: str, *values: str, text: str = "") -> Row:
    return Row(hint, text, values)


def of(text: str, *values: str, hint: str = "It") -> Row:
    return Row(hint, text, values)


def data(body: str, *values: str, options: str = "") -> Row:
    return of(f"@dataclass({options})\nclass It:\n" + _indented(body), *values)


def attr(body: str, *values: str, options: str = "") -> Row:
    return of(f"@attrs.define({options})\nclass It:\n" + _indented(body), *values)


def model(body: str, *values: str, options: str = "") -> Row:
    return of(f"class It(BaseModel, {options}):\n" + _indented(body), *values)


def _indented(body: str) -> str:
    return "".join(f"    {line}\n" for line in body.splitlines())


PETS = "@dataclass\nclass Cat:\n    name: str\n@dataclass\nclass Dog:\n    name: str\n"
LION = PETS + "@dataclass\nclass Lion(Cat):\n    mane: int = 1\n"
COLOR = "class Color(enum.Enum):\n    RED = 'red'\n    BLUE = 'blue'\n"
BOXED = PETS + "@dataclass\nclass Boxed[T]:\n    item: T\n"
POINT = "class It(NamedTuple):\n    x: int\n    y: float = 0.5\n"

EXACT = {
    # ---- scalars and unions
    "int": row("int", "3", "2**64 - 1"),
    "float": row("float", "1.5", "-0.0", "float('nan')"),
    "complex": row("complex", "1j", "1.5", "2"),
    "bytes": row("bytes", "b'a'"),
    "bytearray": row("bytearray", "bytearray(b'a')"),
    "bytes or bytearray": row("bytes | bytearray", "b'a'", "bytearray(b'a')"),
    "int or float": row("int | float", "1", "1.0"),
    "int or bool": row("int | bool", "1", "True"),
    "str or bytes": row("str | bytes", "'a'", "b'a'"),
    "str or date": row("str | date", "'2027-01-01'", "date(2027, 1, 1)"),
    "str or Decimal": row("str | Decimal", "'1'", "Decimal(1)"),
    "int or Decimal": row("int | Decimal", "1", "Decimal(1)"),
    "float or Decimal": row("float | Decimal", "1.5", "Decimal('1.5')"),
    "bytes or UUID": row("bytes | UUID", "bytes(16)", "UUID(int=0)"),
    "list or tuple": row("list[int] | tuple[int, ...]", "[1]", "(1,)"),
    "set or frozenset": row("set[int] | frozenset[int]", "{1}", "frozenset({1})"),
    "two lists": row("list[int] | list[str]", "[1]", "['a']"),
    "two classes": row("Cat | Dog", "Cat('a')", "Dog('a')", text=PETS),
    "class or dict": row("Cat | dict[str, str]", "Cat('a')", "{'name': 'a'}", text=PETS),
    "enum or str": row("Color | str", "Color.RED", "'red'", text=COLOR),
    "Any": row("Any", "[(1,), {2}, Decimal(1), TWICE, bytearray(1)]", "NOON.replace(tzinfo=UTC)"),
    "Any inside": row("list[Any]", "[Decimal(1)]", "[bytearray(1)]", "[(1,)]", "[{1: (2,)}]"),
    "object": row("object", "(1, Cat('a'))", "1", text=PETS),
    "Hashable": row("abc.Hashable", "(1, 'a')"),
    "None": row("None", "None"),
    # ---- the standard library
    "Decimal": row("Decimal", "Decimal('1.10')", "Decimal('-0')", "Decimal('NaN')"),
    "Fraction": row("Fraction", "Fraction(1, 3)"),
    "range": row("range", "range(1, 9, 2)"),
    "UUID": row("UUID", "UUID(int=5)"),
    "date": row("date", "date(2027, 1, 1)"),
    "datetime as a date": row("date | datetime", "NOON", "NOON.date()"),
    "datetime": row(
        "datetime",
        *("NOON", "TWICE", "NOON.replace(fold=1)", "NOON.replace(tzinfo=UTC)"),
        *("NOON.replace(tzinfo=EAST)", "NOON.replace(tzinfo=ZoneInfo('UTC'))"),
        "NOON.replace(tzinfo=timezone(timedelta(0), 'GMT'))",
    ),
    "time": row(
        "time",
        *("time(1, 2, 3, 4)", "TWICE.timetz()", "time(1, tzinfo=EAST)"),
        "time(1, tzinfo=timezone(timedelta(seconds=61)))",
    ),
    "timedelta": row("timedelta", "timedelta(-1, 2, 3)", "timedelta.max"),
    "tzinfo": row("tzinfo", "EAST", "TWICE.tzinfo"),
    "PurePosixPath": row("PurePosixPath", "PurePosixPath('a/b')"),
    "addresses": row("ipaddress.IPv6Network", "ipaddress.IPv6Network('2001:db8::/32')"),
    "deque": row("deque[int]", "deque([1], 3)"),
    "OrderedDict": row("OrderedDict[str, int]", "OrderedDict(b=1, a=2)"),
    "defaultdict": row("defaultdict[str, list[int]]", "defaultdict(list, a=[1])"),
    "Counter": row("Counter[str]", "Counter('aab')"),
    "kinds of dict": row("dict[str, int]", "Counter('a')", "OrderedDict(a=1)"),
    "typing's names": row("Dict[str, List[Tuple[int, ...]]]", "{'a': [(1,)]}"),
    "typing's Deque": row("Deque[DefaultDict[str, int]]", "deque([defaultdict(int)])"),
    "bare tuple": row("tuple", "(1, (2,))"),
    "bare Tuple": row("Tuple", "(1, (2,))"),
    "empty tuple": row("tuple[()]", "()"),
    "keys": row("dict[frozenset[int], set[tuple[int, str]]]", "{frozenset({1}): {(1, 'a')}}"),
    "float keys": row("dict[float, None]", "{1.5: None}"),
    "Sequence": row("abc.Sequence[int]", "[1]", "(1,)", "deque([1])"),
    "text as a Sequence": row("abc.Sequence[str]", "['a']", "('a',)"),
    "MutableSequence": row("abc.MutableSequence[int]", "[1]", "deque([1])"),
    "Collection": row("abc.Collection[int]", "[1]", "(1,)"),
    "Set": row("abc.Set[int]", "{1}", "frozenset({1})"),
    "MutableSet": row("abc.MutableSet[int]", "{1}"),
    "Mapping": row("abc.Mapping[str, int]", "{'a': 1}", "OrderedDict(a=1)"),
    # ---- enums
    "Enum": row("Color", "Color.RED", text=COLOR),
    "IntEnum": of("class It(enum.IntEnum):\n    A = 1", "It.A"),
    "Flag": of("class It(enum.Flag):\n    A = 1\n    B = 2", "It.A | It.B", "It(0)"),
    "IntFlag": of("class It(enum.IntFlag):\n    A = 1", "It(9)", "It.A"),
    "enum of tuples": of("class It(enum.Enum):\n    A = (1, 2.5)\n    B = None", "It.A", "It.B"),
    "enum of objects": of("class It(enum.Enum):\n    A = Decimal(1)\n    B = [1]", "It.A", "It.B"),
    "empty enum": of("class It(enum.Enum): ...\nclass B(It):\n    A = 1", "B.A"),
    # ---- special forms
    "Literal": row("Literal[1, 'a', None]", "1", "'a'", "None"),
    "Literal of bool": row("Literal[True, b'a']", "True", "b'a'"),
    "Literal of members": row("Literal[Color.RED]", "Color.RED", text=COLOR),
    "LiteralString": row("LiteralString", "'a'"),
    "AnyStr": row("AnyStr", "'a'", "b'a'"),
    "Annotated": row("Annotated[list[Annotated[int, 'a']], {'b': []}]", "[1]"),
    "msgspec's limits": row("Annotated[int, msgspec.Meta(gt=0)]", "1"),
    "pydantic's limits": row("pydantic.PositiveInt", "1"),
    "Final": data("n: Final[int] = 1", "It(3)"),
    "NewType": of("It = NewType('It', tuple[int, ...])", "It((1,))"),
    "NewType of a class": of(LION + "It = NewType('It', Cat)", "Cat('a')", "Lion('a')"),
    "forward reference": row("list['Cat']", "[Cat('a')]", text=PETS),
    "Self": data("next: Self | None = None", "It(It())"),
    "deferred": data("next: list[It]", "It([It([])])"),
    "Protocol": of(PETS + "class It(Protocol):\n    name: str", "Cat('a')"),
    # ---- aliases and generics
    "alias": of("type It = tuple[int, Decimal]", "(1, Decimal(1))"),
    "alias of a class": of(LION + "type It = list[Cat]", "[Lion('a')]", "[Cat('a')]"),
    "alias of a Sequence": of("type It = abc.Sequence[int]", "(1,)"),
    "alias of a Fraction": of("type It = list[Fraction]", "[Fraction(1, 2)]"),
    "alias of Any": of("type It = Any", "(1, {2})", "Decimal(1)"),
    "alias of a datetime": of("type It = datetime", "TWICE"),
    "recursive alias": of(
        "type It = dict[str, It] | list[It] | str | int | float | bool | None",
        "{'a': [1, 1.0, True, None, {'b': []}]}",
    ),
    "aliases in a cycle": of("type It = list[B] | int\ntype B = tuple[It, ...]", "[(1, [])]"),
    "alias through a class": of("type It = N | int\n@dataclass\nclass N:\n    n: It", "N(N(1))"),
    "recursive alias in a class": of(
        "type J = list[J] | int\n@dataclass\nclass It:\n    j: J", "It([[1]])"
    ),
    "old recursive alias": of("It = Union[int, list['It']]", "[1, [2]]"),
    "generic alias": of("type P[K, V] = dict[V, K]", "{'a': 1}", hint="P[int, str]"),
    "bare generic alias": of("type It[T] = list[T]", "[(1,)]"),
    "generic recursive alias": of("type N[T] = T | list[N[T]]", "[1, [2]]", hint="N[int]"),
    "alias with a default": of("type It[T = int] = list[T]", "[1]"),
    "TypeVar": of("It = TypeVar('It')", "(1,)"),
    "bound TypeVar": of(LION + "It = TypeVar('It', bound=Cat)", "Lion('a')"),
    "constrained TypeVar": of("It = TypeVar('It', int, Decimal)", "1", "Decimal(1)"),
    "generic class": row("Boxed[Cat]", "Boxed(Cat('a'))", "Boxed[Cat](Cat('a'))", text=BOXED),
    "bare generic class": row("Boxed", "Boxed((1,))", "Boxed(Cat('a'))", text=BOXED),
    "generic class of a Fraction": row("Boxed[Fraction]", "Boxed(Fraction(1, 2))", text=BOXED),
    "generic base": of(BOXED + "@dataclass\nclass It(Boxed[Cat]): ...", "It(Cat('a'))"),
    # ---- TypedDict and NamedTuple
    "TypedDict": of(
        "class It(TypedDict, total=False):\n    a: Required[ReadOnly[int]]\n"
        "    b: ReadOnly[NotRequired[set[int]]]",
        "{'a': 1}",
        "{'b': {1}, 'a': 1}",
    ),
    "extra_items": of(
        "class It(TypedDict, extra_items=Decimal):\n    a: str", "{'a': '', 'b': Decimal(1)}"
    ),
    "inherited extra_items": of(
        PETS + "class B(TypedDict, extra_items=Cat): ...\nclass It(B):\n    a: Cat",
        "{'a': Cat('a'), 'b': Cat('b')}",
    ),
    "extra_items of a library": of(
        "class It(typing_extensions.TypedDict, extra_items=int):\n    a: str", "{'a': '', 'b': 1}"
    ),
    "closed": of("class It(TypedDict, closed=True):\n    a: int", "{'a': 1}"),
    "generic TypedDict": of("class D[T](TypedDict):\n    a: T", "{'a': {1}}", hint="D[set[int]]"),
    "two TypedDicts": of(
        "class A(TypedDict):\n    a: int\nclass B(TypedDict):\n    a: str",
        "{'a': 'x'}",
        hint="A | B",
    ),
    "NamedTuple": of(POINT, "It(1)", "It(1, 2.5)"),
    "NamedTuple as a tuple": of(POINT, "It(1)", hint="tuple[int, float]"),
    "derived NamedTuple": of(POINT + "class More(It): ...", "More(1)"),
    "namedtuple": of("It = collections.namedtuple('It', 'x y')", "It((1,), Decimal(1))"),
    "generic NamedTuple": of("class P[T](NamedTuple):\n    x: T", "P({1})", hint="P[set[int]]"),
    # ---- classes
    "plain class": of("class It:\n    def __init__(self, n): self.n = n", "It((1,))"),
    "class with slots": of(
        "class It:\n    __slots__ = ('n',)\n    def __init__(self, n): self.n = n", "It(1)"
    ),
    "subclass": row("Cat", "Lion('a', 2)", text=LION),
    "subclass beside an enum": row(
        "tuple[Cat, Color]", "(Lion('a', 2), Color.RED)", text=LION + COLOR
    ),
    "zone beside an enum": row("tuple[datetime, Color]", "(TWICE, Color.RED)", text=COLOR),
    "InitVar": data(
        "n: int\nby: InitVar[int]\ndef __post_init__(self, by): self.n *= by", "It(2, 3)"
    ),
    "InitVar with a default": data(
        "n: int\nby: InitVar[int] = 2\ndef __post_init__(self, by): self.n *= by", "It(2, 3)"
    ),
    "init=False": data(
        "n: int\nm: int = field(init=False)\ndef __post_init__(self): self.m = self.n",
        "It(1)",
        "(it := It(1), setattr(it, 'm', 5))[0]",
    ),
    "attribute of __post_init__": data(
        "n: int\ndef __post_init__(self): self.m = self.n  # quorate: allow",
        "It(1)",
        "(it := It(1), setattr(it, 'm', 5))[0]",
    ),
    "attribute of a method": data(
        "n: int\ndef marked(self):\n    self.mark = 1  # quorate: allow\n    return self",
        "It(1).marked()",
    ),
    "cached_property": data(
        "n: int\n@cached_property  # quorate: allow\ndef m(self): return self.n", "It(1)"
    ),
    "kw_only": data("n: int = 0\n_: KW_ONLY\nm: int", "It(m=1)"),
    "slots": data("n: int\n_m: int = 0", "It(1, 2)", options="slots=True, frozen=True"),
    "ClassVar": data("k: ClassVar[Callable[[], int]] = int\nn: int = 0", "It(1)"),
    "own __init__": data(
        "n: int\ndef __init__(self, text): self.n = len(text)", "It('ab')", options="init=False"
    ),
    "own __setattr__": data(
        "n: int\ndef __setattr__(self, k, v): object.__setattr__(self, k, v * 2)", "It(1)"
    ),
    "None as a default": data("n: int = 0\nm: str | None = None", "It()"),
    "dataclass as a key": of(
        "@dataclass(frozen=True)\nclass K:\n    n: int", "{K(1): {K(2)}}", hint="dict[K, set[K]]"
    ),
    # ---- attrs
    "attrs": attr("n: int\ntags: set[str] = attrs.Factory(set)", "It(1, {'a'})"),
    "takes_self": attr(
        "n: int = 1\nm: int = attrs.Factory(lambda self: self.n * 2, takes_self=True)",
        "It(2)",
        "It(2, 3)",
    ),
    "converter": attr("n: int = attrs.field(converter=lambda n: n * 100)", "It(2)"),
    "validator": attr("n: int = attrs.field(validator=attrs.validators.gt(0))", "It(2)"),
    "private name": attr("_n: int\nm: int = attrs.field(alias='em')", "It(n=1, em=2)"),
    "frozen attrs": attr("n: int", "It(1)", options="frozen=True, slots=False"),
    "cache_hash": attr("n: str", "It('a')", options="frozen=True, cache_hash=True"),
    "attrs without annotations": attr("n = attrs.field()", "It((1,))"),
    "attrs with a type": attr("n = attrs.field(type=tuple[int, ...])", "It((1,))"),
    "attrs of a Fraction": attr("n: Fraction", "It(Fraction(1, 2))"),
    "attrs of a datetime": attr("n: datetime", "It(TWICE)"),
    "__attrs_post_init__": attr("n: int\ndef __attrs_post_init__(self): self.n += 1", "It(1)"),
    # ---- pydantic
    "model": model("n: int = 1\nm: int = 2", "It(m=2)", "It.model_construct()"),
    "aliases": model(
        "n: int = Field(alias='N')\nm: int = Field(validation_alias='v', serialization_alias='s')",
        "It(N=1, v=2)",
    ),
    "validators": model(
        "n: int\n@pydantic.field_validator('n')\n@classmethod\ndef f(cls, n): return n * 2\n"
        "@pydantic.field_serializer('n')\ndef g(self, n): return 'hidden'",
        "It(n=1)",
    ),
    "extra": model("n: int = 0", "It(tag=(1,))", options="extra='allow'"),
    "private attribute": model(
        "_n: int = 0\ndef seen(self):\n    self._n += 1\n    return self", "It().seen()"
    ),
    "computed field": model(
        "n: int\n@pydantic.computed_field\n"
        "@cached_property  # quorate: allow\ndef m(self) -> int: return self.n",
        "It(n=1)",
        "(it := It(n=1), it.m)[0]",
    ),
    "exclude": model("n: int = Field(0, exclude=True)", "It(n=1)"),
    "frozen model": model("n: int", "It(n=1)", options="frozen=True, validate_assignment=True"),
    "use_enum_values": of(
        COLOR + "class It(BaseModel, use_enum_values=True):\n    c: Color", "It(c=Color.RED)"
    ),
    "RootModel": of("class It(pydantic.RootModel[list[int]]): ...", "It([1])"),
    "generic model": of("class P[T](BaseModel):\n    n: T", "P[int](n=1)", "P(n=1)", hint="P[int]"),
    "recursive model": model("next: It | None = None", "It(next=It())"),
    "discriminated union": of(
        "class A(BaseModel):\n    k: Literal['a'] = 'a'\nclass B(BaseModel):\n"
        "    k: Literal['b'] = 'b'\nclass It(BaseModel):\n    n: A | B = Field(discriminator='k')",
        "It(n={'k': 'b'})",
    ),
    "constrained types": model(
        "n: pydantic.conint(gt=0)\ns: pydantic.constr(to_upper=True)\nu: pydantic.UUID4 | None\n"
        "d: pydantic.condecimal(decimal_places=2)\nb: pydantic.StrictBool",
        "It(n=1, s='a', u=None, d='1.10', b=True)",
    ),
    "AwareDatetime": model(
        "t: pydantic.AwareDatetime\nd: pydantic.PastDate", "It(t=TWICE, d=date.min)"
    ),
    "Json": model(
        "n: pydantic.Json[list[int]]\nm: pydantic.JsonValue", "It(n='[1]', m={'a': [1]})"
    ),
    "bare Json": model("n: pydantic.Json", "It(n='[1]')"),
    "Base64": model("n: pydantic.Base64Bytes", "It(n=b'YQ==')"),
    "IPvAnyAddress": model("n: pydantic.IPvAnyAddress", "It(n='::1')"),
    "URL": row("pydantic.HttpUrl", "pydantic.HttpUrl('https://example.org/a')"),
    "URLs in a model": model(
        "n: pydantic.AnyUrl\nm: pydantic.PostgresDsn",
        "It(n='ftp://example.org', m='postgres://example.org/a')",
    ),
    "None in a model": model("n: int = None", "It()"),
    "validator of another type": model(
        "n: Annotated[str, pydantic.AfterValidator(len)]", "It(n='ab')"
    ),
    "pydantic's dataclass": of(
        "@pydantic.dataclasses.dataclass\nclass It:\n"
        "    n: Annotated[int, pydantic.AfterValidator(lambda n: n * 2)] = Field(1, gt=0)",
        "It(2)",
    ),
}

REFUSED = {
    "frozendict": row("frozendict[str, int]", "frozendict(a=1)"),
    "bare frozendict": row("frozendict", "frozendict(a=1)"),
    "sentinel": of("GONE = sentinel('GONE')", "GONE", "1", hint="int | GONE"),
    "class of sentinels": of("GONE = sentinel('GONE')", "GONE", hint="sentinel"),
    "t-string": row("Template", "t'a'"),
    "bare Final": data("n: Final = 1", "It()"),
    "unpacked tuple": row("tuple[int, *tuple[str, ...]]", "(1,)", "(1, 'a', 'b')"),
    "TypeIs": row("TypeIs[int]", "True"),
    "TypeGuard": row("TypeGuard[int]", "True"),
    "variadic alias": of("type R[*Ts] = tuple[int, *Ts]", "(1, 'a', b'')", hint="R[str, bytes]"),
    "variadic class": of(
        "@dataclass\nclass R[*Ts]:\n    cells: tuple[*Ts]", "R((1, 'a'))", hint="R[int, str]"
    ),
    "ReadOnly around NotRequired": of(
        "class It(TypedDict):\n    a: 'ReadOnly[NotRequired[int]]'", "{}"
    ),
    "bare AwareDatetime": row("pydantic.AwareDatetime", "TWICE"),
    "Buffer": row("abc.Buffer", "b'a'"),
    "slice": row("slice", "slice(1)"),
    "array": row("array.array", "array.array('i')"),
    "Path": row("Path", "Path('a')"),
    "PurePath": row("PurePath", "PurePath('a')"),
    "Pattern": row("re.Pattern[str]", "re.compile('a')"),
    "ChainMap": row("ChainMap[str, int]", "ChainMap()"),
    "UserDict": row("UserDict[str, int]", "UserDict()"),
    "MappingProxyType": row("types.MappingProxyType[str, int]", "types.MappingProxyType({})"),
    "SimpleNamespace": row("types.SimpleNamespace", "types.SimpleNamespace(a=1)"),
    "Iterator": row("abc.Iterator[int]", "iter([1])"),
    "KeysView": row("abc.KeysView[int]", "{1: 2}.keys()"),
    "Callable": row("Callable[[int], int]", "abs"),
    "Callable with a ParamSpec": of("type F[**P] = Callable[P, int]", "abs", hint="F[[int]]"),
    "type": row("type[int]", "int"),
    "TypeForm": row("TypeForm[int]", "int"),
    "SupportsInt": row("SupportsInt", "1"),
    "exception": row("ValueError", "ValueError()"),
    "subclass of str": of("class It(str): ...", "It('a')"),
    "subclass of int": of("class It(int): ...", "It(1)"),
    "subclass of list": of("class It(list[int]): ...", "It([1])"),
    "subclass of dict": of("class It(dict[str, int]): ...", "It(a=1)"),
    "subclass of tuple": of("class It(tuple): ...", "It((1,))"),
    "subclass of Decimal": of("class It(Decimal): ...", "It(1)"),
    "subclass of UUID": of("class It(UUID): ...", "It(int=1)"),
    "dataclass that is a list": of(
        "@dataclass\nclass It(list):\n    n: int", "(it := It(1), it.append(2))[0]"
    ),
    "dataclass that is an exception": of("@dataclass\nclass It(Exception):\n    n: int", "It(1)"),
    "Struct": of("class It(msgspec.Struct):\n    n: int", "It(1)"),
    "Struct in an alias": of("class S(msgspec.Struct):\n    n: int\ntype It = list[S]", "[S(1)]"),
    "no type": row("3", "3"),
    "list for a type": row("[int]", "[3]"),
    "too many arguments": row("dict[str, int, int]", "{}"),
    "too few arguments": row("dict[str]", "{}"),
    "no expression": row("'list of int'", "[]"),
    "missing name": row("list['Missing']", "[]"),
    "missing attribute": row("'typing.Missing'", "[]"),
    "missing name in an alias": of("type It = list[Missing]", "[]"),
    "missing name in a model": model("n: 'Missing | None' = None", "None"),
    "alias without end": of("type N[T] = T | list[N[list[T]]]", "1", hint="N[int]"),
    "Callable in attrs": attr("n: Callable[[], int]", "It(int)"),
    "Callable in extra_items": of("class It(TypedDict, extra_items=Callable): ...", "{'a': int}"),
    "SecretStr": row("pydantic.SecretStr", "pydantic.SecretStr('a')"),
    "SecretStr in a model": model("n: pydantic.SecretStr", "It(n='a')"),
    "Path in a model": model("n: Path", "It(n='a')"),
    "Pattern in a model": model("n: re.Pattern", "It(n='a')"),
    "Callable in a model": model("n: Callable[[], int]", "It(n=int)"),
    "ByteSize": model("n: pydantic.ByteSize", "It(n='1kB')"),
    "ImportString": model("n: pydantic.ImportString", "It(n='math.cos')"),
    "Iterable in a model": model("n: abc.Iterable[int]", "It(n=[1])"),
    "lock in a private attribute": of(
        "import threading\nclass It(BaseModel):\n"
        "    _n: threading.Event = pydantic.PrivateAttr(default_factory=threading.Event)",
        "It()",
    ),
}
