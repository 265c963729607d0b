"""Turns the signals that end a campaign into an exception, so that it can still report."""

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Self

_NAMES = ("SIGINT", "SIGTERM", "SIGHUP")


class Stopped(KeyboardInterrupt):
    """One of the signals came. A run lets it pass, as it does Ctrl-C."""

    def __init__(self, number: int) -> None:
        super().__init__()
        self.number = number


class StopSignals(ExitStack):
    """The first signal raises ``Stopped``; a second Ctrl-C ends the process at once."""

    def __enter__(self) -> Self:
        self._pid = os.getpid()
        self._number = 0
        self._is_held = False
        if threading.current_thread() is threading.main_thread():
            for number in (getattr(signal, name) for name in _NAMES if hasattr(signal, name)):
                if signal.getsignal(number) is not signal.SIG_IGN:  # as under nohup
                    self.callback(signal.signal, number, signal.signal(number, self._on_signal))
        return self

    def _on_signal(self, number: int, _: object) -> None:
        if os.getpid() != self._pid:  # the forks of a process pool inherit the handler
            os._exit(128 + number)
        if not self._number:
            self._number = number
            if not self._is_held:
                raise Stopped(number)
        elif number == signal.SIGINT:  # `timeout` and a closing terminal send the others twice
            os._exit(128 + number)

    @contextmanager
    def held(self) -> Iterator[None]:
        """Delay ``Stopped`` until the end of the block."""
        before, self._is_held = self._number, True
        try:
            yield
        finally:
            self._is_held = False
        if self._number != before:
            raise Stopped(self._number)
