"""Timers of CPU time for the calls that steps cannot bound; only in a process of ``quorate serve``.

    a regular expression, arithmetic on long integers and Python code run signal handlers
        so SIGVTALRM lets the thread of ``object_watch.py`` run, and ends a long query
    other code in C may keep the interpreter to itself
        then nothing winds up SIGPROF, and ``faulthandler`` writes the stacks; one names the call

An idle node uses no CPU time and so gets no signal. Commands are never interrupted: every node must
give them the same outcome.
"""

import faulthandler
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from time import thread_time
from types import FrameType, FunctionType
from typing import Any, Final

from quorate.node.checks.object_watch import users_frame, way_out
from quorate.objects.context import HERE
from quorate.objects.host import Host, Running
from quorate.objects.wire import method_of

TICK_SECONDS: Final = 0.05
QUERY_SECONDS: Final = 0.25
STUCK_SECONDS: Final = 3
NAMED_PER_TICK: Final = 100
"""Commands that get a frame with their name; on a busy node the others save its cost."""

_STDERR: Final = 2


class CallSignals:
    """The handlers for one host.

    Args:
        host: says what runs.
        is_replaying: whether the node is still catching up; then every command gets its frame.
    """

    def __init__(self, host: Host, is_replaying: Callable[[], bool]) -> None:
        self._host, self._is_replaying = host, is_replaying
        self._seen: Running | None = None
        self._since_seconds = 0.0
        self._named = 0
        self._dumps_stack = False

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Run the timers; call on the main thread."""
        # The loop learns of signals through a socket, which nobody reads while a call hangs.
        signal.set_wakeup_fd(signal.set_wakeup_fd(-1), warn_on_full_buffer=False)
        self._dumps_stack = signal.getitimer(signal.ITIMER_PROF) == (0, 0)  # else: --profile
        if self._dumps_stack:
            # The signal comes once, and to any thread: one that waits for the interpreter runs too.
            faulthandler.register(signal.SIGPROF, _STDERR, all_threads=True)
            self._host.label = self._label
        signal.signal(signal.SIGVTALRM, self._tick)
        signal.setitimer(signal.ITIMER_VIRTUAL, TICK_SECONDS, TICK_SECONDS)
        self._tick(0, None)
        try:
            yield
        finally:
            # Timers outlive the exec of a restart, and handlers do not.
            signal.setitimer(signal.ITIMER_VIRTUAL, 0)
            signal.signal(signal.SIGVTALRM, lambda *_: None)
            if self._dumps_stack:
                signal.setitimer(signal.ITIMER_PROF, 0)
                faulthandler.unregister(signal.SIGPROF)
            self._host.label = None

    def _tick(self, _number: int, frame: FrameType | None) -> None:
        if self._dumps_stack:
            signal.setitimer(signal.ITIMER_PROF, STUCK_SECONDS)
            self._named, self._host.label = 0, self._label
        running = self._host.running
        # A query may first rebuild its object, which runs commands again.
        if running is None or running[0] != "query" or HERE.call is not running[3]:
            self._seen = None
        elif running is not self._seen:
            self._seen, self._since_seconds = running, thread_time()
        elif thread_time() - self._since_seconds >= QUERY_SECONDS and users_frame(frame):
            # Raised below the user's code, an exception becomes an answer.
            _end_call()

    def _label(self, running: Running, function: Callable[..., bytes], *arguments: Any) -> bytes:
        """Run a command below a frame whose name says what it is, and how to skip it."""
        self._named += 1
        if self._named % NAMED_PER_TICK == 0 and not self._is_replaying():
            self._host.label = None
        _, name, path, call = running
        what = f"{name.decode()}.{method_of(call)} on {path[:200].decode(errors='replace')}"
        code = _call.__code__.replace(co_name=f"{what}; if it hangs, {way_out(running)}")
        answer: bytes = FunctionType(code, globals())(function, arguments)
        return answer


def _call(function: Callable[..., bytes], arguments: tuple[Any, ...]) -> bytes:
    return function(*arguments)


def _end_call() -> None:
    if HERE.meter is not None:  # feature level 1 has none
        from quorate.objects.metering import OutOfSteps  # noqa: PLC0415 - loaded with the class

        HERE.meter.stop()
        raise OutOfSteps
