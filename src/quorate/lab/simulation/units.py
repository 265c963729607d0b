"""Numbers and durations as people write them in scenario files: ``-3``, ``1.5s``, ``400d``.

Exact: what is written reads back as the same integer, so a scenario replays bit for bit.
"""

import re

_UNITS_US = {"d": 86_400_000_000, "h": 3_600_000_000, "s": 1_000_000, "ms": 1_000, "us": 1}
_WHOLE = re.compile(r"-?[0-9]{1,18}")
_DURATION = re.compile(r"(-?)([0-9]{1,12})(?:\.([0-9]{1,6}))?(d|h|s|ms|us)")


def parse_whole(text: str) -> int:
    """Read a whole number, which may be negative.

    Raises:
        ValueError: the text is not one.
    """
    if _WHOLE.fullmatch(text) is None:
        raise ValueError(f"{text!r} is not a whole number")
    return int(text)


def parse_duration_us(text: str) -> int:
    """Read a duration into microseconds.

    Raises:
        ValueError: not a duration, or finer than a microsecond.
    """
    found = _DURATION.fullmatch(text)
    if found is None:
        raise ValueError(f"{text!r} is not a duration: write 1.5s, 20ms, 300us, 3h or 400d")
    sign, whole, fraction, unit = found.groups()
    scale = _UNITS_US[unit]
    part = int((fraction or "0").ljust(6, "0")) * scale
    if part % 1_000_000:
        raise ValueError(f"{text!r} is finer than a microsecond")
    amount = int(whole) * scale + part // 1_000_000
    return -amount if sign else amount


def format_duration(us: int) -> str:
    """Write a duration in the largest unit that needs at most six digits after the point.

    Whole hours and days are written as such.
    """
    for unit in ("d", "h"):
        if us and us % _UNITS_US[unit] == 0:
            return f"{us // _UNITS_US[unit]}{unit}"
    for unit in ("s", "ms"):
        scale = _UNITS_US[unit]
        if us % scale == 0 or (unit == "s" and abs(us) >= scale):
            whole, part = divmod(abs(us), scale)
            digits = f".{part * (1_000_000 // scale):06d}".rstrip("0") if part else ""
            return f"{'-' if us < 0 else ''}{whole}{digits}{unit}"
    return f"{us}us"
