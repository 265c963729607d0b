"""The ``Runner`` of a simulated worker: tasks and futures that are cancelled as asyncio's are."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Generator
from contextvars import Context
from typing import Any

from quorate.actors.instance import Ended
from quorate.client.core.actors.host import Host, Stop


class Cancelled(BaseException):
    """Passes ``except Exception``."""


class Future:
    """What a task awaits. ``wake`` is called when it is done."""

    def __init__(self) -> None:
        self.wake: Callable[[], object] = lambda: None
        self._is_done = self._is_cancelled = False
        self._value: object = None

    def done(self) -> bool:
        """Whether it has a result or was cancelled."""
        return self._is_done

    def set_result(self, value: object = None) -> None:
        """Let the task go on, unless it was cancelled."""
        if not self._is_done:
            self._is_done, self._value = True, value
            self.wake()

    def cancel(self) -> None:
        """Let the task raise ``Cancelled``, unless it has its result."""
        self._is_cancelled |= not self._is_done
        self.set_result()

    def __await__(self) -> Generator[Future, None, Any]:
        if not self._is_done:
            yield self
        if self._is_cancelled:
            raise Cancelled
        return self._value


class Tasks:
    """The tasks of one process."""

    def __init__(self, host: Host) -> None:
        self.context, self._host, self._is_closed = Context(), host, False
        # Held, or the garbage collector would end them at any time.
        self._living: dict[Coroutine[Any, Any, Any], None] = {}

    def close(self) -> None:
        """End the tasks of a dead process."""
        self._is_closed = True
        for work in self._living:
            work.close()

    def future(self) -> Future:
        """Something that a task can await."""
        return Future()

    def spawn(self, work: Coroutine[Any, Any, Any], context: Context, ended: Ended) -> Stop:
        """Start a task, after the current event."""
        awaited: Future | None = None
        must_cancel = False

        def cancel() -> None:
            nonlocal must_cancel
            if awaited is None or awaited.done():
                must_cancel = True
            else:
                awaited.cancel()

        def end(value: object, error: BaseException | None) -> None:
            del self._living[work]
            self._host.later(0, lambda: ended(value, error))

        def step() -> None:
            nonlocal awaited, must_cancel
            is_cancelled, must_cancel, awaited = must_cancel, False, None
            try:
                future: Future = context.run(
                    lambda: work.throw(Cancelled()) if is_cancelled else work.send(None)
                )
            except StopIteration as stop:
                end(stop.value, None)
            except (Exception, Cancelled) as error:
                end(None, error)
            else:
                awaited, future.wake = future, lambda: self._host.later(0, step)
                if must_cancel:
                    must_cancel = False
                    future.cancel()

        self._living[work] = None
        self._host.later(0, step)
        if self._is_closed:
            work.close()
        return cancel
