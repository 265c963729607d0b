"""General-purpose metering rules.

A *rule* wraps a callable that is not instrumented. It takes the meter, the callable and its
arguments. It charges steps, wraps any callbacks for metering, and makes the call.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from quorate.objects.metering import costs
from quorate.objects.metering.kinds import builtin_base, is_scalar

if TYPE_CHECKING:
    from quorate.objects.metering.meter import Meter

Rule = Callable[..., Any]


def free(_meter: Meter, function: Any, /, *arguments: Any, **named: Any) -> Any:
    """The metering rule for constant-time callables: no charge, so the meter skips the wrapper."""
    return function(*arguments, **named)


def linear(meter: Meter, function: Any, /, *arguments: Any, **named: Any) -> Any:
    """Call ``function``, charging in proportion to the size of its receiver and arguments."""
    given = (getattr(function, "__self__", None), *arguments, *named.values())
    meter.charge(14 + sum(map(costs.size, given)))
    return function(*arguments, **named)


def unknown_code(meter: Meter, function: Any, /, *arguments: Any, **named: Any) -> Any:
    """Meter a function without a rule; a mutable argument marks the journal as incomplete."""
    if not all(map(is_scalar, (*arguments, *named.values()))):
        meter.is_opaque = True
    meter.charge(18)
    return meter.charge_result(linear(meter, function, *arguments, **named))


def unbound(meter: Meter, function: Any, /, *arguments: Any, **named: Any) -> Any:
    """Meter an unbound method, such as ``object.__setattr__``, by binding it first."""
    if not arguments or arguments[0] is None or function.__name__ == "__new__":
        return function(*arguments, **named)
    meter.charge(8)
    return meter.callee(function.__get__(arguments[0]))(*arguments[1:], **named)


def priced(price: Callable[..., int]) -> Rule:
    """Make a metering rule that charges ``price(*arguments)``; a method's receiver comes first."""

    def rule(meter: Meter, function: Any, /, *arguments: Any, **named: Any) -> Any:
        it = getattr(function, "__self__", None)
        given = (it, *arguments) if builtin_base(type(it)) else arguments
        try:
            steps = price(*given, **named)
        except TypeError, ValueError, AttributeError:
            steps = 0  # let the call itself raise the error
        meter.charge(14 + max(0, steps))
        return function(*arguments, **named)

    return rule


def draining(weight: int, steps: int = 8) -> Rule:
    """Make a metering rule for a function that exhausts iterables; ``weight`` is added per item."""

    def rule(meter: Meter, function: Any, /, *arguments: Any, **named: Any) -> Any:
        meter.charge(steps)
        if "iterable" in named:
            named["iterable"] = meter.charge_items(named["iterable"], weight)
        result = function(*[meter.charge_items(each, weight) for each in arguments], **named)
        return meter.mark_new(result) if function is list or function is dict else result

    return rule


def to_text(meter: Meter, function: Any, /, *arguments: Any, **named: Any) -> Any:
    """Meter a function that converts its arguments to text, such as ``str`` or ``repr``."""
    meter.charge(5)
    for each in arguments or (getattr(function, "__self__", None),):
        meter.charge_text(each)
    if function is format and len(arguments) == 2 and isinstance(arguments[1], str):
        meter.charge_padding(arguments[1])
    return function(*arguments, **named)


def named_rules(rule: Rule, names: str) -> dict[str, Rule]:
    """Map each of the space-separated method names to ``rule``."""
    return dict.fromkeys(names.split(), rule)
