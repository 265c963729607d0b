"""Checks a user's state machine against its contract, and explains what differs.

The first node that applies a command sets what the others must match. A copy of the state machine
is restored from its own snapshot after every command, so that a snapshot bug needs no crash to
show.

Invariant: the checker draws and schedules nothing, so it does not change a run.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import astuple
from typing import Any, NamedTuple, TypeVar

from quorate.lab.campaigns.tracebacks import where
from quorate.lab.simulation.properties import Finding, Violation, safety
from quorate.lab.user_classes.divergence_causes import after_a_restart, between_processes
from quorate.lab.user_classes.replay_processes import Processes
from quorate.lab.user_classes.specification import MachineTest
from quorate.lab.user_classes.state_text import Fields, contrast, differences, fields_of, text_of
from quorate.lab.user_classes.user_code import Stuck, first_use, mentions, shared_state, subject_of
from quorate.replication.state_machine import ApplyContext, StateMachine

CHUNK_BYTES = 61
COPIED_BYTES_PER_COMMAND = 8_192
"""A larger state is restored less often than after every command."""
_CONTRACT = "the state machine contract"
_T = TypeVar("_T")


class Instance:
    """One instance of the user's state machine.

    Attributes:
        inner: the user's state machine.
        node: whose; 0 for the checker's copy.
        position: how many commands it holds.
        restored_at: the position of the last snapshot that it restored, if any.
    """

    def __init__(self, inner: StateMachine, node: int) -> None:
        self.inner = inner
        self.node = node
        self.position = 0
        self.restored_at: int | None = None

    @property
    def name(self) -> str:
        """For messages."""
        return f"node {self.node}" if self.node else "a copy"

    @property
    def past(self) -> str:
        """Whether it has restored a snapshot, for messages."""
        if self.restored_at is None:
            return f"{self.name} had restored no snapshot"
        return f"{self.name} had restored a snapshot taken after command {self.restored_at}"

    def fields(self) -> Fields:
        """What it holds now."""
        return fields_of(subject_of(self.inner))


class Seen(NamedTuple):
    """An instance just after a request."""

    node: int
    name: str
    past: str
    request: str
    result: Any
    text: str
    digest: int
    fields: Fields
    entry: int = 0
    is_local: bool = False


class InstanceChecker:
    """Checks all instances of a state machine in one cluster.

    Attributes:
        compared: commands that other processes have applied alike.
    """

    def __init__(self, test: MachineTest, seed: int, processes: Processes | None) -> None:
        self.compared = 0
        self._test = test
        self._seed = seed
        self._processes = processes
        self._log: list[tuple[str, tuple[Any, ...]]] = []
        self._seen: dict[int, Seen] = {}  # by position
        self._copy: Instance | None = None
        self._older_copy: Instance | None = None
        self._snapshot = b""
        self._kind: type = object
        self._shared: dict[str, Fields] = {}

    def guarded(self, what: str, action: Callable[[], _T], on: Instance | None = None) -> _T:
        """Call the user's code; any exception is a violation."""
        try:
            return action()
        except Violation:
            raise
        except Stuck as error:
            self._processes = None  # they would hang too
            self.your_machine_returns(what, error, on)
            raise
        except (Exception, SystemExit) as error:
            self.your_machine_raises_nothing(what, error, on)
            raise

    @contextmanager
    def _finding_causes(self) -> Iterator[None]:
        """Replace a violation by its cause, if other processes or shared variables show one."""
        try:
            yield
        except Violation as violation:
            self.compare_processes()
            if not violation.property.name.startswith(("your ", "digests ")):
                self.instances_share_no_state(violation.detail)
            raise

    # ---- what nodes do ---------------------------------------------------------------------------

    def start(self, node: int) -> Instance:
        """Make an empty state machine for a node."""
        with self._finding_causes():
            return self._start(node)

    def _start(self, node: int) -> Instance:
        instance = Instance(self.guarded("starting", self._test.machine), node)
        if not self._seen:
            self._kind = type(subject_of(instance.inner))
            self._shared = shared_state(self._kind)
        self._compare(instance, self._see(instance, "the start", None))
        return instance

    def apply(self, instance: Instance, command: bytes, context: ApplyContext) -> Any:
        """Apply a command on a node, and on the copy if no node has applied it before."""
        is_first = instance.position == len(self._log)
        if is_first:
            self._log.append((command.hex(), astuple(context)))
        with self._finding_causes():
            result = self._apply(instance, command, context)
            if is_first:
                shown = self._test.show(command)
                self.guarded("get", lambda: self._test.check_state(instance.inner, shown), instance)
                self._copy = self._copy or self._start(0)
                self._apply(self._copy, command, context)
                self._restore_copy(self._copy)
        return result

    def _apply(self, instance: Instance, command: bytes, context: ApplyContext) -> Any:
        result = self.guarded("apply", lambda: instance.inner.apply(command, context), instance)
        instance.position += 1
        now = self._see(instance, self._test.show(command), result)
        self._compare(instance, now._replace(entry=context.index, is_local=context.local))
        self.your_invariant_holds(instance, now.request, instance.position - 1)
        return result

    def _see(self, instance: Instance, request: str, result: Any) -> Seen:
        who = instance.node, instance.name, instance.past
        return Seen(*who, request, result, text_of(result), self.digest(instance), {})

    def _compare(self, instance: Instance, now: Seen) -> None:
        first = self._seen.get(instance.position)
        if first is None:
            self._seen[instance.position] = now._replace(fields=instance.fields())
        else:
            self.results_are_the_same_everywhere(first, now, instance)
            self.states_are_the_same_everywhere(first, now, instance)

    def read(self, instance: Instance, question: bytes) -> Any:
        """Answer a question on a node, and on the copy if that holds the same commands."""
        read, copy = self._test.read, self._copy
        assert read is not None

        def ask(whom: Instance) -> Seen:
            result = self.guarded("read", lambda: read(whom.inner, question), whom)
            return self._see(whom, self._test.show(question), result)

        answer = ask(instance)
        self.reads_change_nothing(instance, answer)
        if copy is not None and copy.position == instance.position:
            other = ask(copy)
            # A read may use the clock, so only a repeatable answer and a lost field count.
            if other.text != answer.text == ask(instance).text and self._lost(copy):
                self.results_are_the_same_everywhere(answer, other, copy)
        return answer.result

    def digest(self, instance: Instance) -> int:
        """The user's digest."""
        digest = self.guarded("digest", instance.inner.digest, instance)
        self.digests_have_64_bits(digest)
        return int(digest)

    def snapshot(self, instance: Instance) -> Iterator[bytes]:
        """Begin a snapshot on a node; it is verified when its last chunk has been taken."""
        position, chunks = instance.position, self._chunks(instance)

        def verified() -> Iterator[bytes]:
            taken = []
            for chunk in chunks:
                taken.append(chunk)
                yield chunk
            note = f"{instance.name} took the snapshot"
            if instance.position > position:
                note += (
                    " and applied commands meanwhile: snapshot() must copy the state before it "
                    "returns, and a generator runs only later"
                )
            with self._finding_causes():
                self._restore(self._start(0), b"".join(taken), position, note)

        return verified()

    def _chunks(self, instance: Instance) -> Iterator[bytes]:
        chunks = self.guarded("snapshot", lambda: map(_chunk, instance.inner.snapshot()), instance)
        return iter(lambda: self.guarded("snapshot", lambda: next(chunks, None), instance), None)

    def restore(self, instance: Instance, data: bytes, position: int) -> None:
        """Restore a snapshot on a node."""
        with self._finding_causes():
            self._restore(instance, data, position, f"{instance.name} restored it")

    def _restore(self, instance: Instance, data: bytes, position: int, note: str) -> None:
        self.guarded("restore", lambda: instance.inner.restore(_cut(data)), instance)
        instance.position = instance.restored_at = position
        self.snapshots_hold_the_whole_state(instance, note)
        self.your_invariant_holds(instance, "restoring a snapshot", position)

    def _restore_copy(self, copy: Instance) -> None:
        position = copy.position
        if (position - (copy.restored_at or 0)) * COPIED_BYTES_PER_COMMAND < len(self._snapshot):
            return
        data, new = b"".join(self._chunks(copy)), self._start(0)
        self._restore(
            new, data, position, "something is left out or altered by snapshot() or restore()"
        )
        if self._older_copy is not None:
            note = "the copy held an older state, as a lagging node does: restore() must replace it"
            self._restore(self._older_copy, data, position, note)
        self._snapshot, self._copy, self._older_copy = data, new, copy

    def compare_processes(self) -> None:
        """Apply the commands so far in other processes."""
        if self._processes is not None:
            self.compared, differing, is_restart = self._processes.compare(self._seed, self._log)
            if differing:
                (self.restarts_change_nothing if is_restart else self.processes_agree)(*differing)

    # ---- explanations ----------------------------------------------------------------------------

    def _lost(self, instance: Instance) -> list[str]:
        """The fields that the copy's last snapshot did not bring back."""
        if instance is not self._copy or instance.restored_at is None:
            return []
        again = Instance(self._test.machine(), 0)
        again.inner.restore(_cut(self._snapshot))
        first = self._seen[instance.restored_at]
        form = f"{{}} was {{}} on {first.name} and {{}} after the restore"
        lines = differences(first.fields, again.fields(), form)
        return [*lines, "snapshot() and digest() both leave this out"] if lines else []

    def _difference(self, headline: str, first: Seen, now: Seen, instance: Instance) -> str:
        form = f"{{}} is {{}} on {first.name} and {{}} on {now.name}"
        lines = self._lost(instance) or differences(first.fields, instance.fields(), form)
        if first.is_local != now.is_local and mentions(self._kind, "local"):
            local = first.name if first.is_local else now.name
            lines.append(f"context.local was true only on {local}; apply must not depend on it")
        return _finding([headline, f"{first.past}; {now.past}", *lines], first, now)

    def _apart(self, one: dict[str, Any], other: dict[str, Any], *names: str) -> list[str]:
        """How two processes differ after the last command that was compared."""
        request = self._command(self.compared) if self.compared else "the start"
        ours, theirs = contrast(one["last"][0], other["last"][0])
        if ours == theirs:
            headline = f"{request} left one state {names[0]} and another {names[1]}"
        else:
            headline = f"{request} gave {ours} {names[0]} and {theirs} {names[1]}"
        form = f"{{}} is {{}} {names[0]} and {{}} {names[1]}"
        return [headline, *differences(one["fields"], other["fields"], form)]

    # ---- properties ------------------------------------------------------------------------------

    @safety("the user's test")
    def your_invariant_holds(self, instance: Instance, after: str, since: int) -> str | None:
        """The test's invariant holds on every node after every state change."""
        invariant = self._test.invariant
        if invariant is None:
            return None

        def ask() -> bool | str | None:
            try:
                return invariant(self._test.for_invariant(instance.inner))
            except AssertionError as error:
                return str(error).partition("\n")[0] or f"an assertion failed{where(error)}"

        result = self.guarded("invariant", ask, instance)
        if result is None or result is True:
            return None
        name = getattr(invariant, "__name__", "the invariant")
        lines = [f"{name}: {'does not hold' if result is False else result} (after {after})"]
        lines.append(instance.past)
        if since in self._seen:
            form = "{} changed from {} to {}"
            lines += differences(self._seen[since].fields, instance.fields(), form)
        return Finding("\n".join(lines), nodes=[instance.node] if instance.node else [])

    @safety(_CONTRACT)
    def your_machine_raises_nothing(
        self, what: str, error: BaseException, instance: Instance | None
    ) -> str | None:
        """The state machine returns errors as results; an exception would stop the node."""
        lines = [f"{what} raised {type(error).__name__}: {error}{where(error)}"]
        if what == "restore":
            lines.append("restore() gets the bytes of snapshot(), but cut into other chunks")
        elif instance is not None:
            if what == "apply" and instance.position < len(self._log):
                lines.append(f"the command was {self._command(instance.position + 1)}")
            lines += [instance.past, *self._lost(instance)]
        return "\n".join(lines)

    def _command(self, position: int) -> str:
        return self._test.show(bytes.fromhex(self._log[position - 1][0]))

    @safety(_CONTRACT)
    def your_machine_returns(self, what: str, error: Stuck, on: Instance | None) -> str | None:
        """Every call of the state machine returns; an endless one would stop all nodes."""
        lines = [f"{what} has not returned after {error}{where(error)}"]
        if what == "apply" and on is not None and on.position < len(self._log):
            lines.append(f"the command was {self._command(on.position + 1)}")
        advice = self._test.advice()
        return "\n".join([*lines, advice["stuck"]] if "stuck" in advice else lines)

    @safety(_CONTRACT)
    def digests_have_64_bits(self, digest: Any) -> str | None:
        """digest() returns an integer from 0 to 2**64 - 1, which nodes send to each other."""
        try:
            number = int(digest)
        except TypeError, ValueError:
            kind = type(digest).__name__
            return f"digest() returned {kind}, not int; use int.from_bytes(hashed.digest()[:8])"
        if 0 <= number < 1 << 64:
            return None
        what = "a negative number" if number < 0 else f"a number of {number.bit_length()} bits"
        return f"digest() returned {what}; return it modulo 2**64"

    @safety(_CONTRACT)
    def snapshots_hold_the_whole_state(self, instance: Instance, note: str) -> str | None:
        """Restoring a snapshot gives the state as of the moment the snapshot began."""
        first = self._seen.get(instance.position)
        if first is None or first.digest == self.digest(instance):
            return None
        form = f"{{}} was {{}} on {first.name} and is {{}} after the restore"
        lines = differences(first.fields, instance.fields(), form)
        headline = f"{instance.name} has another digest when restored from a snapshot"
        return _finding([f"{headline} taken after {first.request}", *lines, note], first)

    @safety("Schneider 1990")
    def results_are_the_same_everywhere(
        self, first: Seen, now: Seen, instance: Instance
    ) -> str | None:
        """A command has the same result on every node and every time it is replayed."""
        if first.text == now.text or (first.result == now.result) is True:
            return None
        one, other = contrast(first.text, now.text)
        headline = f"{now.request} gave {one} on {first.name} and {other} on {now.name}"
        return self._difference(headline, first, now, instance)

    @safety("Schneider 1990")
    def states_are_the_same_everywhere(
        self, first: Seen, now: Seen, instance: Instance
    ) -> str | None:
        """State machines that have applied the same commands have the same digest."""
        if first.digest == now.digest:
            return None
        headline = f"{first.name} and {now.name} have different digests after {now.request}"
        return self._difference(headline, first, now, instance)

    @safety(_CONTRACT)
    def reads_change_nothing(self, instance: Instance, now: Seen) -> str | None:
        """A read leaves the state as it is, because only one node runs it."""
        before = self._seen.get(instance.position)
        if before is None or before.digest == now.digest:
            return None
        lines = differences(before.fields, instance.fields(), "{} changed from {} to {}")
        return _finding([f"{now.request} changed the state of {now.name}", *lines], now)

    @safety(_CONTRACT)
    def instances_share_no_state(self, symptom: str) -> str | None:
        """A state machine keeps its state in its instance, where snapshots can reach it."""
        now = shared_state(self._kind)
        changed = [place for place, was in self._shared.items() if now.get(place) != was]
        if not changed:
            return None
        lines = symptom.splitlines()
        for place in changed[:2]:
            lines += first_use(self._kind, place)
            lines.append(f"{place} has changed, and all instances share it")
        return "\n".join(lines)

    @safety("Schneider 1990")
    def processes_agree(self, one: dict[str, Any], other: dict[str, Any]) -> str | None:
        """Nodes with different hash seeds, clocks and ids reach the same results and states."""
        lines = self._apart(one, other, "in process 1", "in process 2")
        return "\n".join([*lines, *between_processes(one, other, self._test.advice())])

    @safety("Schneider 1990")
    def restarts_change_nothing(self, one: dict[str, Any], other: dict[str, Any]) -> str | None:
        """An object goes on from a snapshot after a restart as it would have without one."""
        lines = self._apart(one, other, "without a restart", "after one")
        return "\n".join([*lines, *after_a_restart(one, other)])


def _finding(lines: list[str], *seen: Seen) -> str:
    return Finding("\n".join(lines), {e.node for e in seen} - {0}, {e.entry for e in seen} - {0})


def _chunk(chunk: Any) -> bytes:
    if not isinstance(chunk, (bytes, bytearray, memoryview)):
        kind = type(chunk).__name__
        raise TypeError(f"a chunk is {kind}, not bytes; return iter([data]) with data as bytes")
    return bytes(chunk)


def _cut(data: bytes) -> Iterator[bytes]:
    return (data[at : at + CHUNK_BYTES] for at in range(0, len(data), CHUNK_BYTES))
