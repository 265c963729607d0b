"""Clients that watch, and clients whose znodes live as long as they do."""

import contextlib
import threading
import time
from collections.abc import Callable
from functools import partial

from faults.clients import Workload
from faults.wire_session import Lost, SessionOver, WireSession
from faults.workloads.checks import WatchAccount, check_ephemerals, check_one_shot
from quorate.protocol.zookeeper import AddWatchMode, ErrorCode, OpCode
from quorate.protocol.zookeeper_client import Reply, create, delete, get, set_data

EVENT_SECONDS = 20.0
"""How long after the last change a watcher may take to hear of it, reconnecting included."""
SHORT_TIMEOUT_MS = 4_000
GONE_SECONDS = 30.0
"""How long ephemerals of a lost session may stay; a change of leader gives them a new timeout."""


class Watches(Workload):
    """One znode changes, a directory fills and empties; watchers hear of each change, once.

    One-shot watches are set again with each read and carried over to the next connection.
    Persistent ones are counted against what reads on the same connection show.
    """

    name = "watches"

    def prepare(self, session: WireSession) -> None:
        self.value, self.directory = self.base + b"/value", self.base + b"/directory"
        self.last_version: int | None = None
        self._written = threading.Event()
        session.ask(create(self.value, b"0"), create(self.directory))

    def workers(self) -> dict[str, Callable[[str], None]]:
        return {
            "changes": self.work,
            "one-shot-0": self._watch_once,
            "one-shot-1": self._watch_once,
            "persistent": partial(self._watch_on, self.value, AddWatchMode.PERSISTENT),
            "recursive": partial(self._watch_on, self.directory, AddWatchMode.PERSISTENT_RECURSIVE),
        }

    def work(self, name: str) -> None:
        rng, session = self.clients.rng(name), self.clients.session(name)
        for serial in self.turns(rng, session):
            child = self.directory + b"/c%d" % serial
            try:
                session.ask(set_data(self.value, b"%d" % serial), create(child))
                self.pause(rng, session)
                session.ask(delete(child))
                self.count(acknowledged=3)
            except Lost, SessionOver:
                self.count(doubtful=3)
        while self.last_version is None:  # the last change is certain, whatever happened before
            with contextlib.suppress(Lost, SessionOver):
                self.last_version = session.ask(set_data(self.value, b"last"))[0].stat().version
        self._written.set()
        session.close()

    def _watch_once(self, name: str) -> None:
        """Read and set a watch; read again when the event comes, or now and then without it."""
        rng, session = self.clients.rng(name), self.clients.session(name)
        armed, has_fired, deadline = -1, False, 0.0
        while not self._written.is_set() or armed != self.last_version:
            if self._written.is_set():
                deadline = deadline or time.monotonic() + EVENT_SECONDS
                if time.monotonic() > deadline:
                    self.report([f"{name} got no event for the last change"])
                    break
            try:
                has_fired |= self._heard(session, 0.0 if has_fired else 0.3)
                if not has_fired and armed >= 0 and (self._written.is_set() or rng.random() < 0.8):
                    continue  # after the last change only an event makes it read
                reply = session.ask(get(OpCode.GET_DATA, self.value, watch=True))[0]
                has_fired |= self._heard(session, 0.0)
            except Lost:
                continue
            except SessionOver:
                armed, has_fired = -1, False
                session.events.clear()
                continue
            version = reply.stat().version
            if armed >= 0:
                self.report([f"{name}: {w}" for w in check_one_shot(armed, version, has_fired)])
            armed, has_fired = version, False
            session.watch_data(self.value)
            self.count(acknowledged=1)
        session.close()

    def _heard(self, session: WireSession, seconds: float) -> bool:
        """Whether an event came since the last look."""
        if seconds and not session.events:
            session.listen(seconds)
        has_fired = bool(session.events)
        session.events.clear()
        return has_fired

    def _watch_on(self, path: bytes, mode: AddWatchMode, name: str) -> None:
        rng, session = self.clients.rng(name), self.clients.session(name)
        account, connection = WatchAccount(name), 0
        while not self.clients.stop.is_set():
            try:
                if not connection:
                    session.add_watch(path, mode)
                reply = session.ask(get(OpCode.EXISTS, path))[0]
            except Lost:
                continue
            except SessionOver:
                connection = 0
                continue
            if connection != session.connections:
                account.begin()
                connection = session.connections
            stat = reply.stat()
            is_value = mode is AddWatchMode.PERSISTENT
            changes = stat.version if is_value else stat.cversion
            self.report(account.read(changes, len(session.events)))
            session.events.clear()
            self.count(acknowledged=1)
            self.pause(rng, session)
        session.close()

    def check(self, readers: list[WireSession]) -> list[str]:
        version = readers[0].read(get(OpCode.EXISTS, self.value)).stat().version
        if version == self.last_version:
            return []
        return [f"version {version} after the last change, which made {self.last_version}"]


class Ephemerals(Workload):
    """Clients create ephemerals and then close or vanish; each znode is deleted once."""

    name = "ephemerals"
    client_count = 3

    def work(self, name: str) -> None:
        rng, serial = self.clients.rng(name), 0
        while not self.clients.stop.is_set():
            serial += 1
            paths = [self.base + b"/%s-%d-%d" % (name.encode(), serial, k) for k in range(3)]
            try:
                session = self.clients.session(f"{name}.{serial}", SHORT_TIMEOUT_MS)
                made = self._make(session, paths)
                self._live(session, made, rng.uniform(0.5, 5))
            except SessionOver:
                continue
            if rng.random() < 0.5:
                session.close()
            else:
                session.leave()
        # What is left of the last sessions goes with their timeouts.

    def _make(self, session: WireSession, paths: list[bytes]) -> list[bytes]:
        answers: list[Reply] = []
        try:
            answers = session.ask(*(create(path, flags=1) for path in paths))
        except Lost as lost:
            answers = lost.answers
        finally:
            made = [path for path, reply in zip(paths, answers, strict=False) if not reply.error]
            self.count(len(made), len(paths) - len(made))
        return made

    def _live(self, session: WireSession, paths: list[bytes], seconds: float) -> None:
        """While the session lives, so do its znodes, on whichever node it is."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline and not self.clients.stop.is_set():
            session.listen(0.5)
            for path, answer in zip(
                paths, session.read_all(*(get(OpCode.EXISTS, path) for path in paths)), strict=True
            ):
                if answer.error == ErrorCode.NO_NODE:
                    self.report([f"{path!r} is gone, and its session lives"])
                elif answer.stat().ephemeral_owner != session.identity:
                    self.report([f"{path!r} belongs to another session"])

    def check(self, readers: list[WireSession]) -> list[str]:
        deadline = time.monotonic() + GONE_SECONDS
        while True:
            reply = readers[0].read(get(OpCode.GET_CHILDREN2, self.base))
            left = [name.decode() for name in reply.names()]
            if not left or time.monotonic() > deadline:
                break
            time.sleep(0.5)
        changes = reply.stat().cversion
        return check_ephemerals(self.acknowledged, self.doubtful, changes, left)
