"""Runs the methods of one activation: decodes arguments, encodes state and answer, and undoes.

A method that can suspend runs in an asyncio task. Any other runs at once, which saves that cost.
"""

from asyncio import CancelledError, Task, current_task, get_running_loop
from collections.abc import Callable, MutableMapping, MutableSequence, Sequence
from copy import copy as shallow_copy
from functools import partial
from typing import Any, Final

from quorate.actors import spans
from quorate.actors.aliases import Aliases
from quorate.actors.classes import ActorClass
from quorate.actors.context import Handles, Running
from quorate.actors.core.method_run import Done, MethodRun, Outcome, failure
from quorate.actors.leaked_tasks import TaskCounter
from quorate.actors.live_object import LiveObject
from quorate.actors.stray_writes import Watch, WatchedLoop
from quorate.actors.work_reach import Reach
from quorate.client import tracing
from quorate.client.actors.handles import RUNNING, WORK
from quorate.client.core.actors.caller import Caller
from quorate.client.core.actors.host import Stop
from quorate.client.core.actors.wire import RESULT_BYTES_MAX
from quorate.client.environment import Environment
from quorate.client.guards import unguarded_context
from quorate.client.hooks.executor_calls import ExecutorCalls
from quorate.errors import OutcomeUnknown, Refused
from quorate.objects.interface import Method, raised
from quorate.objects.raising import is_refusal
from quorate.objects.value_codec import EXACT
from quorate.objects.values import Unfit
from quorate.objects.values.format import SCALARS, TAGS
from quorate.objects.values.leaves import LEAVES
from quorate.objects.wire import ANSWER_BYTES_MAX, RESULT
from quorate.protocol.actor_records import State

Ended = Callable[[Any, BaseException | None], None]
"""A callback for the end of a coroutine; it is given the result and the exception, if any."""

_DATA: Final = frozenset({*SCALARS, *TAGS, *LEAVES})


class Kind(ActorClass):
    """An actor class in one worker, with the tasks that run its methods. Implements ``Code``.

    Attributes:
        context: the context variables of the task that opened the worker; each method gets a copy.
        tasks: keeps the running tasks alive, because the event loop refers to them only weakly.
        caches: the indexes that a query fills. A query on a copy gets copies of these.
    """

    def __init__(self, cls: type, now_ms: Callable[[], int]) -> None:
        super().__init__(cls)
        self.task_counter = TaskCounter(now_ms)
        self.tasks: set[Task[Any]] = set()
        self.aliases = Aliases(self.layout.catalog)
        self.caches: set[str] = set()

    def open(self, caller: Caller, engine: Environment) -> None:
        """Adopt the event loop and the context variables of the task that opens the worker."""
        self.loop, self.context = get_running_loop(), unguarded_context()
        self.context.run(RUNNING.set, None)
        self.context.run(WORK.set, None)
        self.watched_loop, self.handles = WatchedLoop.of(self.loop), Handles(caller, engine)

    def instance(self) -> Instance:
        """Make the ``Instance`` for a new activation; no user's code runs yet."""
        return Instance(self)


class Instance:
    """A user's object. An undo restores its fields, and keeps attributes named ``_*``."""

    _live: LiveObject

    def __init__(self, kind: Kind) -> None:
        self._kind, self._is_running = kind, False
        self._watch: Watch | None = None  # while a command runs that background work could disturb
        # The attributes that hold a part of a query's copy.
        self._stale_indexes: frozenset[str] = frozenset()
        self._answers: dict[bytes, bytes] = {}  # of getters, for the state ``_answered``
        self._answered: State | None = None
        self._copy: tuple[State, Any, object] | None = None  # state, copy for queries, fingerprint

    def load(self, state: State) -> Outcome | None:
        """Create the user's object with the fields of ``state``; None if ``enter`` must follow."""
        try:
            self._live = LiveObject(self._kind, self._kind.aliases, state)
        except Exception as error:
            return failure(str(error) if isinstance(error, Unfit) else repr(error))
        return None if hasattr(self._live.it, "__aenter__") else self._check_start()

    def enter(self, run: MethodRun, done: Done) -> Stop | None:
        """Run the ``__aenter__`` of the user's object."""

        def ended(_: Any, error: BaseException | None) -> None:
            if error is None:
                done(self._check_start())
            else:
                done(failure(f"__aenter__ {self._report_error(run, error)}"))

        return self._start(run, self._live.it.__aenter__, ended, suspends=True)

    def _check_start(self) -> Outcome:
        reason = self._live.check_start()
        return failure(reason) if reason else Outcome(RESULT, self._live.state)

    def exit(self, run: MethodRun, done: Done) -> Stop | None:
        """Run the ``__aexit__`` of the user's object, if it has one. Its errors are only logged."""

        def ended(_: Any, error: BaseException | None) -> None:
            if error is not None:
                self._report_error(run, error)
            done(Outcome(RESULT))

        if self._live.has_changed:
            self._report_change(run)
        if hasattr(self._live.it, "__aexit__"):
            leave = partial(self._live.it.__aexit__, None, None, None)
            return self._start(run, leave, ended, suspends=True)
        done(Outcome(RESULT))
        return None

    def prepare(self, state: State, run: MethodRun) -> bool:
        """Give the fields the values of ``state``; False if that takes a new object."""
        live = self._live
        if live.has_new_parts:
            live.unshare()
        if live.has_changed:
            self._report_change(run)
            live.restore(state)
        elif state is not live.state and state != live.state:
            live.restore(state)
        return not (live.is_detached or self._stale_indexes)

    def _report_change(self, run: MethodRun) -> None:
        """Warn that a background task has changed a field since the last command."""
        if reason := self._live.describe_change(self._live.it, self._live.state, "a task"):
            run.host.report(f"{run.actor}: {reason}; that change is not saved")

    def command(self, state: State, run: MethodRun, done: Done) -> Stop | None:
        """Run the method of ``run.job`` after ``prepare``; if it fails, undo its changes."""
        live, is_query = self._live, run.job.is_query

        def finish(answer: bytes) -> Outcome:
            if self._stale_indexes and self._stale_indexes & self._kind.private_names(
                run.job.asked
            ):
                live.restore(state)
                run.restart()  # its changes may have gone to that copy
            elif self._watch is not None and (reason := self._watch.complaint()):
                run.host.report(f"{run.actor}.{run.job.method} has failed: {reason}")
                return failure(f"{reason}; nothing changed")
            elif not is_query:
                return Outcome(answer, live.save(state))
            elif live.has_changed and (reason := live.describe_change(live.it, state, "a query")):
                return failure(reason)
            return Outcome(answer, state)

        def end(outcome: Outcome) -> None:
            if self._watch is not None:
                self._kind.watched_loop.remove(self._watch)
                self._watch = None
            if live.has_changed if is_query else outcome.state is None and not run.has_yielded:
                live.restore(state)
            self._is_running = False
            done(outcome)

        if not (is_query or self._kind.is_flat):
            live.note_indexes(self._kind.private_names(run.job.asked))
        if not is_query and self._kind.awaits(run.job.asked) and live.is_held_elsewhere:
            self._watch = Watch(run, live, self._kind)
            self._kind.watched_loop.add(self._watch)
        self._is_running = True
        return self._call(run, live.it, finish, end)

    # ---- queries -------------------------------------------------------------------------------

    def known_answer(self, state: State | None, asked: bytes) -> bytes:
        """The answer of a query that only returns fields, if it has run on ``state``."""
        return self._answers.get(asked, b"") if self._answered is state else b""

    def needs_turn(self, state: State | None, asked: bytes) -> bool:
        """Whether a query may see unsaved changes, through a ``_`` attribute such as an index."""
        names = self._kind.private_names(asked)
        if not names or self._can_use_object(state, asked):
            return False
        return bool(
            self._live.is_detached or names & self._kind.aliases.indexes or self._indexes_of(asked)
        )

    def is_undone(self, state: State | None) -> bool:
        """Whether the ``_`` attributes may lead to changes that ``state``, the latest, lacks."""
        return self._live.is_detached or self._live.state != state

    def _can_use_object(self, state: State | None, asked: bytes) -> bool:
        """Whether a query can run on the object itself, because it ends before any command."""
        live = self._live
        is_busy = (
            self._is_running or live.is_detached or self._stale_indexes or self._kind.awaits(asked)
        )
        return not is_busy and state == live.state and not live.has_changed

    def _indexes_of(self, asked: bytes, copy: Any = None) -> dict[str, Any]:
        """The ``_`` attributes that a query uses, if they lead into the fields or into ``copy``."""
        live, names = self._live, self._kind.private_names(asked)
        found = {
            name: each
            for name, each in live.private_of(live.it).items()
            if name in names and live.is_reached_from([each], copy, is_sampled=True)
        }
        self._kind.aliases.indexes.update(found)
        return found

    def query(self, state: State, run: MethodRun, done: Done) -> Stop | None:
        """Run the query of ``run.job`` on a copy of ``state``; it fails if it changes a field."""
        asked, kind, live = run.job.asked, self._kind, self._live
        if known := self.known_answer(state, asked):
            done(Outcome(known, state))
            return None
        uses_private = kind.private_names(asked)
        if uses_private and self._can_use_object(state, asked):
            return Instance.command(self, state, run, done)
        kept, self._copy = self._copy, None
        if kept is None or kept[0] is not state:
            copy = kind.layout.load(state.base)[0]
            kept = state, copy, live.fingerprint_of(copy)
        copy, before, shared = kept[1], kept[2], live.private_of(live.it)
        if shared:
            shared |= {name: shallow_copy(shared[name]) for name in kind.caches & shared.keys()}
            kind.whole.fill(copy, shared.items())

        def finish(answer: bytes) -> Outcome:
            if live.fingerprint_of(copy) == before:
                self._copy = kept
            elif reason := live.describe_change(copy, state, "a query"):
                return failure(reason)
            for name, each in live.private_of(copy).items():
                if type(each) in _DATA and (self._is_running or state != live.state):
                    continue  # it may be derived from the older state
                if shared.get(name, shared) is not each and not live.is_reached_from([each], copy):
                    kind.whole.fill(live.it, [(name, each)])
            if asked in kind.getters:
                if self._answered is not state:
                    self._answered, self._answers = state, {}
                self._answers[asked] = answer
            return Outcome(answer, state)

        def end(outcome: Outcome) -> None:
            for name, each in self._indexes_of(asked, copy).items():
                self._stale_indexes |= {name}
                if isinstance(each, (MutableMapping, MutableSequence)):
                    kind.caches.add(name)
            done(outcome)

        return self._call(run, copy, finish, end if uses_private else done)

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
            form = EXACT if job.receipt else body  # a repeat may come from any kind of caller
            try:
                outcome = finish(method.answer(value, size_max, form) if job.ask else RESULT)
            except Exception as error:
                outcome = failure(f"{error}; nothing changed")
            done(outcome)

        begin = partial(method.run, method.function, it, arguments)
        suspends = kind.awaits(job.asked)
        if tracing.is_on(kind.handles.engine) and (span := spans.start(kind.handles.engine, run)):
            then = partial(spans.end, span, run, ended)
            return self._start(run, begin, then, suspends=suspends, span=span)
        return self._start(run, begin, ended, suspends=suspends)

    def _start(
        self,
        run: MethodRun,
        begin: Callable[[], Any],
        ended: Ended,
        *,
        suspends: bool,
        span: tracing.Span | None = None,
    ) -> Stop | None:
        kind = self._kind
        context, running = kind.context.copy(), Running(run, kind)
        context.run(RUNNING.set, running)
        if span is not None:
            context.run(span.attach)
        if suspends:
            task = kind.loop.create_task(self._run_in_task(running, begin), context=context)
            kind.tasks.add(task)
            on_done = partial(self._on_done, running, ended)
            task.add_done_callback(on_done, context=kind.context.copy())
            return task.cancel
        try:
            context.run(begin().send, None)
        except StopIteration as stop:
            self._note_fenced_work(running)
            ended(stop.value, None)
        except KeyboardInterrupt:
            raise
        except BaseException as error:
            self._note_fenced_work(running)
            ended(None, error)
        return None

    def _note_fenced_work(self, running: Running) -> None:
        """Make the next command wait for the background work that could harm it."""
        work, run, deferring = running.fenced_work, running.run, self._kind.deferring
        if deferring and run.job.method in deferring and (work := running.track_work()):
            work.wait_one_iteration()
        if work is not None and work.close(Reach(self._kind, self._live, run.fence)):
            run.leftovers += (work.wait,)

    async def _run_in_task(
        self, running: Running, begin: Callable[[], Any]
    ) -> tuple[Any, BaseException | None]:
        """Run a method; return its result and its error, so ``sys.exit()`` cannot end the loop."""
        loop = self._kind.loop
        value, caught, run, running.task = None, None, running.run, current_task(loop)
        if run.yields_to_joined_call():
            return None, CancelledError()
        if self._watch is not None and self._watch.run is run:  # others have run since ``prepare``
            self._watch.begin(
                is_clean=self.prepare(self._live.state, run) or bool(self._stale_indexes)
            )
        threads = ExecutorCalls(loop) if run.is_command else None
        try:
            value = await begin()
        except KeyboardInterrupt, GeneratorExit:
            raise
        except BaseException as error:
            caught = error
        has_failed = bool(caught is not None or run.doom or (run.waiting and run.commands()))
        if threads is not None and (ended := threads.end(has_failed=has_failed)) is not None:
            run.leftovers += (partial(ended.add_done_callback, context=self._kind.context.copy()),)
        if run.is_command and has_failed:
            run.has_leaked_tasks = True  # a cancelled await may have left a thread running
            if run.is_conflict or not isinstance(caught, (CancelledError, TimeoutError)):
                run.has_leaked_tasks = await self._kind.task_counter.has_leaked_tasks()
        return value, caught

    def _on_done(self, running: Running, ended: Ended, task: Task[Any]) -> None:
        self._kind.tasks.remove(task)
        running.task = None  # or it and its context would be a cycle
        try:
            value, caught = task.result()
        except BaseException as error:  # such as a cancellation before the task's first step
            value, caught = None, error
        try:
            self._note_fenced_work(running)
            ended(value, caught)
        except Exception as bug:  # no fiber would hear of it, and the actor would wait for ever
            running.run.on_bug(bug)

    def _outcome_of(self, run: MethodRun, method: Method, error: BaseException) -> Outcome:
        reason = "it " + self._report_error(run, error)
        if not isinstance(error, (Exception, SystemExit)):
            return Outcome(b"", reason=f"{reason}; nothing changed")
        # Raised again in the caller, these would seem to concern its own call or process.
        if isinstance(error, (OutcomeUnknown, SystemExit)):
            return failure(f"{reason}; nothing changed")
        return Outcome(raised(error, True, method), reason=reason, is_refusal=is_refusal(error))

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
