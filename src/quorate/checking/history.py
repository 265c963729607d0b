"""Histories: client operations with their calls, returns and results.

A history is independent of the system under test, the file format (``reading.py``) and the meaning
of operations (``models/``). An operation has one of three outcomes:

    ok        it took effect and returned a result
    fail      it definitely did not take effect; such operations never reach a checker
    unknown   no reply arrived; it may take effect at any later time, or never (Jepsen: ``info``)

Invariants:
    * ``invoked < returned``; positions are unique within a history, so real-time order is total
    * a process has at most one operation open, and never calls again after an unknown outcome;
      only operations with equal timestamps can overlap within a process (``ordering.py``)
"""

from typing import Any, Final, NamedTuple

UNKNOWN_RETURN: Final = 1 << 62
"""``Operation.returned`` for an unknown outcome; sorts after every other position."""


class Operation(NamedTuple):
    """One call of one client.

    Attributes:
        process: the caller; a process makes one call at a time.
        function: what was called: "read", "write", "cas" ...; the model knows the names.
        key: the object that was called; None when the history is about a single one.
        argument: must be hashable; lists reach the model as tuples.
        result: the return value; meaningless when the outcome is unknown.
        invoked: position of the call among all calls and returns of the history.
        returned: position of the return, or UNKNOWN_RETURN.
        invoked_ns: time of the call, 0 if not recorded; for display only.
        returned_ns: the same for the return.
        line: line of the call in the file, from 1; 0 when it came from no file.
    """

    process: int | str
    function: str
    key: Any
    argument: Any
    result: Any
    invoked: int
    returned: int
    invoked_ns: int = 0
    returned_ns: int = 0
    line: int = 0

    @property
    def is_unknown(self) -> bool:
        """Whether the outcome is unknown."""
        return self.returned == UNKNOWN_RETURN


class History(NamedTuple):
    """The operations of one run that may have happened, by the order of their calls.

    Attributes:
        operations: those that succeeded and those of unknown outcome; failed ones are left out.
        failed: how many operations certainly did not happen.
        model: name of the model that the file itself asks for, or "".
        source: file name, or "".
        notes: what the reader assumed and the user should know, such as a changed order.
    """

    operations: list[Operation]
    failed: int = 0
    model: str = ""
    source: str = ""
    notes: tuple[str, ...] = ()
