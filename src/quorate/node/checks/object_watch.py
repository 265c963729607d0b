"""Logs what replicated classes do wrong. It has its own thread, since a call may never return."""

import sys
import threading
from time import monotonic
from types import FrameType
from typing import Final

from quorate import events
from quorate.objects.host import Host, Running, call_id
from quorate.objects.wire import method_of

CHECK_SECONDS: Final = 0.25
LATE_SECONDS: Final = 1
WAITING_SECONDS: Final = 3

_SHIPPED: Final = ("quorate.objects.shipped.", "quorate.objects.blocking")
_OUTERMOST: Final = "quorate.node.process"
_NOT_USERS: Final = sys.stdlib_module_names | {"quorate"}


def way_out(running: Running) -> str:
    """What the operator does if this never returns."""
    what, _, path, call = running
    if what == "command":
        return f"kill all nodes and start each with --skip-calls {call_id(path, call)}"
    if what == "upgrade":
        return "kill all nodes and start each with an upgrade method that returns"
    return "kill this node and start it again"


def users_frame(frame: FrameType | None) -> FrameType | None:
    """The innermost frame of the running call that is neither quorate's nor Python's."""
    while frame is not None and (module := str(frame.f_globals.get("__name__"))) != _OUTERMOST:
        if module.startswith(_SHIPPED) or module.partition(".")[0] not in _NOT_USERS:
            return frame
        frame = frame.f_back
    return None


class ObjectWatch:
    """Watches the calls on the thread that starts it."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="quorate-objects", daemon=True)
        self._watched = 0
        self._running: object = None
        self._since = 0.0
        self._late_seconds = LATE_SECONDS
        self._waiting: dict[tuple[bytes, str], int] = {}

    def start(self) -> None:
        """Start the thread, if the node has classes."""
        if self._host.has_code:
            self._watched = threading.get_ident()
            self._thread.start()

    def stop(self) -> None:
        """End the thread."""
        self._stopping.set()
        if self._thread.is_alive():
            self._thread.join()

    def _run(self) -> None:
        is_last = False
        while not is_last:
            is_last = self._stopping.wait(CHECK_SECONDS)
            while self._host.reports:
                event, fields = self._host.reports.popleft()
                events.EVENTS[event].log(**fields)
            self._check_call()
            self._check_classes()

    def _check_call(self) -> None:
        running = self._host.running
        if running is None or running is not self._running:
            self._running, self._since, self._late_seconds = running, monotonic(), LATE_SECONDS
        elif monotonic() - self._since >= self._late_seconds:
            _, name, path, call = running
            frame = sys._current_frames()[self._watched]  # noqa: SLF001 - documented
            frame = users_frame(frame) or frame
            events.CALL_LATE.log(
                method=f"{name.decode()}.{method_of(call)}",
                path=path.decode(),
                seconds=self._late_seconds,
                place=f"{frame.f_code.co_filename}:{frame.f_lineno}",
                remedy=way_out(running),
            )
            self._late_seconds *= 4

    def _check_classes(self) -> None:
        """Log each reason once, when it has lasted longer than a normal start."""
        reasons = self._host.waiting_for.copy().items()
        self._waiting = {each: self._waiting.get(each, 0) + 1 for each in reasons if each[1]}
        for (name, reason), checks in self._waiting.items():
            if checks == WAITING_SECONDS / CHECK_SECONDS:
                events.CLASS_WAITS.log(name=name.decode(), reason=reason)
