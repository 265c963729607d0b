"""Clients that use kazoo's recipes, or what the recipes are made of: a lock and a queue."""

from __future__ import annotations

import contextlib
import random
from collections.abc import Callable
from functools import partial
from typing import Any

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException, LockTimeout, NoNodeError

from faults.mixed.arena import Workload
from faults.mixed.judges import GuardedWrite, judge_fences, judge_queue
from faults.mixed.wire_session import WireSession
from quorate.protocol.zookeeper import OpCode
from quorate.protocol.zookeeper_client import create, get

ACQUIRE_SECONDS = 10.0


class Locks(Workload):
    """kazoo's lock, with the czxid of the holder's znode as fence.

    A holder writes only together with a check that its znode is there, in one multi: the service
    itself refuses whoever has lost the lock and does not know it yet.
    """

    name = "locks"

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.writes: list[GuardedWrite] = []

    def prepare(self, session: WireSession) -> None:
        session.ask(create(self.base + b"/lock"), create(self.base + b"/guarded"))

    def workers(self) -> list[Callable[[], None]]:
        return [partial(self._work, f"holder-{number}") for number in range(3)]

    def _work(self, name: str) -> None:
        rng, kazoo = self.arena.rng(name), self.arena.kazoo()
        while not self.arena.stop.is_set():
            lock = kazoo.Lock(self.base.decode() + "/lock", name)
            try:
                if lock.acquire(timeout=ACQUIRE_SECONDS):
                    self._hold(kazoo, f"{lock.path}/{lock.node}", name, rng)
                    lock.release()
            except LockTimeout:
                pass  # nothing was written
            except KazooException:
                # The recipe may have left its znode behind; it goes with the session.
                self.count(doubtful=1)
                kazoo.stop()
                kazoo.start(timeout=60)
            self.pause(rng)
        kazoo.stop()
        kazoo.close()

    def _hold(self, kazoo: KazooClient, path: str, name: str, rng: random.Random) -> None:
        found = kazoo.exists(path)
        for _ in range(rng.randint(1, 4) if found else 0):
            transaction = kazoo.transaction()
            transaction.check(path, 0)
            transaction.set_data(self.base.decode() + "/guarded", b"%d" % found.czxid)
            answers = transaction.commit()
            if isinstance(answers[1], Exception):
                return  # the lock was lost
            self.writes.append(GuardedWrite(answers[1].version, found.czxid, name))
            self.count(acknowledged=1)
            self.pause(rng)

    def judge(self, readers: list[WireSession]) -> list[str]:
        stat = readers[0].read(get(OpCode.EXISTS, self.base + b"/guarded")).stat()
        problems = judge_fences(self.writes)
        if not self.acknowledged <= stat.version <= self.acknowledged + self.doubtful:
            problems.append(
                f"{stat.version} guarded writes; {self.acknowledged} were acknowledged and "
                f"{self.doubtful} are in doubt"
            )
        return problems


class Queue(Workload):
    """Items in sequential znodes; who deletes one has taken it."""

    name = "queue"

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.put: set[bytes] = set()
        self.doubtful_put: set[bytes] = set()
        self.taken: list[bytes] = []
        self.doubtful_taken: set[bytes] = set()

    def workers(self) -> list[Callable[[], None]]:
        return [self._produce, partial(self._consume, "eater-0"), partial(self._consume, "eater-1")]

    def _produce(self) -> None:
        rng, kazoo, serial = self.arena.rng("producer"), self.arena.kazoo(), 0
        while not self.arena.stop.is_set():
            item = b"item-%06d" % serial
            serial += 1
            try:
                kazoo.create(self.base.decode() + "/q-", item, sequence=True)
                self.put.add(item)
                self.count(acknowledged=1)
            except KazooException:
                self.doubtful_put.add(item)
                self.count(doubtful=1)
            self.pause(rng)
        kazoo.stop()
        kazoo.close()

    def _consume(self, name: str) -> None:
        rng, kazoo = self.arena.rng(name), self.arena.kazoo()
        while not self.arena.stop.is_set():
            with contextlib.suppress(KazooException):
                for child in sorted(kazoo.get_children(self.base.decode()))[:4]:
                    self._take(kazoo, f"{self.base.decode()}/{child}")
            self.pause(rng)
        kazoo.stop()
        kazoo.close()

    def _take(self, kazoo: KazooClient, path: str) -> None:
        try:
            item = kazoo.get(path)[0]
        except NoNodeError:
            return
        try:
            kazoo.delete(path)
        except NoNodeError:
            return  # another consumer has it
        except KazooException:
            self.doubtful_taken.add(item)
            self.count(doubtful=1)
        else:
            self.taken.append(item)
            self.count(acknowledged=1)

    def judge(self, readers: list[WireSession]) -> list[str]:
        names = readers[0].read(get(OpCode.GET_CHILDREN, self.base)).names()
        parts = [get(OpCode.GET_DATA, self.base + b"/" + name) for name in names]
        left = [answer.data() or b"" for answer in (readers[0].read_all(*parts) if parts else [])]
        return judge_queue(self.put, self.doubtful_put, self.taken, self.doubtful_taken, left)
