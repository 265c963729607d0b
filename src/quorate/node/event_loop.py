"""The event loop of nodes and workers."""

import asyncio
import contextlib
from collections.abc import Callable, Coroutine
from typing import Any

lazy import uvloop


def run_loop[T](work: Callable[[], Coroutine[Any, Any, T]]) -> T:
    """Run on uvloop where it is installed, else on asyncio."""
    factory = None
    with contextlib.suppress(ImportError):
        factory = uvloop.new_event_loop
    with asyncio.Runner(loop_factory=factory) as runner:
        return runner.run(work())
