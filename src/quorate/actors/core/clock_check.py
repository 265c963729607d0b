"""Reads the cluster's date for a worker, from the writes to its own znodes.

Invariant: a partition is served only after the creation of its lock has given a reading. That also
covers a suspend which no clock has counted, because the locks are lost in it.
"""

from typing import Final

from quorate.client.core import requests
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.store import Store
from quorate.client.core.recipes.participant import Participant, Stage
from quorate.client.values import Stat

READ_MS: Final = 60_000
SKEWED_READ_MS: Final = 5_000
"""While the clocks differ, because the cluster's may be the one that is corrected."""
_LOOK_MS: Final = 1_000


def note_creation(store: Store, lock: Participant) -> None:
    """Take a reading from the znode of a lock, if it has one."""
    if lock.creation_times is not None:
        store.host.cluster_date.note(*lock.creation_times)


def follow_date(store: Store, member: Participant, note: bytes) -> Steps[None]:
    """Warn of a wrong clock, and renew the reading by rewriting a member's ``note``; for ever."""
    host, date = store.host, store.host.cluster_date
    asked_ms = host.now_ms()
    while True:
        yield store.sleep(_LOOK_MS)
        if warning := date.judge(host.wall_ms(), host.now_ms()):
            host.report(warning)
        is_due = host.now_ms() - asked_ms >= (SKEWED_READ_MS if date.is_skewed else READ_MS)
        if is_due and member.stage is Stage.HOLDING:
            asked_ms = host.now_ms()
            stat = yield store.send(requests.set_data(*store.at(member.path), note, None))
            if isinstance(stat, Stat):
                date.note(stat.mtime, asked_ms, host.now_ms())
