"""Finds a value that a history sees before anything has written it: probably the initial one.

Many tests set their object to 0 before they record. It is only a hint, and never changes a verdict:
a value out of nowhere may as well be the bug.
"""

from collections.abc import Hashable, Iterator
from typing import Any

from quorate.checking.history import History, Operation
from quorate.checking.model import Model
from quorate.checking.models import model_named
from quorate.checking.models.counter import Counter
from quorate.checking.models.register import CasRegister, Register
from quorate.checking.models.transactions import READ, MultiRegister

_TAKE_A_VALUE = (Register, CasRegister, MultiRegister, Counter)
_SHOWN_CHARS_MAX = 60


def initial_value_hint(history: History, model: Model, key: Hashable) -> str:
    """A sentence that suggests ``--model NAME:VALUE`` for the failing object, or nothing."""
    if type(model) not in _TAKE_A_VALUE:
        return ""
    operations = [each for each in history.operations if model.partition(each) == key]
    changed: dict[Any, int] = {}  # by register: when a change of it had returned
    written: dict[tuple[Any, Any], int] = {}  # by register and value: when it was first sent
    for each in operations:
        for register, value in _writes(each):
            changed[register] = min(changed.get(register, each.returned), each.returned)
            written.setdefault((register, value), each.invoked)
    for each in operations:
        for register, value in _reads(each):
            sent = written.get((register, None if isinstance(model, Counter) else value))
            is_early = each.invoked <= changed.get(register, each.invoked)
            is_unwritten = sent is None or sent > each.returned
            if is_early and is_unwritten and (name := _name_with(model, value)):
                return (
                    f"line {each.line} sees {value!r} before anything has written it; if that is "
                    f"the initial value, pass --model {name}"
                )
    return ""


def _name_with(model: Any, value: Any) -> str:
    """The name of the model with another initial value, if the command line can express it."""
    text = str(value)
    if value == model.first or len(text) > _SHOWN_CHARS_MAX:
        return ""
    is_number = type(value) is int
    if not is_number and (isinstance(model, Counter) or not text.isalnum()):
        return ""
    name = f"{model.name}:{text}"
    named: Any = model_named(name)
    return name if named.first == value else ""


def _writes(operation: Operation) -> Iterator[tuple[Any, Any]]:
    """Register and value of each write; an addition has the value None."""
    function, argument = operation.function, operation.argument
    if function == "txn":
        yield from (step[1:] for step in argument if step[0] not in READ)
    elif function == "cas" and operation.result is not False:
        yield None, argument[1]
    elif function in ("write", "add"):
        yield None, argument if function == "write" else None


def _reads(operation: Operation) -> Iterator[tuple[Any, Any]]:
    function, result = operation.function, operation.result
    if operation.is_unknown:
        return
    if function == "txn":
        yield from (step[1:] for step in result or () if step[0] in READ)
    elif function == "cas" and result is not False:
        yield None, operation.argument[0]
    elif function == "read":
        yield None, result
