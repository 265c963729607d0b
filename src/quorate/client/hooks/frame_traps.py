"""Raises an exception in another thread exactly where that thread stands.

``PyThreadState_SetAsyncExc`` does so only for a thread that waits in a system call. One that waits
for the GIL first runs on to its next call or loop. That may be the ``__exit__`` of a semaphore,
which then releases nothing.
"""

import dis
import sys
import time
from contextlib import suppress
from types import CodeType, FrameType
from typing import Final

_TOOL: Final = 4
"""An id of ``sys.monitoring`` that is not reserved for debuggers, coverage or profilers."""
_NAME: Final = "quorate"


class _Trap:
    """Where a frame stands, and the error for it, unless that has been taken."""

    def __init__(self, frame: FrameType, errors: list[type[BaseException]]) -> None:
        self.errors = errors
        self._entries = dis.Bytecode(frame.f_code).exception_entries  # type: ignore[attr-defined]
        self._offset = frame.f_lasti

    def is_in_block(self, offset: int) -> bool:
        """Whether an exception at this offset runs the same cleanup."""
        return self._handler(offset) == self._handler(self._offset)

    def _handler(self, offset: int) -> int | None:
        return next((it.target for it in self._entries if it.start <= offset < it.end), None)


_TRAPS: Final[dict[FrameType, _Trap]] = {}


def raise_in_frames(frames: list[FrameType], error: type[BaseException], seconds: float) -> bool:
    """Raise in the first of these frames that goes on in its present ``try`` or ``with`` block.

    Returns whether that has happened within this time. If not, it will not happen.
    """
    monitoring, errors = sys.monitoring, [error]
    with suppress(ValueError):  # the id is in use, by us or by another tool
        monitoring.use_tool_id(_TOOL, _NAME)
    if monitoring.get_tool(_TOOL) != _NAME:
        return False
    monitoring.register_callback(_TOOL, monitoring.events.INSTRUCTION, _on_instruction)
    for frame in frames:
        _TRAPS[frame] = _Trap(frame, errors)
        monitoring.set_local_events(_TOOL, frame.f_code, monitoring.events.INSTRUCTION)
    time.sleep(seconds)
    has_raised = _take(errors) is None
    for frame in frames:
        _TRAPS.pop(frame, None)
        if not any(other.f_code is frame.f_code for other in _TRAPS.copy()):
            monitoring.set_local_events(_TOOL, frame.f_code, monitoring.events.NO_EVENTS)
    return has_raised


def _on_instruction(_: CodeType, offset: int) -> None:
    # Only a frame's next instruction is as safe as the place where it stood.
    trap = _TRAPS.pop(sys._getframe(1), None)  # noqa: SLF001 - it is documented
    if trap and trap.is_in_block(offset) and (error := _take(trap.errors)):
        raise error


def _take(errors: list[type[BaseException]]) -> type[BaseException] | None:
    """Atomic, so of the two threads only one gets the error."""
    try:
        return errors.pop()
    except IndexError:
        return None
