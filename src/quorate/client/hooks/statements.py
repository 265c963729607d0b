"""Learns that a ``with`` statement is over, even if a signal handler kept its exit from running.

Python runs pending handlers before the first instruction of ``__exit__``, where no ``try`` can
catch what they raise. But a statement looks ``__exit__`` up before it enters, and drops the result
when it ends, however it ends. So each statement gets an exit object of its own:

    1. The statement looks up ``__exit__``, a ``watched_exit``, and gets that object.
    2. ``__enter__`` calls ``entering``, and tells the ``Statement`` what to do at its end.
    3. If ``__exit__`` returns, that is cancelled. Otherwise a weak reference's callback does it.

The callback and its actions are C functions, so no handler can interrupt them. They only queue work
for the client's event loop.

This relies on details of CPython:
    * The instruction that a frame executes tells a statement from any other lookup. ``ExitStack``
      and explicit calls get the plain method: their caller may drop it and still need the hold.
    * An object dies with its last reference, and no traceback keeps a frame's operands.
    * The collector of cycles calls back no weak reference that is garbage itself. A suspended
      generator may still work under its hold when the collector closes it, so only the exit object
      refers to the weak reference.

Invariant: the actions run only when no code inside the statement can run any more.
"""

import inspect
import operator
import sys
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from functools import partial
from itertools import chain
from opcode import opmap
from typing import Any, Final, TypeAlias, cast
from weakref import ref

Action: TypeAlias = Callable[[], None]
"""Must be implemented in C, as a ``partial`` of ``deque.append`` is."""

NOTHING: Final[Action] = type(None)

_LOOKUP: Final = opmap["LOAD_SPECIAL"]
_ENTERING: Final[ContextVar[tuple[Statement, ...]]] = ContextVar("quorate_entering", default=())
"""More than one only if a signal handler has interrupted a statement before its ``__enter__``."""


class Statement:
    """One execution of a ``with`` statement; ``Statement()`` stands for none, and never ends.

    Attributes:
        place: the ids of its context manager and its frame, until ``__enter__`` has found it.
        exit: returns its exit object while that lives.
    """

    def __init__(self) -> None:
        self.place: tuple[int, int] | None = None
        self.exit: Callable[[], object] = NOTHING
        self._actions: list[Action] = [NOTHING]
        self._keeper: object = None

    def on_end(self, release: Action) -> None:
        """Set what releases the statement's hold, in place of what was set before."""
        self._actions[0] = release

    def also_on_end(self, action: Action) -> None:
        """Add a further action."""
        self._actions.append(action)

    def watch(self, exit_object: Any) -> None:
        """Run the actions when this object dies."""
        steps = map(operator.call, chain(self._actions, [self._actions.clear]))
        self.exit = ref(exit_object)
        exit_object.reference = ref(exit_object, partial(next, filter(None, steps)))

    def outlast(self, awaited: object) -> None:
        """Keep the exit object for as long as ``awaited`` lives, in a weak reference to that."""
        self._keeper = ref(awaited, partial(operator.is_, self.exit()))

    def cancel(self) -> None:
        """Drop the actions, because the exit has done their work."""
        self._actions.clear()


def entering(manager: object) -> Statement:
    """For ``manager.__enter__`` to call: the statement that has called it."""
    frame = sys._getframe(1).f_back  # noqa: SLF001 - inspect would be slow
    place = id(manager), id(frame)
    for statement in _ENTERING.get():
        if statement.place == place and statement.exit() is not None:
            statement.place = None
            return statement
    return Statement()


def watched_exit[F: Callable[..., Any]](method: F) -> F:
    """Decorate the ``__exit__`` or ``__aexit__`` of a class that uses ``entering``."""
    return cast("F", _WatchedExit(method))


class _WatchedExit:
    def __init__(self, method: Any) -> None:
        self._method, self.__doc__ = method, method.__doc__
        self._call = _begin_exit if inspect.iscoroutinefunction(method) else _exit

    def __get__(self, manager: object, owner: type | None = None) -> object:
        method, frame = self._method.__get__(manager, owner), sys._getframe().f_back  # noqa: SLF001
        if manager is None or frame is None or frame.f_code.co_code[frame.f_lasti] != _LOOKUP:
            return method
        statement = Statement()
        exit_object = partial(self._call, statement, method)
        statement.watch(exit_object)
        statement.place = id(manager), id(frame)
        _ENTERING.set((*[it for it in _ENTERING.get() if it.place and it.exit()], statement))
        return exit_object


def _exit(statement: Statement, method: Any, *error: object) -> object:
    result = method(*error)
    statement.cancel()
    return result


def _begin_exit(statement: Statement, method: Any, *error: object) -> Coroutine[Any, Any, object]:
    """``async with`` drops the exit object before it awaits the result."""
    steps = _await_exit(statement, method, error)
    statement.outlast(steps)
    return steps


async def _await_exit(statement: Statement, method: Any, error: tuple[object, ...]) -> object:
    result = await method(*error)
    statement.cancel()
    return result
