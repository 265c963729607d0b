"""Reports each task, timer, thread and call in a pool that a command starts to its ``FencedWork``.

Python has no event for these, and a thread does not say who has started it. So the first worker
wraps ``Thread.start``, the ``submit`` of executors, and its loop's ``create_task``. Calls from
outside a command pass through unchanged. ``WatchedLoop`` passes the timers on.
"""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Executor, ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import suppress
from contextvars import Context, ContextVar
from functools import cache, partial, wraps
from types import BuiltinMethodType, MethodType
from typing import Any, Final, cast

from quorate.actors.fenced_work import Work
from quorate.actors.work_reach import given_with, values_in
from quorate.client.actors.handles import RUNNING, WORK

_IN_SUBMIT: Final = ContextVar("quorate's call of submit", default=False)


def wrap_starts(loop: Any) -> None:
    """Call this once for each loop."""
    loop.create_task = partial(_create_task, loop.create_task)
    _wrap(threading.Thread, "start", _start_thread)
    if "start" in vars(threading.Timer):  # OpenTelemetry's, which skips that of ``Thread``
        _wrap(threading.Timer, "start", _start_thread)
    for pool in list[type](Executor.__subclasses__()):
        _wrap(pool, "submit", _submit)


@cache
def _wrap(cls: type, name: str, start: Callable[..., object]) -> None:
    plain = getattr(cls, name)

    @wraps(plain)
    def wrapper(self: object, /, *args: Any, **options: Any) -> object:
        if (work := _new_work()) is None:
            return plain(self, *args, **options)
        return start(work, plain, self, *args, **options)

    setattr(cls, name, wrapper)


def _new_work() -> Work | None:
    starter, running = cast("Work | None", WORK.get()), cast("Any", RUNNING.get())
    owner = starter.owner if starter else running and running.track_work()
    return Work(owner, starter) if owner and owner.is_open else None


def _create_task(plain: Callable[..., asyncio.Task[Any]], /, coro: Any, **options: Any) -> Any:
    running, context = RUNNING.get(), options.get("context")
    # The worker may create the task of another method while it is in this command's context.
    is_own = context is None or context.get(RUNNING, running) is running
    if not is_own or (work := _new_work()) is None:
        return plain(coro, **options)
    if asyncio._get_running_loop() is work.owner.loop:  # noqa: SLF001
        work.owner.watch_calls()
    work.given = given_with(coro)  # the rest can wait, as most tasks end with their command
    _name_in(context, work)
    work.owner.add(work, task := work.run(plain, coro, **options))
    task.add_done_callback(work.end, context=Context())
    return task


def _name_in(context: object, work: Work) -> None:
    """Work may bring its own copy of the command's context, as a call of ``to_thread`` does."""
    if type(context) is Context and context.get(RUNNING) is not None:
        with suppress(RuntimeError):  # it is no copy
            context.run(WORK.set, work)


def set_timer(plain: Callable[..., Any], when: float, *call: Any) -> Any:
    """Set a timer for a function of the user's with ``call_at`` or ``call_later``."""
    # A cache that lets a key expire writes nothing, even if the fence is in that key.
    is_expiry = any(type(it) is BuiltinMethodType and it.__name__ == "pop" for it in call)
    if is_expiry or (work := _new_work()) is None:
        return plain(when, *call)
    work.given, work.is_timer = list(call), True
    work.owner.add(work, timer := plain(when, work.finish, *call))
    return timer


def _start_thread(work: Work, plain: Any, thread: Any, /, *args: Any, **options: Any) -> object:
    if _IN_SUBMIT.get():  # a pool's own thread
        return plain(thread, *args, **options)
    body = thread.run

    def run(_: object) -> None:
        vars(thread).pop("run", None)
        work.finish(body)

    method = MethodType(type(thread).run, thread)  # which a tracing library hides from ``body``
    attributes = {**vars(thread), "_name": None, "_stderr": None, "_invoke_excepthook": None}
    work.given, work.is_thread = values_in([body, method, *attributes.values()]), True
    vars(thread)["run"] = MethodType(run, thread)  # tracing libraries expect a method
    work.owner.add(work, thread)
    try:
        return plain(thread, *args, **options)
    except BaseException:
        work.end()
        raise


def _submit(work: Work, plain: Any, pool: Executor, /, *call: Any, **options: Any) -> object:
    work.given = values_in([*call, *options.values()])
    work.is_thread = not isinstance(pool, ProcessPoolExecutor)
    for each in work.given:
        if type(each) is BuiltinMethodType:
            _name_in(each.__self__, work)
    if type(pool) is ThreadPoolExecutor:  # others may pickle the call
        call = work.run, *call
    token = _IN_SUBMIT.set(True)
    try:
        future = work.run(plain, pool, *call, **options)
    finally:
        _IN_SUBMIT.reset(token)
    if hasattr(future, "add_done_callback"):
        work.owner.add(work, future)
        future.add_done_callback(work.end)
    return future
