"""Metering rules for creating and reading ``str``, ``bytes`` and ``bytearray``."""

import string
from collections import defaultdict
from typing import TYPE_CHECKING, Any, Final

from quorate.objects.metering import costs
from quorate.objects.metering.rules import Rule, free, linear, named_rules, priced

if TYPE_CHECKING:
    from quorate.objects.metering.meter import Meter


def make_bytes(meter: Meter, function: Any, /, *arguments: Any, **named: Any) -> Any:
    source = arguments[0] if arguments else named.get("source")
    if isinstance(source, int):
        meter.charge(max(0, source) >> 6)
    elif arguments and not isinstance(source, (str, bytes, bytearray)):
        arguments = (meter.charge_items(source), *arguments[1:])
    return linear(meter, function, *arguments, **named)


def _join(meter: Meter, method: Any, items: Any, /) -> Any:
    parts = list(meter.charge_items(items))
    total = len(parts) * len(method.__self__)
    if set(map(type, parts)) <= {str, bytes, bytearray}:
        total += sum(map(len, parts))
    else:
        total += sum(max(0, costs.length(part)) for part in parts)
    meter.charge(16 + (len(parts) >> 1) + (total >> 6))
    return method(parts)


def _format(meter: Meter, method: Any, /, *arguments: Any, **named: Any) -> Any:
    """Meter ``str.format`` and ``str.format_map`` by the size and width of each field."""
    is_map = method.__name__ == "format_map"
    meter.charge(15 + (len(method.__self__) >> 4))
    given: Any = arguments[0] if is_map and arguments else named
    values = given if isinstance(given, dict) else {}
    position = 0
    for _, field, specification, _ in string.Formatter().parse(method.__self__):
        if field is None:
            continue
        meter.charge_padding(specification or "")
        if "[" in field or isinstance(given, defaultdict):
            meter.is_opaque = True  # a lookup may add a key
        name = field.partition(".")[0].partition("[")[0]
        at = position if not name else int(name) if name.isdecimal() else len(arguments)
        position += not name
        meter.charge_text(arguments[at] if at < len(arguments) else dict.get(values, name))
        if specification and "{" in specification:
            position += specification.count("{}")
            widths = [*arguments[at + 1 : position], *values.values()] if not name else arguments
            for width in (*widths, *(v for k, v in values.items() if f"{{{k}}}" in specification)):
                meter.charge_padding(str(width) if type(width) in (int, str) else "")
    return method(*arguments, **named)


def _translate(meter: Meter, method: Any, table: Any, /, *more: Any, **named: Any) -> Any:
    if isinstance(table, defaultdict):
        meter.is_opaque = True
    longest = max(map(costs.length, dict.values(table)), default=1) if type(table) is dict else 1
    meter.charge(10 + costs.size(table) + (len(method.__self__) * max(8, longest) >> 6))
    return method(table, *more, **named)


def _replace(text: Any, old: Any, new: Any, count: int = -1) -> int:
    found = text.count(old) if count < 0 else min(count, text.count(old))
    return int(costs.size(text) + (found >> 2) + costs.product(new, found))


def _split(text: Any, sep: Any = None, maxsplit: int = -1) -> int:
    parts = len(text) >> 2 if sep is None else text.count(sep)
    return int(costs.size(text) + (parts if maxsplit < 0 else min(parts, maxsplit)))


METHODS: Final[dict[str, Rule]] = {
    **named_rules(free, "startswith endswith isascii"),
    **named_rules(linear, "encode decode hex lower upper title capitalize casefold swapcase"),
    **named_rules(linear, "strip lstrip rstrip removeprefix removesuffix partition rpartition"),
    **named_rules(linear, "isalnum isalpha isdecimal isdigit isidentifier islower isnumeric"),
    **named_rules(linear, "isprintable isspace istitle isupper copy"),
    **named_rules(priced(costs.find), "find rfind index rindex count __contains__"),
    **named_rules(priced(_split), "split rsplit"),
    **named_rules(
        priced(lambda text, width, fill=" ": costs.size(text) + costs.product(fill, width)),
        "ljust rjust center zfill",
    ),
    **named_rules(_format, "format format_map"),
    "splitlines": priced(lambda text, *_, **__: _split(text)),
    "expandtabs": priced(lambda text, tabsize=8: len(text) * tabsize >> 6),
    "replace": priced(_replace),
    "join": _join,
    "translate": _translate,
}
