"""Pairs call and return events into operations, for the readers of all formats.

Line order is real-time order, unless the timestamps contradict it; then they decide
(``ordering.py``).

Invariants (an event that breaks one raises BadInput):
    * a process has at most one call open
    * a return belongs to an open call of the same process and function
    * after an unknown outcome a process never calls again (it could still have a call in flight)
"""

from typing import Any, Final, NamedTuple, NoReturn

from quorate.checking.history import UNKNOWN_RETURN, History, Operation
from quorate.checking.ordering import by_time, looks_concatenated
from quorate.checking.pace import Pace
from quorate.errors import BadInput

KINDS: Final = ("invoke", "ok", "fail", "unknown")
"""Event types: a call, or one of its three outcomes."""

DEPTH_MAX: Final = 64
"""Maximum nesting depth of lists in a value."""

_TRUST_LINES: Final = "pass --order lines if the lines are chronological"


class Opaque:
    """A value that can be read but not compared; ``freeze`` refuses it."""

    def __init__(self, text: str) -> None:
        self._text = text

    def __repr__(self) -> str:
        return self._text


class _Open(NamedTuple):
    place: int
    line: int
    function: str
    key: Any


class Pairing:
    """Collects the events of one history.

    Args:
        source: file name, for messages.
        pace: interrupts the reading.
        trusts_lines: keep the order of lines whatever the timestamps say.

    Attributes:
        functions: everything that was called, also what failed, with the line of its first call.
        notes: become ``History.notes``.
        untimed_line: the first call or ``ok`` without a timestamp; 0 if there is none.
    """

    def __init__(
        self, source: str, pace: Pace | None = None, *, trusts_lines: bool = False
    ) -> None:
        self.pace = pace or Pace()
        self.notes: list[str] = []
        self.untimed_line = 0
        self._trusts_lines = trusts_lines
        self._latest_ns: int | None = None
        self._latest_ns_of: dict[int | str, int] = {}
        self._backwards_line = 0
        self._source = source
        self._operations: list[Operation | None] = []
        self._open: dict[int | str, _Open] = {}
        self._gone: dict[int | str, int] = {}  # process -> line of its unknown outcome
        self._position = 0
        self._failed = 0
        self.functions: dict[str, int] = {}

    @property
    def events(self) -> int:
        """How many events have been added."""
        return self._position

    def invoke(
        self,
        line: int,
        process: int | str,
        function: str,
        key: Any,
        argument: Any,
        time_ns: int | None = None,
    ) -> None:
        """A process calls a function.

        Raises:
            BadInput: the process has a call open, or one of unknown outcome.
        """
        if process in self._open:
            opened = self._open[process]
            self._refuse(
                line,
                f"process {process} calls {function!r} while its {opened.function!r} of line "
                f"{opened.line} has not returned; a process makes one call at a time: write "
                "the missing return first, or give concurrent calls different processes",
            )
        if process in self._gone:
            self._refuse(
                line,
                f"process {process} calls {function!r} after its call ended as unknown on line "
                f"{self._gone[process]}; that call may still be in flight, so a client that goes "
                "on needs a new process number",
            )
        self._note_time(line, process, time_ns)
        self.functions.setdefault(function, line)
        self._open[process] = _Open(len(self._operations), line, function, key)
        self._operations.append(
            Operation(
                process,
                function,
                key,
                argument,
                None,
                self._position,
                UNKNOWN_RETURN,
                time_ns or 0,
                0,
                line,
            )
        )
        self._position += 1

    def ok(
        self, line: int, process: int | str, function: str, result: Any, time_ns: int | None = None
    ) -> None:
        """The open call of the process returned a result.

        Args:
            line: line of the event, from 1.
            process: the caller.
            function: what the event says was called.
            result: the return value.
            time_ns: time of the return, None if not recorded.

        Raises:
            BadInput: no call of the process is open, or it is one of another function.
        """
        place = self._close(line, process, function, "ok").place
        called = self._operations[place]
        assert called is not None
        self._note_time(line, process, time_ns)
        _, function, key, argument, _, invoked, _, invoked_ns, _, called_line = called
        self._operations[place] = Operation(
            process, function, key, argument, result,
            invoked, self._position, invoked_ns, time_ns or 0, called_line,
        )  # fmt: skip
        self._position += 1

    def fail(self, line: int, process: int | str, function: str) -> None:
        """The open call of the process certainly did not happen.

        Raises:
            BadInput: as for ``ok``.
        """
        self._operations[self._close(line, process, function, "fail").place] = None
        self._failed += 1
        self._position += 1

    def unknown(self, line: int, process: int | str, function: str) -> None:
        """Record an unknown outcome for the open call; the process must not call again.

        Raises:
            BadInput: as for ``ok``.
        """
        self._close(line, process, function, "unknown")
        self._gone[process] = line
        self._position += 1

    def open_call(self, process: int | str) -> Operation | None:
        """The call that the process waits for, if any."""
        opened = self._open.get(process)
        return None if opened is None else self._operations[opened.place]

    def oldest_open_line(self) -> int:
        """The line of the first call that has no outcome; 0 if there is none."""
        return min((opened.line for opened in self._open.values()), default=0)

    def check_key(self, line: int, process: int | str, key: Any) -> None:
        """Reject a return whose key differs from its call's.

        Raises:
            BadInput: the open call of the process is about another key.
        """
        opened = self._open.get(process)
        if opened is not None and opened.key != key:
            self._refuse(
                line,
                f"process {process} called {opened.function!r} on key {opened.key!r} (line "
                f"{opened.line}), but this return is about key {key!r}",
            )

    def history(self, model: str = "") -> History:
        """Everything that may have happened; calls still open have an unknown outcome."""
        operations = [operation for operation in self._operations if operation is not None]
        notes = list(self.notes)
        if self._backwards_line:
            if self.untimed_line:
                self._refuse(
                    self._backwards_line,
                    f"time runs backwards here, and line {self.untimed_line} has no time to sort "
                    f"by; give every call and return a time, or {_TRUST_LINES}",
                )
            operations = by_time(operations, self.pace)
            notes.append(
                f"time runs backwards on line {self._backwards_line}, so events were sorted by "
                f"time, which requires one clock for all processes; {_TRUST_LINES}"
            )
        elif self.untimed_line and looks_concatenated(operations, self.pace):
            notes.append(
                "each process ends before the next starts; if these are concatenated logs of "
                "concurrent clients, the verdict means nothing: give every call and return a time"
            )
        return History(operations, self._failed, model, self._source, tuple(notes))

    def _note_time(self, line: int, process: int | str, time_ns: int | None) -> None:
        if self._trusts_lines:
            return
        if time_ns is None:
            self.untimed_line = self.untimed_line or line
            return
        if self._latest_ns is not None and time_ns < self._latest_ns:
            self._backwards_line = self._backwards_line or line
        if time_ns < self._latest_ns_of.get(process, time_ns):
            self._refuse(
                line,
                f"time runs backwards within process {process}; use a monotonic clock and a "
                f"different process for each client, or {_TRUST_LINES}",
            )
        self._latest_ns = self._latest_ns_of[process] = time_ns

    def _close(self, line: int, process: int | str, function: str, kind: str) -> _Open:
        opened = self._open.pop(process, None)
        if opened is None:
            earlier = "it has already returned, or " if process in self._gone else ""
            self._refuse(
                line,
                f"{kind!r} for process {process}, which has no call open: {earlier}its 'invoke' "
                "is missing above (a return written twice, or the beginning of the file cut off?)",
            )
        if function != opened.function:
            self._refuse(
                line,
                f"process {process} called {opened.function!r} (line {opened.line}), but this "
                f"return is of {function!r}; a return belongs to the last call of its process",
            )
        return opened

    def _refuse(self, line: int, reason: str) -> NoReturn:
        raise BadInput(self._source, line, reason)


def freeze(value: Any, depth: int = 0) -> Any:
    """The value with lists as tuples, so that it is hashable and never changes.

    Raises:
        ValueError: a map, a set, an ``Opaque``, or nesting deeper than DEPTH_MAX.
    """
    if isinstance(value, (list, tuple)):
        if depth >= DEPTH_MAX:
            raise ValueError(f"lists nested deeper than {DEPTH_MAX}")
        return tuple([freeze(item, depth + 1) for item in value])
    if isinstance(value, (dict, set, frozenset)):
        name = "map" if isinstance(value, dict) else "set"
        raise ValueError(f"a {name} cannot be a value; write a list or a string")
    if isinstance(value, Opaque):
        raise ValueError(f"{value!r} cannot be compared; write a decimal number or a string")
    return value
