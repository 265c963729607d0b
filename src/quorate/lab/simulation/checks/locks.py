"""Safety of locks: compares what clients believe with the newest state of the tree.

The checker reads the tree of whichever node has applied the most, before that node's replies leave.
It identifies a znode by its data and orders znodes by czxid, so it shares no code with the recipes.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, NamedTuple

from quorate.client import Hold
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.errors import ClientClosed, Unreachable
from quorate.errors import Overloaded
from quorate.lab.simulation.exemptions import Exemption
from quorate.lab.simulation.model.client_process import ClientProcess
from quorate.lab.simulation.properties import safety
from quorate.lab.simulation.world import World
from quorate.protocol.recipe_layout import timer_of
from quorate.tree.tree import Tree

_ROUNDING_US: Final = 12_000
"""Dates advance by ticks of 10 ms, and clients count whole milliseconds."""


@dataclass(slots=True, eq=False)
class Attempt:
    """One contender that a recipe has started.

    Attributes:
        note: the data of its znodes. Only the successive contenders of one call share it.
        hold: what the program has got, if anything.
        is_in_block: the work of its block is running.
        is_granted: the checks have seen the grant.
        is_released: the program gave it up before it was lost.
        is_over: the program gave it up, or has seen it fail.
        session_id: the session in which it was granted.
        stopping_since_us: its hold ended then, and its work still runs; otherwise None.
    """

    note: bytes
    process: ClientProcess
    contender: ContenderCore
    hold: Hold | None = None
    is_in_block: bool = False
    is_granted: bool = False
    is_released: bool = False
    is_over: bool = False
    session_id: int = 0
    stopping_since_us: int | None = None

    def is_sure(self, now_ms: int) -> bool:
        """Whether it would act as the holder now; a paused process may resume at any time."""
        is_sure = self.contender.is_sure(now_ms) or (self.hold is not None and self.hold.is_sure)
        return self.process.died_us is None and is_sure

    def conflicts_with(self, other: Attempt) -> bool:
        """Whether the two count against each other."""
        ours, theirs = self.contender, other.contender
        are_readers = ours.shared and theirs.shared
        return other is not self and ours.parent == theirs.parent and not are_readers

    def __str__(self) -> str:
        contender = self.contender
        state = f"{contender.stage.value}, fence {contender.fence}"
        return f"{self.process.name} at {contender.parent} ({state})"


class Child(NamedTuple):
    """A contender's znode, or its delay marker."""

    czxid: int
    path: str
    attempt: Attempt
    is_marker: bool


class LockChecker:
    """Checks all locks, semaphores and elections of a run.

    Attributes:
        attempts: the latest one with each note.
        processes: the living ones.
        queues: the children of each recipe's path, oldest first.
        broken: the znodes that another client has deleted, and that stay until their owners leave.
        refused: how many writes the fenced store refused.
        floor: zxids up to this one are of a cluster that was lost. What was granted there may be
            missing in the tree, and still excludes every later holder.
    """

    def __init__(self, world: World) -> None:
        self.attempts: dict[bytes, Attempt] = {}
        self.processes: list[ClientProcess] = []
        self.queues: dict[str, list[Child]] = {}
        self.broken: set[str] = set()
        self.refused = self.floor = 0
        self._world = world
        self._zxid = 0
        self._sessions: set[int] = set()
        self._seen: dict[str, Child] = {}  # every child that ever existed
        self._arrived_us: dict[str, int] = {}  # of the last contender, by lock
        self._gone_us: dict[str, int] = {}
        self._granted: list[Attempt] = []
        self._written_zxid: dict[str, int] = {}  # of the latest guarded write
        self._writers: dict[str, Attempt] = {}  # whose write the fenced store accepted last

    def on_enter(self, attempt: Attempt) -> None:
        """Record a new attempt."""
        self.attempts[attempt.note] = attempt
        self.queues.setdefault(attempt.contender.parent, [])

    def on_tree(self, tree: Tree) -> None:
        """Read a node's tree if it is the newest so far."""
        if tree.zxid <= self._zxid:
            return
        self._zxid, self._sessions = tree.zxid, set(tree.sessions)
        for parent, before in self.queues.items():
            queue = self.queues[parent] = self._read_queue(tree, parent)
            for child in before:
                if child not in queue:
                    self._gone_us[child.path] = self._world.now_us
                    self.sure_holders_have_their_znode(child.attempt)
        self.sessions_outlast_their_leases()

    def _read_queue(self, tree: Tree, parent: str) -> list[Child]:
        znode = tree.znodes.get(parent.encode())
        if znode is None:
            return []
        if znode.data and self.floor < znode.mzxid != self._written_zxid.get(parent):
            self._written_zxid[parent] = znode.mzxid
            self.guards_refuse_late_writes(self._seen[znode.data.decode()].attempt)
        queue = []
        for wire_path in sorted(znode.children or ()):
            path = wire_path.decode()
            if path.endswith(timer_of("")):
                continue
            if path not in self._seen:
                child, marked = tree.znodes[wire_path], self._seen.get(path.partition(".")[0])
                attempt = marked.attempt if marked else self.attempts.get(child.data or b"")
                if attempt is None:
                    continue
                self._seen[path] = Child(child.czxid, path, attempt, bool(marked))
                if not marked:
                    self._arrived_us[parent] = self._world.now_us
            if tree.znodes[wire_path].cversion:
                self.broken.add(path)
            queue.append(self._seen[path])
        return sorted(queue)

    def on_grant(self, attempt: Attempt, is_disturbed: Callable[[ClientProcess], bool]) -> None:
        """Check a hold that has just started."""
        earlier = [other for other in self._granted if attempt.conflicts_with(other)]
        self.no_two_sure_holders(attempt, earlier)
        self.holders_wait_for_earlier_work(attempt, earlier, is_disturbed)
        self.sure_holders_have_their_znode(attempt)
        self.fences_only_rise(attempt, earlier)
        self.lost_locks_are_withheld(attempt, earlier)
        self._granted.append(attempt)

    def on_store(self, attempt: Attempt) -> None:
        """Let a write arrive at an external store that refuses fences below the highest seen."""
        contender = attempt.contender
        last = self._writers.get(contender.parent, attempt)
        is_accepted = contender.fence >= last.contender.fence
        self.fenced_stores_refuse_late_writes(attempt, last, is_accepted=is_accepted)
        if is_accepted:
            self._writers[contender.parent] = attempt
        else:
            self.refused += 1

    def has_sure_holder(self) -> bool:
        """Whether any client would act as a holder now."""
        return any(attempt.is_sure(self._world.now_ms) for attempt in self._granted)

    # ---- properties ----------------------------------------------------------------------------

    @safety("Chubby §2.4")
    def no_two_sure_holders(self, attempt: Attempt, earlier: list[Attempt]) -> str | None:
        """The sure holders of a lock are one writer, only readers, or at most its permits."""
        now_ms = self._world.now_ms
        sure = [other for other in earlier if other.is_sure(now_ms)]
        if len(sure) < attempt.contender.permits:
            return None
        return f"{attempt} holds beside {', '.join(map(str, sure))}"

    @safety("documentation: locks")
    def holders_wait_for_earlier_work(
        self,
        attempt: Attempt,
        earlier: list[Attempt],
        is_disturbed: Callable[[ClientProcess], bool],
    ) -> str | None:
        """Work whose hold has ended has a lease to stop in before another one begins.

        After a fault this holds only while that client is sure that its session lives.
        """
        now_ms = self._world.now_ms

        def is_at_work(other: Attempt) -> bool:
            process, core = other.process, other.process.core
            if other.stopping_since_us is None or process.died_us is not None:
                return other.is_sure(now_ms)
            is_leased = core.session.id == other.session_id and core.lease.left_ms(now_ms) > 0
            is_due = now_ms >= other.stopping_since_us // 1_000 + core.lease.span_ms
            return not is_due and (is_leased or not is_disturbed(process))

        working = [other for other in earlier if is_at_work(other)]
        if len(working) < attempt.contender.permits:
            return None
        return f"{attempt} holds beside the work of {', '.join(map(str, working))}"

    @safety("documentation: locks")
    def sure_holders_have_their_znode(self, attempt: Attempt) -> str | None:
        """A holder is sure only while its znode exists, whatever other clients delete."""
        path = attempt.contender.path
        is_gone = path in self._gone_us or path not in self._seen
        is_gone &= attempt.contender.fence > self.floor
        if is_gone and attempt.is_sure(self._world.now_ms):
            return f"{attempt} is sure, but {path} is gone"
        return None

    @safety("Chubby §2.8")
    def sessions_outlast_their_leases(self) -> str | None:
        """The service ends no session while its client is sure that the session lives."""
        for process in self.processes:
            core = process.core
            is_over = core.session.id > self.floor and core.session.id not in self._sessions
            if is_over and not core.is_closing:
                left_ms = core.lease.left_ms(self._world.now_ms)
                if left_ms > 0:
                    return f"the session of {process.name} is over with {left_ms} ms of lease left"
        return None

    @safety("Chubby §2.4")
    def fences_only_rise(self, attempt: Attempt, earlier: list[Attempt]) -> str | None:
        """A lock's holder has a higher fence than every earlier holder that it excludes."""
        for other in earlier if attempt.contender.permits == 1 else ():
            if other.contender.fence >= attempt.contender.fence:
                return f"{attempt} holds after {other}"
        return None

    @safety("Chubby §2.4")
    def fenced_stores_refuse_late_writes(
        self, attempt: Attempt, last: Attempt, *, is_accepted: bool
    ) -> str | None:
        """A store that checks fences refuses a write exactly if a later holder has written."""
        is_late = self._seen[attempt.contender.path].czxid < self._seen[last.contender.path].czxid
        if is_accepted != is_late:
            return None
        return f"the store {'accepted' if is_accepted else 'refused'} {attempt} after {last}"

    @safety("documentation: locks")
    def guards_refuse_late_writes(self, attempt: Attempt) -> str | None:
        """A transaction under a hold takes effect only until the holder's znode is deleted."""
        is_late = attempt.contender.path in self._gone_us or attempt.contender.path in self.broken
        return f"{attempt} wrote after its znode was deleted" if is_late else None

    @safety("Chubby §2.4")
    def lost_locks_are_withheld(self, attempt: Attempt, earlier: list[Attempt]) -> str | None:
        """After a holder loses a lock, the next one waits for that holder's delay.

        A contender that arrives during the delay relies on the leader's clock, which may drift.
        It deletes the delay's marker, and so ends the delay for earlier waiters too.
        """
        for other in earlier:
            gone_us, delay_ms = self._gone_us.get(other.contender.path), other.contender.delay_ms
            if gone_us is None or other.is_released or not delay_ms:
                continue
            passed_us = self._world.now_us - gone_us
            has_arrival = self._arrived_us[attempt.contender.parent] > gone_us
            drift_us = passed_us * self._world.drift_ppm // 1_000_000 if has_arrival else 0
            early_us = delay_ms * 1_000 - passed_us - _ROUNDING_US
            if Exemption.LOST_DELAY.excuses(early_us > 0 and other.contender.fence <= self.floor):
                continue
            if early_us > 0 and not Exemption.DRIFTING_CLOCKS.excuses(early_us <= drift_us):
                return f"{attempt} holds {passed_us // 1_000} ms after {other}, not {delay_ms} ms"
        return None

    @safety("documentation: locks")
    def faults_fail_no_waiter(self, attempt: Attempt, error: Exception | None = None) -> str | None:
        """A contender that is willing to wait gets no error from any fault."""
        contender, error = attempt.contender, error or attempt.contender.error
        allowed = (ClientClosed,) if contender.wait else (ClientClosed, Unreachable, Overloaded)
        is_allowed = error is None or isinstance(error, allowed)
        return None if is_allowed else f"{attempt} failed: {error!r}"

    @safety("documentation: locks")
    def callers_get_a_sure_hold(self, attempt: Attempt) -> str | None:
        """A hold is sure at the moment at which a program gets it."""
        return None if attempt.is_sure(self._world.now_ms) else f"{attempt} begins its work"

    @safety("documentation: locks")
    def blocks_report_a_lost_hold(self, attempt: Attempt, *, is_reported: bool) -> str | None:
        """A block raises, and an election goes on, exactly if the hold was lost during the work."""
        if is_reported == bool(attempt.hold and attempt.hold.lost):
            return None
        return f"{attempt} was {'wrongly' if is_reported else 'not'} told of a loss"
