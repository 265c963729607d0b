"""Encodes immutable standard-library values as scalars, identically in every Python version."""

from collections.abc import Callable
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from ipaddress import (
    IPv4Address,
    IPv4Interface,
    IPv4Network,
    IPv6Address,
    IPv6Interface,
    IPv6Network,
)
from operator import index
from pathlib import PurePosixPath, PureWindowsPath
from typing import Any, Final, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

from quorate.objects.values.format import FIRST_LEAF, Unfit
from quorate.objects.values.models import is_parsed_zone

UNKNOWN_ZONE: Final = (
    "has a time zone that cannot be encoded; use datetime.timezone or ZoneInfo(key)"
)

_EPOCH: Final = datetime(1970, 1, 1)  # noqa: DTZ001
_MICROSECOND: Final = timedelta(microseconds=1)


class Leaf(NamedTuple):
    """The codec of one immutable type: its tag, and functions to and from a tuple of scalars."""

    tag: int
    parts: Callable[[Any], tuple[Any, ...]]
    build: Callable[..., Any]


def _zone_part(zone: Any) -> Any:
    if zone is None:
        return None
    if zone is UTC:
        return 0
    if type(zone) is ZoneInfo and zone.key:
        return zone.key
    if type(zone) is timezone:
        offset, *name = zone.__getinitargs__()  # type: ignore[attr-defined]
        return (offset // _MICROSECOND, *name)
    if is_parsed_zone(zone):
        return _zone_part(timezone(zone.utcoffset(None)))
    raise Unfit(UNKNOWN_ZONE)


def _zone(part: Any) -> Any:
    if part is None:
        return None
    if part == 0:
        return UTC
    if type(part) is str:
        return ZoneInfo(part)
    return timezone(part[0] * _MICROSECOND, *part[1:])


def _datetime_parts(it: datetime) -> tuple[Any, ...]:
    wall_us = (it.replace(tzinfo=None) - _EPOCH) // _MICROSECOND
    return (wall_us, _zone_part(it.tzinfo), *[1] * it.fold)


def _datetime(wall_us: int, zone: Any, fold: int = 0) -> datetime:
    return (_EPOCH + wall_us * _MICROSECOND).replace(tzinfo=_zone(zone), fold=fold)


def _fraction(numerator: int, denominator: int) -> Fraction:
    return Fraction(index(numerator), index(denominator))  # a text such as "1e999999999" takes long


def _decimal_parts(it: Decimal) -> tuple[str]:
    return (str(it).replace("e", "E"),)  # the thread's context chooses the case


def _ipv6(it: IPv6Address) -> str:
    """Format an IPv6 address; ``str`` of an IPv4-mapped address varies by Python version."""
    mapped = it.ipv4_mapped
    text = str(IPv6Address(it.packed)) if mapped is None else f"::ffff:{mapped}"
    return f"{text}%{it.scope_id}" if it.scope_id else text


def _from_text(kind: type) -> Callable[[str], Any]:
    return lambda text: kind(str.__str__(text))  # raises for anything but a text


def _text(it: object) -> tuple[str]:
    return (str(it),)


_TEXTS: Final[dict[type, Callable[[Any], tuple[str]]]] = {
    Decimal: _decimal_parts,
    PurePosixPath: _text,
    PureWindowsPath: _text,
    IPv4Address: _text,
    IPv4Network: _text,
    IPv4Interface: _text,
    IPv6Address: lambda it: (_ipv6(it),),
    IPv6Network: lambda it: (f"{_ipv6(it.network_address)}/{it.prefixlen}",),
    IPv6Interface: lambda it: (f"{_ipv6(it)}/{it.network.prefixlen}",),
}

# The position is the tag: add only at the end.
_ALL: Final[list[tuple[type, Callable[[Any], tuple[Any, ...]], Callable[..., Any]]]] = [
    *((kind, parts, _from_text(kind)) for kind, parts in _TEXTS.items()),
    (datetime, _datetime_parts, _datetime),
    (date, lambda it: (it.toordinal(),), date.fromordinal),
    (
        time,
        lambda it: _datetime_parts(datetime.combine(_EPOCH, it)),
        lambda *parts: _datetime(*parts).timetz(),
    ),
    (timedelta, lambda it: (it.days, it.seconds, it.microseconds), timedelta),
    (timezone, lambda it: (_zone_part(it),), _zone),
    (ZoneInfo, lambda it: (_zone_part(it),), _zone),
    (UUID, lambda it: (it.bytes,), lambda data: UUID(bytes=data)),
    (Fraction, lambda it: (it.numerator, it.denominator), _fraction),
    (complex, lambda it: (it.real, it.imag), complex),
    (range, lambda it: (it.start, it.stop, it.step), range),
]

LEAVES: Final = {
    kind: Leaf(tag, parts, build) for tag, (kind, parts, build) in enumerate(_ALL, FIRST_LEAF)
}
LEAF_BY_TAG: Final = {leaf.tag: leaf for leaf in LEAVES.values()}
