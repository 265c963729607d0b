"""Wakes a partition's actors for the work that has no caller: messages and reminders.

Only the names of znodes are read here. So an inactive actor costs no read and little memory, and
an actor that is stuck delays no other.

Invariant: an actor's messages are listed in the order of their sequence numbers, without a gap. A
watch event is used only if it has the next number; after any other, the inbox is listed again. A
delayed message enters that list when it is due, so it holds up no other before. One that a listing
finds overdue goes before the messages that were stored after its date.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Container
from heapq import heapify, heappop, heappush
from typing import Final

from quorate.actors.core.hold import Hold
from quorate.client.core import requests
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.host import Stop, do_nothing
from quorate.client.core.actors.store import Watch
from quorate.client.errors import NoNode
from quorate.client.values import Event, EventKind
from quorate.protocol import actor_layout as layout
from quorate.protocol.actor_records import Reminder

WAKING_MAX: Final = 8
MAIL: Final = ""
"""Stands for an actor's messages where a pause otherwise has the name of a reminder."""
_OTHERS: Final = "\ud800"  # likewise the earliest reminder that is not paused; no name is like it
PAUSE_MS_MIN: Final = 100
PAUSE_MS_MAX: Final = 60_000
_NEAR_MS: Final = 1_100  # later dates need no timer: the worker checks the clock every second


class WakeupSchedule:
    """Calls ``wake_actor`` with the key of each actor that has a message or a due reminder.

    Attributes:
        mail: for each key, the names of its messages in the inbox that are due, oldest first.
        alarms: for each key, the date of its alarm: the znode for its earliest reminder.
        marked: the keys for which an earlier hold has left a crash mark.
        began_ms: the date at which this hold listed the partition's folders.
    """

    def __init__(
        self,
        hold: Hold,
        active: Container[str],
        make_room: Callable[[], bool],
        wake_actor: Callable[[str], None],
        on_message_deleted: Callable[[str, str], None],
    ) -> None:
        self.mail: dict[str, deque[str]] = {}
        self.alarms: dict[str, int] = {}
        self.marked: dict[str, None] = {}
        self._waking: dict[str, None] = {}  # keys that were activated and have done no work yet
        self.began_ms = self._checked_ms = 0
        self._hold, self._host, self._store = hold, hold.host, hold.store
        self._active, self._make_room = active, make_room
        self._wake_actor, self._on_message_deleted = wake_actor, on_message_deleted
        self._inbox = hold.folder("inbox")
        self._watch = Watch(self._store, self._inbox, recursive=True)
        self._last = self._last_inherited = -1  # sequence numbers of messages
        self._listed: dict[str, None] = {}  # the last listing; the next events may repeat it
        self._pauses: dict[str, dict[str, tuple[int, int]]] = {}  # length and end, by key and job
        self._dates: list[tuple[int, str]] = []  # a heap of dates with keys; some are obsolete
        self._delayed: dict[str, tuple[int, int, str, str]] = {}  # date, number, key and name
        self._delays: list[tuple[int, int, str, str]] = []  # a heap of those; some were deleted
        self._due: OrderedDict[str, None] = OrderedDict()
        self._stored: OrderedDict[str, None] = OrderedDict()  # woken only while no work is due
        self._stop_timer: Stop | None = None

    def read(self) -> Steps[None]:
        """List the partition's messages, alarms and crash marks; create any missing folder."""
        store, hold = self._store, self._hold
        yield from self._watch.open()
        znodes = yield from store.read(requests.get, *map(hold.folder, layout.FOLDERS))
        if None in znodes:
            yield from store.repair(*hold.place)
        if (state := znodes[layout.FOLDERS.index("state")]) and state.data[:20].isdigit():
            hold.forgot_ms = int(state.data[:20])
        folders = map(hold.folder, ("inbox", "alarms", "trials"))
        letters, alarms, trials = yield from store.read(requests.children, *folders)
        yield from self._merge_listing(letters or [])
        self._last_inherited, self.began_ms = self._last, self._host.date_ms()
        self._deliver_delayed(self.began_ms)
        found = filter(None, map(layout.parse_alarm, alarms or ()))
        self.alarms = {key: due_ms for due_ms, key in sorted(found, reverse=True)}
        self._rebuild_heap()
        for key in map(layout.key_of, trials or ()):
            if key is not None:
                self.marked[key] = self._due[key] = None

    def wake_stored(self) -> Steps[None]:
        """Wake the actors that have a record but no alarm. Does nothing if the listing fails."""
        at = self._store.at(self._hold.folder("state"))
        (names,) = yield from self._store.send_retrying(lambda: [requests.children(*at)])
        for key in map(layout.key_of, names if isinstance(names, list) else ()):
            if key is not None and key not in self.alarms:
                self._stored[key] = None

    def follow(self) -> Steps[None]:
        """Watch the partition's inbox for ever, and wake the receiver of each new message."""
        while True:
            self.wake_due()
            events = yield from self._watch.events()
            is_complete = False not in [self._on_event(event) for event in events]
            self._listed = {}
            if not is_complete:
                (names,) = yield from self._store.read(requests.children, self._inbox)
                if names is None:
                    raise NoNode(f"{self._inbox} was deleted")
                yield from self._merge_listing(names)

    def close(self) -> None:
        """Remove the watch on the partition's inbox, and wake no more actors."""
        self._watch.close()
        self._wake_actor = self._on_message_deleted = do_nothing

    def forget_mark(self, key: str) -> None:
        """Note that the crash mark which an earlier hold left for ``key`` has been dealt with."""
        self.marked.pop(key, None)

    # ---- messages ------------------------------------------------------------------------------

    def _on_event(self, event: Event) -> bool:
        """Handle a watch event of the inbox; return False if a message may have been missed."""
        folder, _, name = event.path.rpartition("/")
        if folder != self._inbox:
            return False
        if event.kind is EventKind.CREATED and (found := layout.parse_letter(name)):
            if found[0] != self._last + 1:
                return name in self._listed
            self._add_message(*found, name)
        elif event.kind is EventKind.DELETED and (found := layout.parse_letter(name)):
            self._on_message_deleted(found[1], name)  # an operator may have dropped it
            if self._delayed.pop(name, None) and len(self._delays) > 64 + 2 * len(self._delayed):
                self._delays = sorted(self._delayed.values())
            if found[1] in self._pauses and name in self.mail.get(found[1], ()):
                self.remove_message(found[1], name)
                self.reset_pause(found[1], MAIL)
                self._wake(found[1])
        return True

    def _merge_listing(self, names: list[str]) -> Steps[None]:
        found = sorted((*parsed, name) for name in names if (parsed := layout.parse_letter(name)))
        stored_ms = yield from self._dates_behind_overdue(found)
        known = {name for each in self.mail.values() for name in each}
        self._listed = dict.fromkeys(names)
        for number, key, name in found:
            if name not in known and name not in self._delayed:
                if name in stored_ms:
                    self._deliver_delayed(stored_ms[name])
                self._add_message(number, key, name)
            self._last = number

    def _dates_behind_overdue(self, found: list[tuple[int, str, str]]) -> Steps[dict[str, int]]:
        """When each message was stored that follows an overdue one to the same actor."""
        date_ms, overdue, names = self._host.date_ms(), set(), []
        for _, key, name in found:
            if 0 < (due_ms := layout.delayed_until(name)) <= date_ms:
                overdue.add(key)
            elif key in overdue and not due_ms:
                names.append(name)
        if not names:
            return {}
        stats = yield from self._store.read(
            requests.exists, *(f"{self._inbox}/{it}" for it in names)
        )
        return {name: min(it.ctime, date_ms) for name, it in zip(names, stats, strict=True) if it}

    def _add_message(self, number: int, key: str, name: str) -> None:
        self._last = number
        if due_ms := layout.delayed_until(name):
            self._delayed[name] = due_ms, number, key, name
            heappush(self._delays, self._delayed[name])
        else:
            self._deliver(key, name)

    def _deliver_delayed(self, date_ms: int) -> None:
        while self._delays and self._delays[0][0] <= date_ms:
            *_, key, name = heappop(self._delays)
            if self._delayed.pop(name, None):
                self._deliver(key, name)

    def _deliver(self, key: str, name: str) -> None:
        self.mail.setdefault(key, deque()).append(name)
        if not self.is_paused(key, MAIL):
            self._wake(key)

    def remove_message(self, key: str, name: str) -> None:
        """Forget a message whose znode is gone."""
        if name in (names := self.mail.get(key, deque())):
            names.remove(name)
            if not names:
                del self.mail[key]

    def is_inherited(self, name: str) -> bool:
        """Whether a message is older than this hold, so that an earlier worker may have run it."""
        is_older = int(name.rpartition("-")[2]) <= self._last_inherited
        return is_older and layout.delayed_until(name) <= self.began_ms

    # ---- dates ---------------------------------------------------------------------------------

    def set_alarm(self, key: str, due_ms: int) -> None:
        """Note the date of an actor's alarm znode, and wake the actor then; 0 means no alarm."""
        if not due_ms:
            self.alarms.pop(key, None)
        elif self.alarms.get(key) != due_ms:
            self.alarms[key] = due_ms
            self.wake_at(key, due_ms)

    def read_alarm(self, key: str) -> Steps[None]:
        """Look an actor's alarm up, if its record does not tell the date."""
        (names,) = yield from self._store.read(requests.children, self._hold.folder("alarms"))
        found = filter(None, map(layout.parse_alarm, names or ()))
        self.set_alarm(key, min((due_ms for due_ms, owner in found if owner == key), default=0))

    def wake_at(self, key: str, due_ms: int) -> None:
        """Schedule a wake-up of the actor ``key``, for its alarm or the end of a retry pause."""
        heappush(self._dates, (due_ms, key))
        if len(self._dates) > 64 + 2 * (len(self.alarms) + len(self._pauses)):
            self._rebuild_heap()
        if self._dates and self._dates[0][0] >= due_ms:
            self._set_timer()

    def _rebuild_heap(self) -> None:
        self._dates = [(due_ms, key) for key, due_ms in self.alarms.items()]
        for key, pauses in self._pauses.items():
            self._dates += [(until_ms, key) for _, until_ms in pauses.values()]
        heapify(self._dates)

    def pause(self, key: str, job: str) -> int:
        """Delay the retry of a failed reminder or of ``MAIL``; return the doubled pause in ms."""
        pauses = self._pauses.setdefault(key, {})
        pause_ms = min(max(2 * pauses.get(job, (0, 0))[0], PAUSE_MS_MIN), PAUSE_MS_MAX)
        pauses[job] = pause_ms, self._host.date_ms() + pause_ms
        self.wake_at(key, pauses[job][1])
        return pause_ms

    def reset_pause(self, key: str, job: str) -> None:
        """End the backoff of a reminder or of ``MAIL``; the next one starts at the minimum."""
        if key in self._pauses:
            self._pauses[key].pop(job, None)
            if not self._pauses[key]:
                del self._pauses[key]

    def review_pauses(self, key: str, reminders: dict[str, Reminder]) -> None:
        """Drop the pauses of removed reminders, and keep paused ones from delaying the others."""
        if key not in self._pauses:
            return
        for job in [job for job in self._pauses[key] if job and job not in reminders]:
            self.reset_pause(key, job)
        if key in self._pauses:
            dates = [it.due_ms for name, it in reminders.items() if not self.is_paused(key, name)]
            if dates:
                self._pauses[key][_OTHERS] = 0, min(dates)
                self.wake_at(key, min(dates))

    def is_paused(self, key: str, job: str) -> bool:
        """Whether a failed job must still wait. Setting the clock back does not prolong that."""
        pause_ms, until_ms = self._pauses[key].get(job, (0, 0)) if key in self._pauses else (0, 0)
        return until_ms > 0 and 0 < until_ms - self._host.date_ms() <= pause_ms

    def pauses(self) -> list[tuple[str, str, int, int]]:
        """The actor's key, the job, the length and the end date of each current retry pause."""
        found = [(key, job, *it) for key, jobs in self._pauses.items() for job, it in jobs.items()]
        return [each for each in found if self.is_paused(each[0], each[1])]

    @property
    def next_ms(self) -> int | None:
        """When the next reminder, delayed message or retry may be due; None if there is none."""
        if self._delays and not (self._dates and self._dates[0][0] < self._delays[0][0]):
            return self._delays[0][0]
        return self._dates[0][0] if self._dates else None

    @property
    def has_due(self) -> bool:
        """Whether an inactive actor has work due, and still waits to be activated."""
        return bool(self._due or self._stored)

    def wake_due(self) -> None:
        """Wake the actors that have work due, activating at most ``WAKING_MAX`` at a time."""
        date_ms = self._host.date_ms()
        if not self._hold.is_serving or self._hold.is_closing:
            return
        for key in list(self._pauses) if date_ms < self._checked_ms else ():  # clock set back
            self._wake(key)
        self._checked_ms = date_ms
        if self._delays:
            self._deliver_delayed(date_ms)
        while self._dates and self._dates[0][0] <= date_ms:
            due_ms, key = heappop(self._dates)
            if self.alarms.get(key) == due_ms or key in self._pauses:
                self._wake(key)
        while keys := self._due or self._stored:
            key = next(iter(keys))
            if key not in self._active:
                if len(self._waking) >= WAKING_MAX:
                    break
                if not self._make_room():
                    self._set_timer(10)
                    return
                self._waking[key] = None
            del keys[key]
            self._wake_actor(key)
        self._set_timer()

    def _wake(self, key: str) -> None:
        if key in self._active:  # WAKING_MAX limits only actors that must be loaded
            self._wake_actor(key)
        else:
            self._due[key] = None

    def on_progress(self, key: str) -> None:
        """Note that a woken actor has done some work or has none, so another can be activated."""
        if key in self._waking:
            del self._waking[key]
            self.wake_due()

    def _set_timer(self, delay_ms: int | None = None) -> None:
        if self._stop_timer is not None:
            self._stop_timer()
            self._stop_timer = None
        if delay_ms is None and (next_ms := self.next_ms) is not None:
            delay_ms = max(next_ms - self._host.date_ms(), 0)
        if delay_ms is not None and delay_ms < _NEAR_MS:
            self._stop_timer = self._host.later(delay_ms, self.wake_due)
