"""Base class of the models: default validation and formatting.

A model derives from ``BaseModel``, lists its functions, and writes ``step``. Values are compared
as Python compares them, so 1, 1.0 and True are the same value.
"""

import re
from collections.abc import Hashable
from typing import Any, ClassVar

from quorate.checking.history import UNKNOWN_RETURN, Operation

FIELDS_OF_PAIR = 2
_AMBIGUOUS = re.compile(
    r"""[-+]?(?:[0-9]+(?:\.[0-9]*)?(?:e[-+]?[0-9]+)?|inf|nan)|nothing|null|none|true|false"""
    r"""|(?:\[|b?['"]).*|.*, .*""",
    re.IGNORECASE,
)


class BaseModel:
    """Defaults: one object per key, initial state None, and only "read" is read-only."""

    name: str = ""
    functions: dict[str, str] = {}  # noqa: RUF012 - the protocol wants a plain attribute
    reading: ClassVar[frozenset[str]] = frozenset(["read"])
    pairs: ClassVar[dict[str, str]] = {}

    def initial(self, key: Hashable) -> Hashable:  # noqa: ARG002
        """The state before any operation."""
        return None

    def only_reads(self, operation: Operation) -> bool:
        """Whether it never changes the state."""
        return operation.function in self.reading

    def enables(self, change: Operation, waiting: Operation) -> bool:  # noqa: ARG002
        """Assume that any operation may enable any other."""
        return True

    def partition(self, operation: Operation) -> Any:
        """Each key is an object of its own."""
        return operation[2]

    def check_operation(self, operation: Operation) -> str | None:
        """Check that the function exists, and that its argument is a pair where required."""
        function = operation[1]
        if function not in self.functions:
            known = ", ".join(sorted(self.functions))
            return f"model {self.name} has no function {function!r}; it has {known}"
        if function in self.pairs:
            argument = operation[3]
            if not isinstance(argument, tuple) or len(argument) != FIELDS_OF_PAIR:
                return f"{function} expects {self.pairs[function]}, not {argument!r}"
        return None

    def describe_operation(self, operation: Operation) -> str:
        """Function, argument and result."""
        function, argument = operation.function, operation.argument
        parts = [function]
        if function in self.pairs:
            parts.append(f"{show(argument[0])} -> {show(argument[1])}")
        elif argument is not None and function not in self.reading:
            parts.append(show(argument))
        text = " ".join(parts)
        return text + self.describe_result(operation)

    def describe_result(self, operation: Operation) -> str:
        """The result as text, with its leading separator."""
        if operation.returned == UNKNOWN_RETURN:
            return ": outcome unknown"
        if operation.function in self.reading:
            return f" -> {show(operation.result)}"
        if operation.result is False:
            return ": refused"
        return ""

    def describe_state(self, state: Any) -> str:
        """The state as a value."""
        return show(state)


def show(value: Any) -> str:
    """Format a value for display; a string is quoted if it could be taken for another value."""
    if value is None:
        return "nothing"
    if isinstance(value, str):
        is_plain = value and value.isprintable() and value.strip() == value
        return value if is_plain and not _AMBIGUOUS.fullmatch(value) else repr(value)
    if isinstance(value, tuple):
        return "[" + ", ".join([show(item) for item in value]) + "]"
    return str(value)
