"""The shared locks on an actor: transactions that have awaited one of its queries.

Until such a transaction ends, the actor runs no command of anybody else. That only saves the
transaction from running again. What makes it correct is its commit, which checks the version of the
record that it has read; so the actor may drop a lock whose transaction it has lost sight of.
"""

from typing import Final, NamedTuple

from quorate.actors.core.hold import Hold
from quorate.actors.core.job import Job
from quorate.actors.core.method_run import MethodRun
from quorate.client.core import requests
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.wire import Ending, Joint
from quorate.client.errors import NoNode

POLL_MS: Final = 100
COMMIT_MS: Final = 10_000
"""How long a joined actor allows for the commit, beyond the first actor's time to run."""


class Share(NamedTuple):
    """One transaction's lock, with its first query and the runs whose callees it must release."""

    joint: Joint
    job: Job
    since_ms: int
    runs: list[MethodRun]


class Shares:
    """The transactions that hold one actor for reading, by their ids in ``held``.

    ``must_reload`` says that one may have failed for an outdated record; the activation clears it.
    """

    def __init__(self, key: str, hold: Hold) -> None:
        self.must_reload = False
        self.held: dict[bytes, Share] = {}
        self._key, self._hold, self._polled_ms = key, hold, 0

    def grant(self, job: Job) -> None:
        """Lock the actor for the transaction of a query."""
        assert job.joint is not None
        self.held.setdefault(job.joint.id, Share(job.joint, job, self._hold.host.now_ms(), []))

    def release(self, joint: bytes, ending: Ending) -> None:
        """End a transaction's lock, if it has one, and pass its outcome on."""
        if (share := self.held.pop(joint, None)) is not None:
            if ending is Ending.UNKNOWN:
                self._hold.note_doubt(self._key)
                self.must_reload = True
            for run in share.runs:
                run.cancel()
                run.release_callees(ending)

    def expire(self) -> Steps[None]:
        """Release the oldest locks while their transactions are lost."""
        while self.held:
            share, now_ms = next(iter(self.held.values())), self._hold.host.now_ms()
            if now_ms < max(share.since_ms, self._polled_ms) + POLL_MS:
                return
            if (yield from is_lost(self._hold, share.job, share.since_ms)):
                self.release(share.joint.id, Ending.UNKNOWN)
            else:
                self._polled_ms = self._hold.host.now_ms()


def is_lost(hold: Hold, job: Job, since_ms: int) -> Steps[bool]:
    """Whether the outcome of a joined call's transaction can no longer be expected."""
    assert job.joint is not None
    if job.is_disconnected or hold.host.now_ms() > since_ms + job.joint.span_ms + COMMIT_MS:
        return True
    found = yield hold.store.send(requests.exists(*hold.store.at(job.joint.hold)))
    return isinstance(found, NoNode)
