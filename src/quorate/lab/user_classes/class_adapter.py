"""Tests a replicated class (``objects/``) as a state machine whose commands are calls.

Calls run through the same ``Instance`` as on a node.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any
from zlib import crc32

from quorate.errors import CallFailed, NotYet, UsageError
from quorate.lab.campaigns.trial import Overdue
from quorate.lab.simulation.model.clocks import WALL_ORIGIN_MS
from quorate.lab.simulation.world import Rng
from quorate.lab.user_classes.call_syntax import format_call, method_named, parse_call
from quorate.lab.user_classes.class_checker import ClassChecker
from quorate.lab.user_classes.draw_arguments import calls_of, is_strategy, source_of
from quorate.lab.user_classes.replay_processes import Processes
from quorate.lab.user_classes.specification import MachineTest
from quorate.lab.user_classes.state_text import clip
from quorate.lab.user_classes.user_code import Stuck
from quorate.objects import codec
from quorate.objects.active import running
from quorate.objects.classes import register
from quorate.objects.instance import Instance
from quorate.objects.interface import Interface, Method
from quorate.objects.wire import FAILED, PARKED, RAISED, pack_call
from quorate.replication.state_machine import ApplyContext

PARKED_MAX = 6
"""With more parked calls the oldest caller gives up."""
_PATH = b"/object"
_UNCOUNTED = (
    "steps cannot be counted inside a regular expression or a library, so nothing ends this call "
    "on a node; bound its input, or do the work in the caller"
)
Errors = type[Exception] | tuple[type[Exception], ...]


class ClassAdapter:
    """One object and its parked calls. A result is the caller's value or exception."""

    def __init__(self, cls: type, raises: Errors) -> None:
        self._kind, self._raises = register(cls), raises
        self._time_ms, self._date_ms, self._seed = 0, WALL_ORIGIN_MS, 0
        self._instance = Instance.new(running(self._kind), _PATH, self._packed(b""))
        self._checked = b""
        self._parked: list[tuple[bytes, int]] = []  # call, and when to try again; 0: after a change

    def quorate_subject(self) -> Any:
        """The user's object."""
        return self._instance.live_object()

    def apply(self, payload: bytes, context: ApplyContext) -> Any:
        """Retry the parked calls that are due, run a call, and retry all if it succeeded."""
        self._time_ms, self._date_ms = context.time_ms, context.date_ms
        self._seed = crc32(b"%d %d" % (context.index, context.time_ms), self._seed)
        if any(0 < due_ms <= self._time_ms for _, due_ms in self._parked):
            self._wake()
        result = self.run(payload)
        if isinstance(result, NotYet):
            self._parked = [*self._parked, self._park(payload)][-PARKED_MAX:]
        elif not isinstance(result, BaseException):
            self._wake()
        return result

    def _park(self, text: bytes) -> tuple[bytes, int]:
        retry_ms = self._instance.retry_ms
        return text, 0 if retry_ms is None else self._time_ms + retry_ms

    def _wake(self) -> None:
        at = 0
        while at < len(self._parked):
            text = self._parked[at][0]
            self._seed = crc32(text, self._seed)
            if isinstance(self.run(text), NotYet):
                self._parked[at] = self._park(text)
                at += 1
            else:
                del self._parked[at]
                at = 0

    def _packed(self, asked: bytes) -> bytes:
        return pack_call(asked, self._time_ms, self._date_ms, self._seed)

    def run(self, text: bytes) -> Any:
        """Run a command or query; it is a violation if that fails other than on purpose."""
        method, asked = parse_call(self._kind.interface, text)
        call, instance = self._packed(asked), self._instance
        run = partial(instance.query if method.is_query else instance.command, call)
        answer, checker, shown = run(), ClassChecker(instance), clip(text.decode())
        error, instance.error = instance.error, None
        if isinstance(error, (Stuck, Overdue, KeyboardInterrupt)):  # a node answers everything
            raise error
        if answer[:1] == FAILED and not issubclass(CallFailed, self._raises):
            checker.your_calls_can_be_carried_out(shown, answer, run)
        if answer[:1] == RAISED and error is not None:
            is_meant = self._kind.is_deliberate(error) and not isinstance(error, AssertionError)
            if not is_meant and not isinstance(error, self._raises):
                checker.your_calls_raise_only_on_purpose(shown, error)
        return _result(method, answer)

    def check_state(self, after: str) -> None:
        """Check the present state."""
        if self._checked != (base := self._instance.base()):
            self._checked = base
            ClassChecker(self._instance).your_state_survives_get_and_set(after)

    def copy(self) -> Any:
        """An equal object, which may be changed."""
        return self._kind.load(self._instance.base())

    def _state(self) -> bytes:
        clock = self._time_ms, self._date_ms, self._seed
        return codec.encode([self._instance.record(), self._parked, *clock])

    def snapshot(self) -> Iterator[bytes]:
        """The object's record and the parked calls."""
        return iter([self._state()])

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Inverse of ``snapshot``."""
        state = codec.decode(b"".join(chunks))
        record, self._parked, self._time_ms, self._date_ms, self._seed = state
        active = self._instance.active
        self._instance = Instance.load(record, _PATH, {active.name: active})

    def digest(self) -> int:
        """Of all that a snapshot holds."""
        return crc32(self._state())


def _result(method: Method, answer: bytes) -> Any:
    try:
        return NotYet() if answer == PARKED else method.read(answer)
    except Exception as error:
        return error.with_traceback(None)


@dataclass(frozen=True)
class _ClassTest(MachineTest):
    cls: type = object

    @property
    def name(self) -> str:
        return self.cls.__name__

    def show(self, request: bytes) -> str:
        return clip(request.decode())

    def advice(self) -> dict[str, str]:
        return {"clock": "quorate.now()", "random": "use quorate.random()", "stuck": _UNCOUNTED}

    def check_state(self, machine: Any, after: str) -> None:
        machine.check_state(after)

    def for_invariant(self, machine: Any) -> Any:
        return machine.copy()  # even reading a defaultdict changes it

    def processes(self) -> Processes:
        return Processes(self.machine, self.cls.__module__, restarts=True)

    def why_invalid(self, request: bytes, *, is_question: bool) -> str | None:
        try:
            method, _ = parse_call(register(self.cls).interface, request)
        except UsageError as error:
            return str(error)
        return "it is a command: write `do`" if is_question and not method.is_query else None


def class_test(
    cls: type,
    commands: Any = None,
    invariant: Callable[[Any], bool | str | None] | None = None,
    *,
    raises: Errors = (),
    operation: Any = None,
    model: Any = None,
) -> MachineTest:
    """A test of a replicated class.

    Args:
        cls: the class, as a node takes it.
        commands: which calls to make; see docs/guides/testing.md. None: all commands and queries.
        invariant: as for ``MachineTest``; it gets the object.
        raises: errors that are answers, besides refusals and those of the class's own ``raise``.
        operation: as for ``MachineTest``; a request is the text of a call.
        model: as for ``MachineTest``.
    """
    interface = register(cls).interface
    writes, reads = _generators(interface, commands)
    if not writes:
        raise UsageError(f"there is no command of {interface.name} to call, so nothing changes it")

    def any_of(draws: list[Callable[[Rng], bytes]], rng: Rng) -> bytes:
        text = rng.pick(draws)(rng)
        parse_call(interface, text)
        return text

    return _ClassTest(
        partial(ClassAdapter, interface.cls, raises),
        partial(any_of, writes),
        invariant,
        partial(any_of, reads) if reads else None,
        ClassAdapter.run if reads else None,
        operation,
        model,
        interface.cls,
    )


def _generators(interface: Interface, commands: Any) -> tuple[list[Any], list[Any]]:
    """What draws commands, and what draws queries."""
    if commands is None:
        commands = list(interface.methods)
    elif isinstance(commands, str) or any(
        commands is m.function for m in interface.methods.values()
    ):
        commands = [commands]
    if callable(commands) or is_strategy(commands):
        return [partial(_whole_call, interface, source_of(commands, "commands"))], []
    if not isinstance(commands, (list, tuple, Mapping)):
        raise UsageError(f"commands must be a list, a dict or a function, not {commands!r}")
    found: tuple[list[Any], list[Any]] = [], []
    for each in commands:
        method = method_named(interface, each)
        given = commands[each] if isinstance(commands, Mapping) else {}
        found[method.is_query].append(calls_of(method, given))
    return found


def _whole_call(interface: Interface, draw: Callable[[Rng], Any], rng: Rng) -> bytes:
    call = draw(rng)
    if not isinstance(call, tuple) or not call:
        raise UsageError(
            f"commands returned {clip(repr(call))}: return a tuple of a method and its arguments. "
            "Bytes are for a state machine, which has apply, snapshot, restore and digest"
        )
    method = method_named(interface, call[0])
    method.encode(call[1:], {})
    return format_call(method, method.signature.bind(*call[1:]).arguments)
