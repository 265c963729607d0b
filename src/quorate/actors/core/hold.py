"""A worker's hold on the lock of one partition, and the writes that the lock fences.

Invariants:
    * every write is a transaction that checks that the hold's znode still exists
    * after a write with an unknown outcome, the lock is released. The release follows the write in
      the log, so the next holder sees whether the write happened
"""

from collections import Counter
from collections.abc import Callable, Sequence
from enum import IntEnum
from functools import cached_property
from typing import Any, Final

from quorate.actors.core.settings import WorkerSettings
from quorate.client.core.actors.caller import Caller
from quorate.client.core.actors.fibers import Fibers, Steps
from quorate.client.core.actors.host import do_nothing
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.requests import Multi, Request
from quorate.client.errors import ClientClosed, SessionExpired
from quorate.errors import DidNotHappen, QuorateError, UsageError
from quorate.protocol.actor_layout import folder_of

DOUBTS_MAX: Final = 10_000


class Phase(IntEnum):
    """The stages of a hold. Some may be skipped, but none is entered twice."""

    STARTING = 0  # waits for the lock, then lists the partition's folders
    SERVING = 1
    DRAINING = 2  # a handover is due, but all calls are served while a slow command runs
    CLOSING = 3  # refuses new commands, and finishes those that have begun
    DRAINED = 4  # refuses all calls, and deletes the crash marks of unfinished jobs
    RELEASING = 5  # writes nothing more; cancels methods, runs ``__aexit__`` and unlocks


class Hold:
    """One acquisition of a partition's lock, through which its actors reach the cluster.

    Attributes:
        place: the name of the class, and the number of the partition.
        counts: the worker's event counters, for metrics. Every part adds to them.
        fibers: run the partition's generators until RELEASING; ``on_error`` gets what they raise.
        has_joined: an actor has joined a transaction, which another worker may have committed.
            This worker's node may lag behind that commit, so loads must ``sync`` first.
        doubted: the keys of the actors that have not heard the outcome of such a transaction. Their
            records must stay, because a deletion would reset the version that keeps a commit out.
        forgot_ms: the latest date among the unconfirmed answers of removed records.
        renew: hands the partition over, so that its next hold has a higher fence.
    """

    def __init__(
        self,
        place: tuple[str, int],
        caller: Caller,
        settings: WorkerSettings,
        counts: Counter[str],
        on_error: Callable[[Exception], None],
        renew: Callable[[], None],
    ) -> None:
        self.caller, self.host, self.store = caller, caller.host, caller.store
        self.place, self.settings, self.counts = place, settings, counts
        path, note = self.folder("lock"), settings.address.encode()
        self.lock = ContenderCore(path, root=self.host.root, note=note, acl=self.store.acl)
        self.fibers, self.on_error = Fibers(on_error), on_error
        self.phase = Phase.STARTING
        self.is_serving = self.is_closing = self.has_joined = False
        self.doubted: dict[str, None] = {}
        self.forgot_ms, self.renew = 0, renew
        self._guard: list[Request[Any]] = []
        self._committed = Multi([])

    def folder(self, name: str) -> str:
        """The path of one of the partition's folders, such as "inbox"."""
        return folder_of(*self.place, name)

    def advance_to(self, phase: Phase) -> None:
        """Enter a later phase, and update the flags that follow from it."""
        assert phase > self.phase, "a hold is never reused"
        self.phase = phase
        self.is_serving, self.is_closing = phase <= Phase.CLOSING, phase >= Phase.CLOSING
        self.fibers.is_stopped = phase is Phase.RELEASING

    def close(self) -> None:
        """Drop the callbacks into a partition that is released, where they have no effect."""
        self.fibers.close()
        self.on_error = self.renew = do_nothing
        self.lock.observers.clear()

    def note_join(self) -> None:
        """Note that an actor has joined a transaction."""
        self.has_joined = True

    def note_doubt(self, key: str) -> None:
        """Note that an actor has left a transaction that may still try to commit."""
        self.doubted[key] = None
        if len(self.doubted) > DOUBTS_MAX:
            self.renew()

    @cached_property
    def name(self) -> str:
        """The name of the lock's znode, by which other workers' transactions check the hold."""
        return self.lock.path.rpartition("/")[2]

    @property
    def is_sure(self) -> bool:
        """Whether the lock's lease still lasts, so that no other worker can have the partition."""
        return self.lock.is_sure(self.host.now_ms())

    def guard(self) -> list[Request[Any]]:
        """The check that makes a transaction fail if the lock has been lost."""
        self._guard = self._guard or [self.lock.guard()]
        return self._guard

    def zxid_of(self, path: str) -> int:
        """The zxid at which the latest commit has written a path; 0 if that is not known."""
        multi = self._committed
        found = [number for number, part in enumerate(multi.parts) if part.path == path]
        return 0 if not found else multi.zxids[found[-1]] if multi.zxids else multi.zxid

    def commit(self, parts: Sequence[Request[Any]]) -> Steps[QuorateError | None]:
        """Write ``parts`` atomically under the lock; return the error if the cluster refuses them.

        If the lock is lost or the outcome is unknown, the error is raised, which ends the hold.
        """
        assert self.phase is not Phase.STARTING, "nothing is saved before the lock is held"
        multi = Multi([*self.guard(), *parts], first=-1)
        multi.is_bound = True
        error = yield self.store.send(multi)
        if not isinstance(error, QuorateError):
            self._committed = multi
            return None
        is_lost = isinstance(error, (SessionExpired, ClientClosed))
        is_lost |= getattr(error, "path", "") == self.lock.path
        if is_lost or not isinstance(error, (DidNotHappen, UsageError)):
            raise error
        return error
