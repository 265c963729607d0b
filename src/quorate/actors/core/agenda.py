"""The work that a partition has without any caller: messages and reminders.

It knows them by the names of their znodes alone, so a sleeping actor costs no read and little
memory, and an actor that is stuck delays no other.

Invariant: an actor's messages are listed in the order of their numbers, and none is skipped. An
event counts only if its number is the next one; after any other, the inbox is listed again.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from heapq import heapify, heappop, heappush
from typing import TYPE_CHECKING, Final

from quorate.client.core import requests
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.host import Stop
from quorate.client.core.actors.store import Watch
from quorate.client.errors import NoNode
from quorate.client.values import Event, EventKind
from quorate.protocol import actor_layout as layout
from quorate.protocol.actor_records import Reminder

if TYPE_CHECKING:
    from quorate.actors.core.partition import Partition

WAKING_MAX: Final = 8
MAIL: Final = ""
"""In place of a reminder's name: the actor's first message."""
_OTHERS: Final = " "  # in place of a name: the next of the reminders that are not paused
PAUSE_MS_MIN: Final = 100
PAUSE_MS_MAX: Final = 60_000
_NEAR_MS: Final = 1_100  # the worker's tick covers later dates, and jumps of the clock


class Agenda:
    """Wakes the actors of one partition.

    Attributes:
        mail: by key, the names of its messages.
        alarms: by key, the date in the name of its alarm.
        trials: the keys that had a trial when the hold began.
        began_ms: the date at which it began.
        waking: the keys that were activated for such work and have done none of it yet.
    """

    def __init__(self, partition: Partition) -> None:
        self.mail: dict[str, deque[str]] = {}
        self.alarms: dict[str, int] = {}
        self.trials: dict[str, None] = {}
        self.waking: dict[str, None] = {}
        self.began_ms = self._rung_ms = 0
        self._partition, self._host, self._store = partition, partition.host, partition.store
        self._inbox = self._folder("inbox")
        self._watch = Watch(self._store, self._inbox, recursive=True)
        self._last = self._last_inherited = -1  # numbers of messages
        self._listed: dict[str, None] = {}  # the next events may be older than that listing
        self._pauses: dict[str, dict[str, tuple[int, int]]] = {}  # length and end, by key and job
        self._dates: list[tuple[int, str]] = []  # a heap; some are out of date
        self._due: OrderedDict[str, None] = OrderedDict()
        self._stop_timer: Stop | None = None

    def _folder(self, name: str) -> str:
        return layout.folder_of(self._partition.code.name, self._partition.number, name)

    def read(self) -> Steps[None]:
        """List the folders, and create those that are missing."""
        store, partition = self._store, self._partition
        yield from self._watch.open()
        if None in (yield from store.read(requests.exists, *map(self._folder, layout.FOLDERS))):
            yield from store.repair(partition.code.name, partition.number)
        folders = map(self._folder, ("inbox", "alarms", "trials"))
        letters, alarms, trials = yield from store.read(requests.children, *folders)
        self._take_letters(letters or [])
        self._last_inherited, self.began_ms = self._last, self._host.date_ms()
        found = filter(None, map(layout.parse_alarm, alarms or ()))
        self.alarms = {key: due_ms for due_ms, key in sorted(found, reverse=True)}
        self._rebuild()
        for key in map(layout.key_of, trials or ()):
            if key is not None:
                self.trials[key] = self._due[key] = None

    def follow(self) -> Steps[None]:
        """Wake actors as their messages arrive."""
        while True:
            self.ring()
            events = yield from self._watch.events()
            is_complete = False not in [self._on_event(event) for event in events]
            self._listed = {}
            if not is_complete:
                (names,) = yield from self._store.read(requests.children, self._inbox)
                if names is None:
                    raise NoNode(f"{self._inbox} was deleted")
                self._take_letters(names)

    def close(self) -> None:
        """Stop following the inbox."""
        self._watch.close()

    # ---- messages ------------------------------------------------------------------------------

    def _on_event(self, event: Event) -> bool:
        """Return False if a message may have been missed."""
        folder, _, name = event.path.rpartition("/")
        if folder != self._inbox:
            return False
        if event.kind is EventKind.CREATED and (found := layout.parse_letter(name)):
            if found[0] != self._last + 1:
                return name in self._listed
            self._add(*found, name)
        elif event.kind is EventKind.DELETED and (found := layout.parse_letter(name)):
            if (activation := self._partition.active.get(found[1])) is not None:
                activation.backlog.drop(name)  # an operator may have dropped it
            if found[1] in self._pauses and name in self.mail.get(found[1], ()):
                self.consume(found[1], name)
                self.forgive(found[1], MAIL)
                self._wake(found[1])
        return True

    def _take_letters(self, names: list[str]) -> None:
        known = {name for each in self.mail.values() for name in each}
        self._listed = dict.fromkeys(names)
        found = sorted((*parsed, name) for name in names if (parsed := layout.parse_letter(name)))
        for number, key, name in found:
            if name not in known:
                self._add(number, key, name)
            self._last = number

    def _add(self, number: int, key: str, name: str) -> None:
        self._last = number
        self.mail.setdefault(key, deque()).append(name)
        if not self.is_paused(key, MAIL):
            self._wake(key)

    def consume(self, key: str, name: str) -> None:
        """Forget a message whose znode is gone."""
        if name in (names := self.mail.get(key, deque())):
            names.remove(name)
            if not names:
                del self.mail[key]

    def is_inherited(self, name: str) -> bool:
        """Whether an earlier holder may have run this message."""
        return int(name.rpartition("-")[2]) <= self._last_inherited

    # ---- dates ---------------------------------------------------------------------------------

    def set_alarm(self, key: str, due_ms: int) -> None:
        """Note the date of an actor's alarm; 0: it has none."""
        if not due_ms:
            self.alarms.pop(key, None)
        elif self.alarms.get(key) != due_ms:
            self.alarms[key] = due_ms
            self.expect(key, due_ms)

    def expect(self, key: str, due_ms: int) -> None:
        """Wake an actor at the date of its alarm, or at the end of a pause."""
        heappush(self._dates, (due_ms, key))
        if len(self._dates) > 64 + 2 * (len(self.alarms) + len(self._pauses)):
            self._rebuild()
        if self._dates and self._dates[0][0] >= due_ms:
            self._set_timer()

    def _rebuild(self) -> None:
        self._dates = [(due_ms, key) for key, due_ms in self.alarms.items()]
        for key, pauses in self._pauses.items():
            self._dates += [(until_ms, key) for _, until_ms in pauses.values()]
        heapify(self._dates)

    def pause(self, key: str, job: str) -> int:
        """Hold back a reminder or the messages after a failure; return for how long."""
        pauses = self._pauses.setdefault(key, {})
        pause_ms = min(max(2 * pauses.get(job, (0, 0))[0], PAUSE_MS_MIN), PAUSE_MS_MAX)
        pauses[job] = pause_ms, self._host.date_ms() + pause_ms
        self.expect(key, pauses[job][1])
        return pause_ms

    def forgive(self, key: str, job: str) -> None:
        """End such a pause, and begin the next with the shortest."""
        if key in self._pauses:
            self._pauses[key].pop(job, None)
            if not self._pauses[key]:
                del self._pauses[key]

    def review(self, key: str, reminders: dict[str, Reminder]) -> None:
        """While a reminder is paused, the alarm is past; wake the actor for its others too."""
        for job in [job for job in self._pauses.get(key, ()) if job and job not in reminders]:
            self.forgive(key, job)
        if key in self._pauses:
            dates = [it.due_ms for name, it in reminders.items() if not self.is_paused(key, name)]
            if dates:
                self._pauses[key][_OTHERS] = 0, min(dates)
                self.expect(key, min(dates))

    def is_paused(self, key: str, job: str) -> bool:
        """Whether a job must wait. A clock that is set back does not prolong that."""
        pause_ms, until_ms = self._pauses[key].get(job, (0, 0)) if key in self._pauses else (0, 0)
        return until_ms > 0 and 0 < until_ms - self._host.date_ms() <= pause_ms

    def pauses(self) -> list[tuple[str, str, int, int]]:
        """The key, job, length and end of each pause that lasts."""
        found = [(key, job, *it) for key, jobs in self._pauses.items() for job, it in jobs.items()]
        return [each for each in found if self.is_paused(each[0], each[1])]

    @property
    def next_ms(self) -> int | None:
        """The next date at which something may be due."""
        return self._dates[0][0] if self._dates else None

    @property
    def has_due(self) -> bool:
        """Whether an actor waits to be woken."""
        return bool(self._due)

    def ring(self) -> None:
        """Wake the actors that have work. Only a few of them are activated at a time."""
        partition, date_ms = self._partition, self._host.date_ms()
        if not partition.is_serving or partition.is_closing:
            return
        for key in list(self._pauses) if date_ms < self._rung_ms else ():  # it was set back
            self._wake(key)
        self._rung_ms = date_ms
        while self._dates and self._dates[0][0] <= date_ms:
            due_ms, key = heappop(self._dates)
            if self.alarms.get(key) == due_ms or key in self._pauses:
                self._wake(key)
        while self._due:
            key = next(iter(self._due))
            if key not in partition.active:
                if len(self.waking) >= WAKING_MAX:
                    break
                if not partition.worker.has_room():
                    self._set_timer(10)
                    return
                self.waking[key] = None
            del self._due[key]
            partition.activation(key).on_rung()
        self._set_timer()

    def _wake(self, key: str) -> None:
        if key in self._partition.active:  # it need not wait behind those that sleep
            self._partition.active[key].on_rung()
        else:
            self._due[key] = None

    def on_woken(self, key: str) -> None:
        """An actor has done some of its work, or has none; the next may begin."""
        if key in self.waking:
            del self.waking[key]
            self.ring()

    def _set_timer(self, delay_ms: int | None = None) -> None:
        if self._stop_timer is not None:
            self._stop_timer()
            self._stop_timer = None
        if delay_ms is None and self._dates:
            delay_ms = max(self._dates[0][0] - self._host.date_ms(), 0)
        if delay_ms is not None and delay_ms < _NEAR_MS:
            self._stop_timer = self._host.later(delay_ms, self.ring)
