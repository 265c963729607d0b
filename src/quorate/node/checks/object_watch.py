"""Logs the events of replicated classes, which the pure server only queues."""

import threading
from functools import cache
from time import sleep
from typing import Final

from quorate import events
from quorate.objects.host import Host

CHECK_SECONDS: Final = 0.25
WAITING_SECONDS: Final = 3
_WRITE_SECONDS: Final = 0.05


@cache  # a start replays the log twice
def log_old_calls(name: str) -> None:
    """Give the advice for a call that never returns, before this thread may run one."""
    events.OLD_CALLS.log(name=name)
    sleep(_WRITE_SECONDS)  # a call that hangs in C keeps the thread that writes the log waiting


class ObjectWatch:
    """Has its own thread, so that it costs the node's turns nothing."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="quorate-objects", daemon=True)
        self._waiting: dict[tuple[bytes, str], int] = {}

    def start(self) -> None:
        """Start the thread, if the node has classes."""
        if self._host.has_code:
            self._host.on_old_calls = log_old_calls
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
            self._check_classes()

    def _check_classes(self) -> None:
        """Log each reason once, when it has lasted longer than a normal start."""
        reasons = self._host.waiting_for.copy().items()
        self._waiting = {each: self._waiting.get(each, 0) + 1 for each in reasons if each[1]}
        for (name, reason), checks in self._waiting.items():
            if checks == WAITING_SECONDS / CHECK_SECONDS:
                events.CLASS_WAITS.log(name=name.decode(), reason=reason)
