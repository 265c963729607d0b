"""Programs for the tests of ``quorate.objects.metering``. They need no pytest."""

from collections.abc import Callable
from pathlib import Path
from types import ModuleType
from typing import Any

from quorate.objects.context import HERE
from quorate.objects.metering import STEPS_MAX, Meter, OutOfSteps, instrument


def instrumented(module: ModuleType, cls: type | None = None) -> ModuleType:
    """Instrument what a class reaches in a module; without a class, all of the module."""
    file = str(module.__file__)
    instrument(cls or type("Holder", (), {"module": module}), {file: Path(file).read_bytes()})
    return module


def metered(
    function: Callable[..., Any], *arguments: Any, steps: int = STEPS_MAX, is_replay: bool = False
) -> tuple[Any, Meter]:
    """The result of a call, or its exception, and its meter."""
    HERE.meter = meter = Meter(steps, is_replay)
    try:
        return meter.callee(function)(*arguments), meter
    except (Exception, OutOfSteps) as error:
        return error, meter
    finally:
        HERE.meter = None


def functions_of(module: ModuleType, prefix: str) -> dict[str, Callable[..., Any]]:
    """The functions whose names begin with the prefix."""
    found = vars(module).items()
    return {name.removeprefix(prefix): each for name, each in found if name.startswith(prefix)}
