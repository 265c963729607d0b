"""Recorder: builds a history from live calls, for simulations and tests.

A client makes one call at a time and appears in the history as a process. After an unknown outcome
it continues as a new process, because the lost call may take effect concurrently with its later
calls. Only the order of calls and returns matters; timestamps let the files of several
recorders be joined.

Threads can share a recorder without a lock: counters and containers change in single operations,
and a call is stored, with unknown outcome, before it starts.

Invariants:
    * a client has at most one call open
    * no process calls again after an unknown outcome
"""

from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import count
from typing import Any, Final

from quorate.checking.explain import explain
from quorate.checking.history import UNKNOWN_RETURN, History, Operation
from quorate.checking.jsonl import encode_jsonl
from quorate.checking.linearizability import DEFAULT_BUDGET, check
from quorate.checking.reading import model_for
from quorate.checking.verdict import Answer, Budget
from quorate.errors import DidNotHappen, UsageError

OPERATIONS_MAX: Final = 1_000_000
"""Maximum number of calls per recorder; about 300 bytes each."""


@dataclass(frozen=True, slots=True)
class Call:
    """A call that was made and has not returned."""

    client: Hashable
    process: int | str
    function: str
    key: Any
    argument: Any
    invoked: int
    invoked_ns: int


@dataclass(slots=True)
class Reply:
    """What ``Recorder.call`` gives its block, which sets ``result``."""

    result: Any = None


class Recorder:
    """Records calls and their outcomes; ``history`` may be called at any time.

    Args:
        model: name of the model to check against, when the history should say so.
        name: prefix of the process names, to tell the processes of several recorders apart.
        clock: gives ``call`` its timestamps, such as ``time.monotonic_ns``.
        failures: exceptions that prove that an operation had no effect, besides DidNotHappen.
    """

    def __init__(
        self,
        model: str = "",
        *,
        name: str = "",
        clock: Callable[[], int] = lambda: 0,
        failures: tuple[type[BaseException], ...] = (),
    ) -> None:
        self._model = model
        self._name = name
        self._clock = clock
        self._failures: tuple[type[BaseException], ...] = (DidNotHappen, *failures)
        self._operations: dict[int, Operation] = {}  # by position of the call
        self._open: dict[Hashable, Call] = {}
        self._processes: dict[Hashable, int | str] = {}
        self._idle: list[Hashable] = []  # clients that ``call`` can use again
        self._process_numbers = count()
        self._positions = count()
        self._failed = 0

    @contextmanager
    def call(self, function: str, key: Any = None, value: Any = None) -> Iterator[Reply]:
        """Record the block as one operation; concurrent blocks get different processes.

        An exception propagates. It makes the outcome unknown, unless it is one of the ``failures``.
        """
        try:
            client = self._idle.pop()
        except IndexError:
            client = object()
        reply = Reply()
        call = self.invoke(client, function, key, value, self._clock())
        try:
            yield reply
        except self._failures:
            self.fail(call)
            raise
        except BaseException:
            self.unknown(call, self._clock())
            raise
        else:
            self.ok(call, reply.result, self._clock())
        finally:
            self._idle.append(client)

    def check(self, budget: Budget = DEFAULT_BUDGET) -> None:
        """Raise AssertionError, with the explanation, unless the history is proved linearizable."""
        history = self.history()
        if all(operation.is_unknown for operation in history.operations):
            raise AssertionError("no operation completed, so this history proves nothing")
        model = model_for(history._replace(source="history"))
        verdict = check(history, model, budget=budget)
        if verdict.counterexample is not None:
            raise AssertionError(f"not linearizable\n{explain(verdict.counterexample, model)}")
        if verdict.answer is Answer.UNDECIDED:
            raise AssertionError(
                f"undecided after {verdict.configurations:,} configurations; use more keys, fewer "
                "concurrent calls or a larger Budget"
            )

    def jsonl(self) -> str:
        """The history as the text of a file for ``quorate check``."""
        return encode_jsonl(self.history())

    def invoke(
        self,
        client: Hashable,
        function: str,
        key: Any = None,
        argument: Any = None,
        time_ns: int = 0,
    ) -> Call:
        """Record a call. Lists become tuples and dictionaries pairs, as models require.

        Raises:
            UsageError: the client has a call open, or there are OPERATIONS_MAX calls already.
        """
        if client in self._open:
            raise UsageError(
                f"client {client!r} calls {function} while its {self._open[client].function} is "
                f"open: finish that with ok, fail or unknown first"
            )
        if len(self._operations) >= OPERATIONS_MAX:
            raise UsageError(f"a recorder takes {OPERATIONS_MAX} calls; use another one")
        process = self._processes.get(client)
        if process is None:
            number = next(self._process_numbers)
            process = self._processes[client] = f"{self._name}-{number}" if self._name else number
        position = next(self._positions)
        call = Call(client, process, function, frozen(key), frozen(argument), position, time_ns)
        self._keep(call, None, UNKNOWN_RETURN, 0)
        self._open[client] = call
        return call

    def ok(self, call: Call, result: Any = None, time_ns: int = 0) -> None:
        """Record that the call succeeded with this result."""
        self._close(call)
        self._keep(call, frozen(result), next(self._positions), time_ns)

    def fail(self, call: Call) -> None:
        """Record that the call definitely did not take effect."""
        self._close(call)
        del self._operations[call.invoked]
        self._failed += 1

    def unknown(self, call: Call, time_ns: int = 0) -> None:
        """Record an unknown outcome; the client continues as a new process."""
        self._close(call)
        del self._processes[call.client]
        self._keep(call, None, UNKNOWN_RETURN, time_ns)

    def history(self) -> History:
        """All that was recorded; calls still open have unknown outcome."""
        operations = sorted(self._operations.copy().values(), key=lambda found: found.invoked)
        return History(operations, self._failed, self._model)

    def _close(self, call: Call) -> None:
        if self._open.get(call.client) is not call:
            raise UsageError(
                f"the {call.function} that client {call.client!r} called has returned already"
            )
        del self._open[call.client]

    def _keep(self, call: Call, result: Any, returned: int, time_ns: int) -> None:
        self._operations[call.invoked] = _operation(call, result, returned, time_ns)


def _operation(call: Call, result: Any, returned: int, time_ns: int) -> Operation:
    return Operation(
        call.process,
        call.function,
        call.key,
        call.argument,
        result,
        call.invoked,
        returned,
        call.invoked_ns,
        time_ns,
    )


def frozen(value: Any) -> Any:
    """Make a value hashable: lists become tuples, dictionaries sorted pairs."""
    if isinstance(value, (list, tuple)):
        return tuple(frozen(item) for item in value)
    if isinstance(value, dict):
        return tuple(sorted(((key, frozen(item)) for key, item in value.items()), key=_by_text))
    if isinstance(value, (bytearray, memoryview)):
        return bytes(value)
    return value


def _by_text(pair: tuple[Any, Any]) -> str:
    return repr(pair[0])
