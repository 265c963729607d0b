"""Parsers for durations, sizes and addresses: ``150ms``, ``64MiB``, ``127.0.0.1:2181``.

A duration or size without a unit is ambiguous and refused. Errors say what to write instead.
"""

import re

from quorate.cluster.addresses import Address, parse_address
from quorate.errors import SettingsError

_NUMBER_AND_UNIT = re.compile(r"\s*(\d+(?:\.\d+)?)\s*([A-Za-z]*)\s*\Z")
_MILLISECONDS = {"ms": 1, "s": 1000, "m": 60_000, "min": 60_000, "h": 3_600_000}
_BYTES = {"B": 1, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30}
_DIGITS_MAX = 19
_NUMBER_MAX = 2**63 - 1


def parse_duration_ms(text: str) -> int:
    """Turn ``150ms``, ``2s``, ``1.5s`` or ``1m`` into whole milliseconds.

    Raises:
        SettingsError: no number, no unit, an unknown unit, or a fraction of a millisecond.
    """
    return _scaled(text, _MILLISECONDS, "a time", "150ms or 2s")


def parse_size_bytes(text: str) -> int:
    """Turn ``512B``, ``64KiB`` or ``16MiB`` into bytes.

    Raises:
        SettingsError: no number, no unit, an unknown unit, or a fraction of a byte.
    """
    return _scaled(text, _BYTES, "a size", "512KiB or 64MiB")


def parse_count(text: str) -> int:
    """Turn a whole number without a unit into an int.

    Raises:
        SettingsError: anything else.
    """
    if not text.strip().isdecimal():
        raise SettingsError(f"{text!r} is not a whole number")
    if len(text.strip()) > _DIGITS_MAX or int(text) > _NUMBER_MAX:
        raise SettingsError(f"{text!r:.80} is too large; at most {_NUMBER_MAX:,}")
    return int(text)


def parse_addresses(text: str) -> tuple[Address, ...]:
    """Turn ``HOST:PORT,HOST:PORT`` into addresses.

    Raises:
        SettingsError: one of them is malformed.
    """
    return tuple(parse_address(item) for item in text.split(","))


def parse_cluster(text: str) -> dict[int, Address]:
    """Turn ``1=HOST:PORT,2=HOST:PORT`` into peer addresses by node id.

    Raises:
        SettingsError: malformed, an id below 1, or an id or an address that appears twice.
    """
    members: dict[int, Address] = {}
    for item in text.split(","):
        id_text, equals, address_text = item.strip().partition("=")
        if not equals or not id_text.strip().isdecimal():
            raise SettingsError(
                f"{item.strip()!r} is not ID=HOST:PORT; write for example "
                "1=10.0.0.1:2281,2=10.0.0.2:2281,3=10.0.0.3:2281"
            )
        add_member(members, parse_count(id_text), parse_address(address_text))
    return members


def add_member(members: dict[int, Address], node_id: int, address: Address) -> None:
    """Add one member, refusing duplicates.

    Raises:
        SettingsError: the id is below 1, or the id or the address is taken.
    """
    if node_id < 1:
        raise SettingsError(f"node ids start at 1, not {node_id}")
    if node_id in members:
        raise SettingsError(f"node id {node_id} appears twice; every member needs its own")
    for other, taken in members.items():
        if taken == address:
            raise SettingsError(f"nodes {other} and {node_id} share the address {address}")
    members[node_id] = address


def _scaled(text: str, units: dict[str, int], what: str, example: str) -> int:
    match = _NUMBER_AND_UNIT.match(text)
    if match is None:
        raise SettingsError(f"{text!r} is not {what}; write for example {example}")
    number, unit = match.groups()
    if not unit:
        raise SettingsError(f"{text!r} has no unit; write for example {example}")
    if unit not in units:
        known = ", ".join(units)
        raise SettingsError(f"{text!r}: unknown unit {unit!r}; known units: {known}")
    whole, _, fraction = number.partition(".")
    if max(len(whole), len(fraction)) > _DIGITS_MAX:
        raise SettingsError(f"{text!r:.80} has too many digits; at most {_DIGITS_MAX}")
    value, rest = divmod(int(whole + fraction) * units[unit], 10 ** len(fraction))
    if value > _NUMBER_MAX:
        raise SettingsError(f"{text!r} is too large; at most {_NUMBER_MAX:,}{next(iter(units))}")
    if rest:
        raise SettingsError(f"{text!r} is too fine; the smallest step is 1{next(iter(units))}")
    return int(value)
