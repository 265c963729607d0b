"""When the leader switches a replicated class to other code.

A node with classes sends its *offers* to all members twice a second:

    notice   ~3 | offers           offer   ~name's hash | ~version | ~fingerprint | ~conversion

All numbers have 64 bits and are negative, which tells them from other notices (``timekeeper.py``).
The version is ``NEWEST``, ``RUNNING``, or 0 to retire the class; the conversion is 0. This is soft
state: stale offers can only stop a node that lacks the code, never make it apply an entry
differently.

Invariants:
    * a switch is proposed only after every member with data has offered the new code, and after
      that code has converted every object here, so that a faulty conversion stays out of the log
    * the shipped texts that 0.3.0 lacks run only from feature level 4
    * a class keeps the number of its behaviour until its code declares another
"""

from struct import Struct
from typing import Any, Final, TypeAlias

from quorate.errors import ClassMissing, RemoteProtocolError
from quorate.objects.active import ActiveClass
from quorate.objects.declare import FIRST_BEHAVIOUR, LATEST_BEHAVIOUR
from quorate.objects.own_files import SHIPPED
from quorate.objects.running import Unusable
from quorate.objects.wire import pack_call
from quorate.replication.levels import LEVEL_WITH_SESSION_LEASES
from quorate.tree.objects import classes
from quorate.tree.objects.classes import Switch
from quorate.tree.state import State
from quorate.tree.store.znode import hash_record

OFFER_EVERY_MS: Final = 500
FRESH_MS: Final = 3_000
RETRY_MS: Final = 1_000
CONVERT_EVERY_MS: Final = 5_000
TRIAL_STEPS: Final = 100_000
"""What a trial does in one tick: about 10 ms."""

NEWEST: Final = 1 << 40
"""Offers the code that the node was given."""
RUNNING: Final = NEWEST + 1
"""Offers to leave feature level 1 with the code that the class runs there."""

_NOT_FOR_BEHAVIOUR_1: Final = (
    "the class has behaviour 1, by whose rules a node of 0.3.0 could not run this code; add "
    "@quorate.behaviour(2) (docs/operations/compatibility.md)"
)

_FOR_LEVEL: Final = f"waits for feature level {LEVEL_WITH_SESSION_LEASES}"
_OF_LEVEL_4: Final = tuple(
    [f"{SHIPPED}.{name}" for name in ("priority_lock", "queue", "rate_limiter", "semaphore")]
)

OFFERS: Final = (~3).to_bytes(8, signed=True)
_OFFER: Final = Struct(">qqqq")

_Offers: TypeAlias = dict[tuple[int, int], tuple[int, int]]


def _key(name: bytes, version: int) -> tuple[int, int]:
    return hash_record(name) >> 1, version


class Trial:
    """Tries new code on a copy of every object, a slice at a time.

    Attributes:
        new: the class as it would be.
        reason: why the last slice failed; else empty. The next one tries that object again.
        is_wanted: a runner should do the next slice.
    """

    def __init__(self, state: State, run: Switch, kind: Any) -> None:
        self.run = run
        self.reason = ""
        self._state = state
        self.new = ActiveClass(run.name)
        since = pack_call(b"", state.time_ms, state.host.date_ms, state.zxid)
        classes.take_over(self.new, run, since)
        self.new.kind = kind
        self.is_wanted = False
        self._paths = list(state.objects)

    def next_paths(self, count_max: int) -> list[bytes]:
        """The objects for a runner to try next."""
        paths: list[bytes] = []
        while self._paths and len(paths) < count_max:
            if self._is_of_class(path := self._paths.pop()):
                paths.append(path)
        self._paths += reversed(paths)
        return paths

    def take(self, results: list[tuple[bytes, bytes]]) -> None:
        """A runner has tried the first of those; each with the reason why it has failed, if so."""
        for path, reason in results:
            self.reason = _unconvertible(path, reason.decode()) if reason else ""
            if reason:
                self.is_wanted = False
                return
            self._paths.pop()

    def advance(self) -> bool:
        """Try the next slice; return whether all objects have passed."""
        if self._state.has_runner(self.new):
            self.is_wanted = any(self._is_of_class(path) for path in reversed(self._paths))
            self.reason = self.reason if self.is_wanted else ""
            return not self.is_wanted
        state, steps = self._state, 0
        self.reason = ""
        while self._paths and steps < TRIAL_STEPS:
            path = self._paths[-1]
            znode = state.objects.get(path)
            steps += 2
            if znode is not None and znode.instance.name == self.run.name:
                state.host.is_calling = True
                try:
                    new = znode.instance.converted(self.new)
                except Unusable as error:
                    self.reason = _unconvertible(path, str(error))
                    return False
                finally:
                    state.host.is_calling = False
                steps += 500 + new.creation_steps
            self._paths.pop()
        return not self._paths

    def _is_of_class(self, path: bytes) -> bool:
        znode = self._state.objects.get(path)
        return znode is not None and znode.instance.name == self.run.name


def _unconvertible(path: bytes, reason: str) -> str:
    return f"{path.decode()} cannot be converted: {reason}"[:500]


class ClassSwitches:
    """One node's offers, those that it has heard, and the switches that follow from them.

    Args:
        node_id: this node.
        state: with the active classes.
        retired: names of the classes to retire.
    """

    def __init__(self, node_id: int, state: State, retired: tuple[str, ...]) -> None:
        self._node_id = node_id
        self._state = state
        self._retired = tuple([name.encode() for name in retired])
        self._heard: dict[int, tuple[int, _Offers]] = {}
        self._offer_due_ms = self._check_due_ms = self._epoch = 0
        self._retry_ms: dict[bytes, int] = {}
        self._trials: dict[bytes, Trial] = {}
        self._held_back: dict[bytes, str] = {}
        self._warned: dict[bytes, int] = {}  # the fingerprint of each class with behaviour 1

    # ---- offers --------------------------------------------------------------------------------

    def _own(self) -> _Offers:
        offers: _Offers = {}
        for name, kind in self._state.host.classes.items():
            if name in self._retired:
                offers[_key(name, 0)] = (0, 0)
                continue
            offers[_key(name, NEWEST)] = (kind.fingerprint, 0)
        for name, active in self._state.classes.items():
            if not active.lineage:
                offers[_key(name, RUNNING)] = (active.kind.fingerprint, 0)
        return offers

    def take_notice(self, now_ms: int) -> bytes:
        """The notice for all members; empty if none is due."""
        if now_ms < self._offer_due_ms:
            return b""
        self._offer_due_ms = now_ms + OFFER_EVERY_MS
        offers = [_OFFER.pack(~a, ~b, ~c, ~d) for (a, b), (c, d) in self._own().items()]
        return OFFERS + b"".join(offers)

    def receive(self, peer: int, notice: bytes, now_ms: int) -> None:
        """Note a member's offers.

        Raises:
            RemoteProtocolError: malformed; nothing happened.
        """
        if (len(notice) - len(OFFERS)) % _OFFER.size:
            raise RemoteProtocolError(f"a notice of {len(notice)} bytes is not a list of classes")
        offers = {(~a, ~b): (~c, ~d) for a, b, c, d in _OFFER.iter_unpack(notice[len(OFFERS) :])}
        self._heard[peer] = (now_ms, offers)
        self._check_due_ms = 0

    def forget(self, peer: int) -> None:
        """Discard a peer's offers when its link opens or closes: its code may change."""
        self._heard.pop(peer, None)
        self._offer_due_ms = 0

    def lacking(self, run: Switch, members: list[int], now_ms: int) -> list[int]:
        """The members that have not recently offered this code.

        A class leaves feature level 1 without those that are silent. Until then every node would
        run its calls, without a limit of time. One that returns with other files serves no client.
        """
        version = run.version and (RUNNING if run.previous == run.version else NEWEST)
        key = _key(run.name, version)
        fresh = {
            node: it for node, (at_ms, it) in self._heard.items() if now_ms - at_ms <= FRESH_MS
        }
        return [
            node
            for node in members
            if node != self._node_id and (node in fresh or version != RUNNING)
            if node not in fresh or fresh[node].get(key) != (run.fingerprint, 0)
        ]

    def is_imminent(self) -> bool:
        """Whether a class runs other code than this node's, and nothing is known to keep it so."""
        for name, kind in self._state.host.classes.items():
            active, key = self._state.classes.get(name), _key(name, NEWEST)
            if active is not None and not active.lineage and not self._held_back.get(name):
                return True
            if active is None or not active.lineage or active.fingerprint == kind.fingerprint:
                continue
            if self._state.host.waiting_for.get(name, "").endswith(_FOR_LEVEL):
                continue
            offers = [each.get(key) for _, each in self._heard.values()]
            if not self._held_back.get(name) and all(o == (kind.fingerprint, 0) for o in offers):
                return name not in self._retired
        return False

    # ---- proposals -----------------------------------------------------------------------------

    def proposals(self, members: list[int], epoch: int, now_ms: int) -> list[Switch]:
        """The runs to submit now; ``epoch`` is 0 unless this node may propose."""
        if epoch != self._epoch:
            self._epoch = epoch
            self._trials, self._retry_ms, self._held_back = {}, {}, {}
        elif now_ms < self._check_due_ms:
            return []
        self._check_due_ms = now_ms + OFFER_EVERY_MS
        names = dict.fromkeys([*self._state.host.classes, *self._state.classes])
        self._warn_of_behaviours()
        return [run for name in names for run in self._switches(name, members, now_ms)]

    def _warn_of_behaviours(self) -> None:
        """Report once each code that has behaviour 1, unless this node offers the remedy."""
        host = self._state.host
        for name, active in self._state.classes.items():
            offered = host.classes.get(name)
            is_mended = offered is not None and offered.behaviour == LATEST_BEHAVIOUR
            if not is_mended and self._warned.get(name) != active.fingerprint:
                verdict = active.verdict()
                if verdict is not None:
                    self._warned[name] = active.fingerprint
                    fields: dict[str, object] = {"name": name.decode(), "advice": verdict.words}
                    host.reports.append(("class_behaviour", fields))

    def _kind(self, name: bytes) -> Any:
        """The code that a class should run next; None if it does."""
        active, kind = self._state.classes.get(name), self._state.host.classes.get(name)
        if active is not None and not active.lineage:
            return active.kind
        return None if active is not None and kind is active.kind else kind

    def _behaviour(self, name: bytes, kind: Any) -> int:
        """The behaviour that a class should have with this code."""
        active = self._state.classes.get(name)
        asked: int = LATEST_BEHAVIOUR if kind.is_shipped else kind.behaviour
        if asked or active is None:
            return asked or LATEST_BEHAVIOUR
        return active.behaviour if active.lineage else FIRST_BEHAVIOUR

    def trials_for_runner(self) -> list[Trial]:
        """Those that wait for a runner."""
        return [trial for trial in self._trials.values() if trial.is_wanted]

    def _candidate(self, name: bytes) -> Switch | None:
        """What this node could switch a class to."""
        state, epoch = self._state, self._epoch
        active = classes.active_version(state, name)
        if name in self._retired:
            return Switch(epoch, active, 0, 0, 0, name) if active else None
        kind, trial = self._kind(name), self._trials.get(name)
        if kind is None:
            return None
        if trial is not None and trial.run[1:4:2] == (active, kind.fingerprint):
            return trial.run
        return classes.switch_to(state, kind, epoch, self._behaviour(name, kind))

    def _switches(self, name: bytes, members: list[int], now_ms: int) -> list[Switch]:
        host = self._state.host
        host.waiting_for[name] = ""
        run = self._candidate(name)
        if run is None:
            self._trials.pop(name, None)
            self._held_back.pop(name, None)
            return []
        change = f"version {run.version}" if run.version else "retiring"
        if lacking := self.lacking(run, members, now_ms):
            nodes = ", ".join([f"node {node}" for node in lacking])
            why = "down, or started with other classes, code or values of constants"
            if (active := self._state.classes.get(name)) is not None and active.kind is None:
                why += f". Meanwhile this node serves no client: {active.why_missing()}"
            host.waiting_for[name] = f"{change} waits for {nodes}: {why}"
            self._trials.pop(name, None)
        elif self._needs_higher_level(run):
            host.waiting_for[name] = f"{change} {_FOR_LEVEL}"
        elif not self._epoch:
            host.waiting_for[name] = f"{change} waits for the leader; see its log"
        elif now_ms >= self._retry_ms.get(name, 0) and self._passes(run, now_ms):
            self._retry_ms[name] = now_ms + RETRY_MS
            return [run]
        elif reason := self._held_back.get(name):
            host.waiting_for[name] = f"{change} is held back: {reason}"
        return []

    def _needs_higher_level(self, run: Switch) -> bool:
        """Whether a switch brings a shipped text that a node of 0.3.0 could not run."""
        if self._state.level >= LEVEL_WITH_SESSION_LEASES or run.version in (0, run.previous):
            return False
        return any(file.name in _OF_LEVEL_4 for file in self._kind(run.name).code.files)

    def _passes(self, run: Switch, now_ms: int) -> bool:
        """Go on with the trial of a switch; return whether it is over and has succeeded."""
        state, name = self._state, run.name
        if not run.version:
            reason = classes.why_not_retired(state, name)
            is_done = not reason
        elif run.behaviour == FIRST_BEHAVIOUR and self._kind(name).level1 is None:
            is_done, reason = False, _NOT_FOR_BEHAVIOUR_1
        else:
            self._check_due_ms = 0
            if self._is_converting(name):  # the next code may lack the conversion that is due
                return False
            if name not in self._trials or self._trials[name].run != run:
                self._trials[name] = Trial(state, run, self._kind(name))
            try:
                is_done, reason = self._trials[name].advance(), self._trials[name].reason
            except ClassMissing as error:
                is_done, reason = False, str(error)
        self._held_back[name] = reason
        if reason:
            self._retry_ms[name] = now_ms + CONVERT_EVERY_MS
        return is_done

    def _is_converting(self, name: bytes) -> bool:
        active = self._state.classes.get(name)
        can_convert = all(each.kind is not None for each in self._state.classes.values())
        host = self._state.host
        return active is not None and can_convert and bool(host.outdated or host.unconverted)

    def status(self) -> list[dict[str, Any]]:
        """Each class of this node: the cluster's version, its own, and what holds a switch back."""
        state = self._state
        return [
            {
                "name": name.decode(),
                "version": classes.active_version(state, name),
                "versions_here": sorted([each.version for each in kind.versions()]),
                "runs_given_code": name in state.classes and state.classes[name].kind is kind,
                "waiting": state.host.waiting_for.get(name, ""),
            }
            for name, kind in state.host.classes.items()
        ]
