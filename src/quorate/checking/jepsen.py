"""Translates the conventions of Jepsen's tests into what the models expect.

They are the same in EDN, JSON and text logs, and never apply to quorate's own format, in which a
value means what ``quorate check --models`` says.

    * for independent objects, every value is [key value]
    * the value in the call of a read is meaningless
    * the ``ok`` of an ``add`` or ``append`` repeats the argument: it is no sum and no position
    * a ``get`` of a missing key returns nil
    * a transaction may be called ``read`` or ``write``

Invariant: a history of another kind of test that has the same functions is refused, not checked.
"""

from collections.abc import Iterable
from typing import Any, Final

from quorate.checking.history import History, Operation
from quorate.checking.models.transactions import is_transaction
from quorate.checking.pace import Pace
from quorate.errors import BadInput

NO_ARGUMENT: Final = frozenset(["read", "get", "dequeue", "acquire", "release"])
"""Functions whose calls have a value only to name a key, or the steps of a transaction."""

_SCALAR_ARGUMENT: Final = frozenset(["add", "put"])
_MAY_REPEAT: Final = ("add", "append")
_QUEUE_NOTE: Final = (
    "items must leave in the order in which they came; Jepsen's queue checkers allow any order"
)


def translate(history: History, pace: Pace) -> History:
    """Apply the conventions to operations that have their values as they were written.

    Raises:
        BadInput: a return is about another key than its call, or the test is of a set.
    """
    operations = history.operations
    if _is_keyed(pace.each(operations)):
        operations = [_split(each, history.source) for each in pace.each(operations)]
    if _are_transactions(operations):
        operations = [each._replace(function="txn") for each in pace.each(operations)]
    functions = {each.function for each in operations}
    repeating = {name for name in _MAY_REPEAT if name in functions and _repeats(operations, name)}
    is_counter = "add" in functions
    is_kv = functions <= {"get", "put", "append"}
    translated = []
    for each in pace.each(operations):
        function = each.function
        if function in repeating:
            each = each._replace(result=None)
        elif function in NO_ARGUMENT:
            if each.argument is not None and function != "release":  # it may be a fence
                each = each._replace(argument=None)
            if is_kv and each.result is None and not each.is_unknown:
                each = each._replace(result="")
            elif is_counter and function == "read":
                _check_sum(each, history.source)
        translated.append(each)
    notes = (*history.notes, _QUEUE_NOTE) if "dequeue" in functions else history.notes
    return history._replace(operations=translated, notes=notes)


def _is_pair(value: Any) -> bool:
    return isinstance(value, tuple) and len(value) == 2


def _is_keyed(operations: Iterable[Operation]) -> bool:
    """Whether every argument is a pair, and one of them can only be a key and a value."""
    is_certain = False
    for each in operations:
        if each.key is not None or not _is_pair(each.argument):
            return False
        key, value = each.argument
        if each.function in NO_ARGUMENT and value is None:
            is_certain = True
        elif is_transaction(value) and not is_transaction(each.argument):
            is_certain |= bool(value)
        elif each.function == "read":
            return False
        elif each.function == "cas":
            is_certain |= _is_pair(value) and not isinstance(key, tuple)
        else:
            is_certain |= each.function in _SCALAR_ARGUMENT
    return is_certain


def _split(operation: Operation, source: str) -> Operation:
    key, argument = operation.argument
    result = operation.result
    if _is_pair(result):
        if result[0] != key:
            reason = f"the call is about key {key!r:.60}, but its return about {result[0]!r:.60}"
            raise BadInput(source, operation.line, reason)
        result = result[1]
    return operation._replace(key=key, argument=argument, result=result)


def _are_transactions(operations: list[Operation]) -> bool:
    return any(each.function == "read" for each in operations) and all(
        each.function in ("read", "write", "txn") and is_transaction(each.argument)
        for each in operations
    )


def _repeats(operations: list[Operation], function: str) -> bool:
    """Whether every result of this function is its argument; else they are real results."""
    return all(
        each.result in (None, each.argument) for each in operations if each.function == function
    )


def _check_sum(read: Operation, source: str) -> None:
    if not read.is_unknown and not isinstance(read.result, (int, float)):
        raise BadInput(
            source,
            read.line,
            f"the read of a counter returns a number, not {read.result!r:.60}; there is no model "
            "for Jepsen's test of a set",
        )
