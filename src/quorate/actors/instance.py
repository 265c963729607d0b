"""Runs the methods of one activation: decodes arguments, encodes state and answer, and undoes.

A method that can suspend runs in an asyncio task. Any other runs at once, which saves that cost.
"""

from __future__ import annotations

from asyncio import CancelledError, Task, create_task, current_task
from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from contextvars import Context
from dataclasses import fields, is_dataclass
from enum import Enum
from functools import partial
from typing import Any

from msgspec import msgpack

from quorate.actors.classes import ActorClass
from quorate.actors.context import Running
from quorate.actors.core.method_run import Done, MethodRun, Outcome, failure
from quorate.actors.leaked_tasks import TaskCounter
from quorate.client.actor_handles import RUNNING
from quorate.client.core.actors.host import Stop
from quorate.client.core.actors.wire import RESULT_BYTES_MAX
from quorate.errors import CallFailed, OutcomeUnknown, Refused
from quorate.objects.interface import Method, raised
from quorate.objects.values import Unfit
from quorate.objects.wire import ANSWER_BYTES_MAX, RESULT
from quorate.protocol.actor_records import STATE_BYTES_MAX, State

Ended = Callable[[Any, BaseException | None], None]
"""Gets what a coroutine has returned, or what it has raised."""

_encode = msgpack.Encoder(enc_hook=lambda it: list(it) if type(it) is deque else vars(it)).encode


class Kind(ActorClass):
    """An actor class in one worker, with the tasks that run its methods. Implements ``Code``.

    Attributes:
        context: the context variables of the task that opened the worker; each method gets a copy.
        tasks: keeps the running tasks alive, because the event loop refers to them only weakly.
    """

    def __init__(self, cls: type, now_ms: Callable[[], int]) -> None:
        super().__init__(cls)
        self.context, self.task_counter = Context(), TaskCounter(now_ms)
        self.tasks: set[Task[Any]] = set()

    def instance(self) -> Instance:
        """For a new activation."""
        return Instance(self)


class Instance:
    """The object of one activation. It keeps its identity, and its attributes that begin with _."""

    def __init__(self, kind: Kind) -> None:
        self._kind = kind
        self._it: Any = None
        self._state: State | None = None  # that its fields have, with their print
        self._print: object = None
        self._got: tuple[State | None, dict[bytes, Outcome]] = None, {}  # the answers of getters
        self._copy: tuple[State, Any, object] | None = None  # for queries, with its print

    def enter(self, state: State, run: MethodRun, done: Done) -> Stop | None:
        """Make the object, and run its ``__aenter__``."""

        def ended(_: Any, error: BaseException | None) -> None:
            reason = "" if error is None else f"__aenter__ {self._describe(run, error)}"
            if not reason and self._print_of(self._it) != self._print:
                reason = self._change_in(self._it, state, "__aenter__")
            done(failure(reason) if reason else Outcome(RESULT, state))

        try:
            self._it = self._kind.cls()
            self._restore(state)
        except Exception as error:
            done(failure(str(error) if isinstance(error, Unfit) else repr(error)))
            return None
        if hasattr(self._it, "__aenter__"):
            return self._start(run, self._it.__aenter__, ended, suspends=True)
        done(Outcome(RESULT, state))
        return None

    def exit(self, run: MethodRun, done: Done) -> Stop | None:
        """Run its ``__aexit__``."""

        def ended(_: Any, error: BaseException | None) -> None:
            if error is not None:
                self._describe(run, error)
            done(Outcome(RESULT))

        self._is_changed_by_task(run)
        if hasattr(self._it, "__aexit__"):
            leave = partial(self._it.__aexit__, None, None, None)
            return self._start(run, leave, ended, suspends=True)
        done(Outcome(RESULT))
        return None

    def command(self, state: State, run: MethodRun, done: Done) -> Stop | None:
        """Run the run's command on this state."""

        def finish(answer: bytes) -> Outcome:
            size_max = max(STATE_BYTES_MAX, len(state.base))  # one that is too large may shrink
            self._state = self._kind.state_of(self._it, state.kept, size_max)
            self._print = self._print_of(self._it)
            return Outcome(answer, self._state)

        def end(outcome: Outcome) -> None:
            if outcome.state is None:
                self._restore(state)
            done(outcome)

        if self._is_changed_by_task(run) or (state is not self._state and state != self._state):
            self._restore(state)
        return self._call(run, self._it, finish, end)

    def query(self, state: State, run: MethodRun, done: Done) -> Stop | None:
        """Run the run's query on a copy of this state."""
        asked = run.job.asked
        if self._got[0] is state and (got := self._got[1].get(asked)) is not None:
            done(got)
            return None
        kind, kept, self._copy = self._kind, self._copy, None
        if kept is None or kept[0] is not state:
            copy = kind.layout.load(state.base)[0]
            kept = state, copy, self._print_of(copy)
        copy, before, lent = kept[1], kept[2], self._private(self._it)
        if lent:
            kind.whole.fill(copy, lent.items())

        def finish(answer: bytes) -> Outcome:
            if self._print_of(copy) == before:
                self._copy = kept
            elif reason := self._change_in(copy, state, "a query"):
                return failure(reason)
            for name, each in self._private(copy).items():
                if lent.get(name, lent) is not each:
                    kind.whole.fill(self._it, [(name, each)])
            if asked in kind.getters:
                self._got = state, self._got[1] if self._got[0] is state else {}
                self._got[1][asked] = Outcome(answer, state)
            return Outcome(answer, state)

        return self._call(run, copy, finish, done)

    # ---- state ---------------------------------------------------------------------------------

    def _private(self, it: Any) -> dict[str, Any]:
        whole = self._kind.whole
        state = whole.state(it) if whole.slots else it.__dict__
        if tuple(state) == self._kind.layout.record.fields:
            return {}
        return {name: each for name, each in state.items() if name[:1] == "_"}

    def _print_of(self, it: Any) -> object:
        """Differs once the fields have changed. Their exact encoding takes many times as long."""
        if not self._kind.has_only_fields:
            return self._exact_print_of(it)
        try:
            return _encode(self._kind.layout.record.state(it))
        except Exception:  # such as for a cycle
            return self._exact_print_of(it)

    def _exact_print_of(self, it: Any) -> object:
        try:
            return self._kind.layout.save(it, 2 * STATE_BYTES_MAX)[0]
        except Unfit:
            return object()

    def _restore(self, state: State) -> None:
        layout, it = self._kind.layout, self._it
        saved = layout.record.state(layout.load(state.base)[0])
        for name in layout.record.state(it).keys() - saved.keys():
            object.__delattr__(it, name)
        layout.record.fill(it, saved.items())
        self._state, self._print = state, self._print_of(it)

    def _is_changed_by_task(self, run: MethodRun) -> bool:
        """Whether a field has changed since the last command. Nothing would undo or save that."""
        if self._state is None or self._print_of(self._it) == self._print:
            return False
        if reason := self._change_in(self._it, self._state, "a task"):
            run.host.report(f"{run.actor}: {reason}; that change is not saved")
        return True

    def _change_in(self, it: Any, state: State, who: str) -> str:
        """What has changed that only a command may change."""
        layout = self._kind.layout
        with suppress(Unfit):
            if layout.save(it, len(state.base))[0] == state.base:
                return ""
        old, new = layout.record.state(layout.load(state.base)[0]), layout.record.state(it)
        for name, value in new.items():
            if name not in old:
                return f"{who} has set {name}, which is no field; declare it, or call it _{name}"
            if not _is_alike(old[name], value, {}):
                return f"{who} has changed the field {name}, and only a command can"
        return ""

    # ---- calls ---------------------------------------------------------------------------------

    def _call(
        self, run: MethodRun, it: Any, finish: Callable[[bytes], Outcome], done: Done
    ) -> Stop | None:
        job, kind = run.job, self._kind
        method, body = kind.method_of(job.asked)
        if method is None or method.is_query != job.is_query:
            sort = "query" if job.is_query else "command"
            done(failure(f"the worker's {kind.name} has no {sort} {job.method!r}"))
            return None
        try:
            arguments = method.take(body)
        except Exception as error:
            done(failure(f"the arguments do not fit the worker's {method.usage}: {error}"))
            return None

        def ended(value: Any, error: BaseException | None) -> None:
            while isinstance(error, ExceptionGroup) and _are_alike(error.exceptions):
                error = error.exceptions[0]  # a group has no form on the wire
            if error is not None:
                done(self._outcome_of(run, method, error))
                return
            size_max = RESULT_BYTES_MAX if job.is_query else ANSWER_BYTES_MAX
            try:
                outcome = finish(method.answer(value if job.ask else None, size_max, body))
            except Exception as error:
                outcome = failure(f"{error}; nothing changed")
            done(outcome)

        begin = partial(method.run, method.function, it, arguments)
        return self._start(run, begin, ended, suspends=kind.awaits(job.asked))

    def _start(
        self, run: MethodRun, begin: Callable[[], Any], ended: Ended, *, suspends: bool
    ) -> Stop | None:
        kind = self._kind
        context, running = kind.context.copy(), Running(run, kind)
        context.run(RUNNING.set, running)
        if suspends:
            kind.tasks.add(task := create_task(self._guarded(running, begin), context=context))
            task.add_done_callback(partial(self._on_done, run, ended), context=kind.context.copy())
            return task.cancel
        try:
            context.run(begin().send, None)
        except StopIteration as stop:
            ended(stop.value, None)
        except KeyboardInterrupt:
            raise
        except BaseException as error:
            ended(None, error)
        return None

    async def _guarded(
        self, running: Running, begin: Callable[[], Any]
    ) -> tuple[Any, BaseException | None]:
        """The value or the error of a method. ``sys.exit()`` in a task would end the event loop."""
        value, caught, run, running.task = None, None, running.run, current_task()
        if run.yields_to_joined_call():
            return None, CancelledError()
        try:
            value = await begin()
        except (KeyboardInterrupt, GeneratorExit):
            raise
        except BaseException as error:
            caught = error
        if run.is_command and (caught is not None or run.doom or run.waiting):
            run.has_leaked_tasks = (
                True  # if it has given up a wait, that may have been for a thread
            )
            if run.is_conflict or not isinstance(caught, (CancelledError, TimeoutError)):
                run.has_leaked_tasks = await self._kind.task_counter.has_leaked_tasks()
        return value, caught

    def _on_done(self, run: MethodRun, ended: Ended, task: Task[Any]) -> None:
        self._kind.tasks.remove(task)
        try:
            value, caught = task.result()
        except BaseException as error:  # such as a cancellation before the task's first step
            value, caught = None, error
        try:
            ended(value, caught)
        except Exception as bug:  # no fiber would hear of it, and the actor would wait for ever
            run.on_bug(bug)

    def _outcome_of(self, run: MethodRun, method: Method, error: BaseException) -> Outcome:
        reason = "it " + self._describe(run, error)
        if not isinstance(error, (Exception, SystemExit)):
            return Outcome(b"", reason=f"{reason}; nothing changed")
        if isinstance(
            error, (OutcomeUnknown, SystemExit)
        ):  # the caller must not take it for its own
            return failure(f"{reason}; nothing changed")
        # Other code may cure a CallFailed, so a message waits for that.
        is_refusal = isinstance(error, Refused) and not isinstance(error, CallFailed)
        return Outcome(raised(error, True, method), reason=reason, is_refusal=is_refusal)

    def _describe(self, run: MethodRun, error: BaseException) -> str:
        """Say what a method has raised, and log it unless the method has meant it."""
        if not isinstance(error, (Exception, SystemExit)):
            return "was cancelled"
        try:
            text = f"raised {error!r}".encode(errors="replace").decode()
        except Exception:
            text = f"raised {type(error).__name__}"
        if not isinstance(error, Refused):
            run.host.report(f"{run.actor}.{run.job.method} has raised", error)
        return text


def _are_alike(errors: Sequence[Exception]) -> bool:
    """Whether the first error of a task group can stand for all."""
    return len(errors) == 1 or all(isinstance(each, Refused) for each in errors)


def _is_alike(old: Any, new: Any, seen: dict[tuple[int, int], Any]) -> bool:
    """Whether two values are equal but for the keys that reading a defaultdict has added."""
    if type(old) is not type(new) or (id(old), id(new)) in seen:
        return type(old) is type(new)
    seen[id(old), id(new)] = old, new  # kept alive, so that no other value gets these ids
    if isinstance(old, dict):
        added = [key for key in new if key not in old]
        factory = new.default_factory if isinstance(new, defaultdict) else None
        return all(
            key in new and _is_alike(each, new[key], seen) for key, each in old.items()
        ) and all(factory and _is_alike(factory(), new[key], seen) for key in added)
    if isinstance(old, (list, tuple, deque)):
        return len(old) == len(new) and all(map(partial(_is_alike, seen=seen), old, new))
    if is_dataclass(old) and not hasattr(old, "__dict__"):
        names = [each.name for each in fields(old)]
        return all(_is_alike(getattr(old, it, None), getattr(new, it, None), seen) for it in names)
    if hasattr(old, "__dict__") and not isinstance(old, Enum):
        return _is_alike(vars(old), vars(new), seen)
    return bool(old == new) or repr(old) == repr(new)
