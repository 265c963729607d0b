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
"""A callback for the end of a coroutine; it is given the result and the exception, if any."""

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
        """Make the ``Instance`` for a new activation; no user's code runs yet."""
        return Instance(self)


class Instance:
    """A user's object. An undo restores its fields in place, and keeps attributes named ``_*``."""

    def __init__(self, kind: Kind) -> None:
        self._kind = kind
        self._object: Any = None
        self._state: State | None = None  # the state that the object's fields hold
        self._fingerprint: object = None
        self._answers: tuple[State | None, dict[bytes, Outcome]] = None, {}  # cached for getters
        self._copy: tuple[State, Any, object] | None = None  # state, copy for queries, fingerprint

    def enter(self, state: State, run: MethodRun, done: Done) -> Stop | None:
        """Create the user's object with the fields of ``state``, and run its ``__aenter__``."""

        def ended(_: Any, error: BaseException | None) -> None:
            reason = "" if error is None else f"__aenter__ {self._report_error(run, error)}"
            if not reason and self._fingerprint_of(self._object) != self._fingerprint:
                reason = self._describe_change(self._object, state, "__aenter__")
            done(failure(reason) if reason else Outcome(RESULT, state))

        try:
            self._object = self._kind.cls()
            self._restore(state)
        except Exception as error:
            done(failure(str(error) if isinstance(error, Unfit) else repr(error)))
            return None
        if hasattr(self._object, "__aenter__"):
            return self._start(run, self._object.__aenter__, ended, suspends=True)
        done(Outcome(RESULT, state))
        return None

    def exit(self, run: MethodRun, done: Done) -> Stop | None:
        """Run the ``__aexit__`` of the user's object, if it has one. Its errors are only logged."""

        def ended(_: Any, error: BaseException | None) -> None:
            if error is not None:
                self._report_error(run, error)
            done(Outcome(RESULT))

        self._is_changed_by_task(run)
        if hasattr(self._object, "__aexit__"):
            leave = partial(self._object.__aexit__, None, None, None)
            return self._start(run, leave, ended, suspends=True)
        done(Outcome(RESULT))
        return None

    def command(self, state: State, run: MethodRun, done: Done) -> Stop | None:
        """Run the command of ``run.job`` on ``state``; if it fails, undo its changes."""

        def finish(answer: bytes) -> Outcome:
            size_max = max(STATE_BYTES_MAX, len(state.base))  # an oversized state may still shrink
            self._state = self._kind.state_of(self._object, state.kept, size_max)
            self._fingerprint = self._fingerprint_of(self._object)
            return Outcome(answer, self._state)

        def end(outcome: Outcome) -> None:
            if outcome.state is None:
                self._restore(state)
            done(outcome)

        if self._is_changed_by_task(run) or (state is not self._state and state != self._state):
            self._restore(state)
        return self._call(run, self._object, finish, end)

    def query(self, state: State, run: MethodRun, done: Done) -> Stop | None:
        """Run the query of ``run.job`` on a copy of ``state``; it fails if it changes a field."""
        asked = run.job.asked
        if self._answers[0] is state and (cached := self._answers[1].get(asked)) is not None:
            done(cached)
            return None
        kind, kept, self._copy = self._kind, self._copy, None
        if kept is None or kept[0] is not state:
            copy = kind.layout.load(state.base)[0]
            kept = state, copy, self._fingerprint_of(copy)
        copy, before, shared = kept[1], kept[2], self._private_attributes(self._object)
        if shared:
            kind.whole.fill(copy, shared.items())

        def finish(answer: bytes) -> Outcome:
            if self._fingerprint_of(copy) == before:
                self._copy = kept
            elif reason := self._describe_change(copy, state, "a query"):
                return failure(reason)
            for name, each in self._private_attributes(copy).items():
                if shared.get(name, shared) is not each:
                    kind.whole.fill(self._object, [(name, each)])
            if asked in kind.getters:
                self._answers = state, self._answers[1] if self._answers[0] is state else {}
                self._answers[1][asked] = Outcome(answer, state)
            return Outcome(answer, state)

        return self._call(run, copy, finish, done)

    # ---- state ---------------------------------------------------------------------------------

    def _private_attributes(self, it: Any) -> dict[str, Any]:
        whole = self._kind.whole
        state = whole.state(it) if whole.slots else it.__dict__
        if tuple(state) == self._kind.layout.record.fields:
            return {}
        return {name: each for name, each in state.items() if name[:1] == "_"}

    def _fingerprint_of(self, it: Any) -> object:
        """A value that changes when the object's fields do; much cheaper than their stored form."""
        if not self._kind.has_only_fields:
            return self._exact_fingerprint_of(it)
        try:
            return _encode(self._kind.layout.record.state(it))
        except Exception:  # such as for a cycle
            return self._exact_fingerprint_of(it)

    def _exact_fingerprint_of(self, it: Any) -> object:
        try:
            return self._kind.layout.save(it, 2 * STATE_BYTES_MAX)[0]
        except Unfit:
            return object()

    def _restore(self, state: State) -> None:
        layout, it = self._kind.layout, self._object
        saved = layout.record.state(layout.load(state.base)[0])
        for name in layout.record.state(it).keys() - saved.keys():
            object.__delattr__(it, name)
        layout.record.fill(it, saved.items())
        self._state, self._fingerprint = state, self._fingerprint_of(it)

    def _is_changed_by_task(self, run: MethodRun) -> bool:
        """Whether a background task has changed a field since the last command; warns if so."""
        if self._state is None or self._fingerprint_of(self._object) == self._fingerprint:
            return False
        if reason := self._describe_change(self._object, self._state, "a task"):
            run.host.report(f"{run.actor}: {reason}; that change is not saved")
        return True

    def _describe_change(self, it: Any, state: State, who: str) -> str:
        """An error message if ``who`` has made the object's fields differ from ``state``, or ""."""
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
                error = error.exceptions[0]  # an exception group cannot be sent to the caller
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
            kind.tasks.add(task := create_task(self._run_in_task(running, begin), context=context))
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

    async def _run_in_task(
        self, running: Running, begin: Callable[[], Any]
    ) -> tuple[Any, BaseException | None]:
        """Run a method; return its result and its error, so ``sys.exit()`` cannot end the loop."""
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
            run.has_leaked_tasks = True  # a cancelled await may have left a thread running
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
        reason = "it " + self._report_error(run, error)
        if not isinstance(error, (Exception, SystemExit)):
            return Outcome(b"", reason=f"{reason}; nothing changed")
        # Raised again in the caller, these would seem to concern its own call or process.
        if isinstance(error, (OutcomeUnknown, SystemExit)):
            return failure(f"{reason}; nothing changed")
        # A new deployment may cure a CallFailed, so a message is retried rather than set aside.
        is_refusal = isinstance(error, Refused) and not isinstance(error, CallFailed)
        return Outcome(raised(error, True, method), reason=reason, is_refusal=is_refusal)

    def _report_error(self, run: MethodRun, error: BaseException) -> str:
        """Describe what a method has raised; log it unless it is ``Refused`` or a cancellation."""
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
