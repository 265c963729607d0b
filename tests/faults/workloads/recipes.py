"""Clients that use kazoo's recipes, or what the recipes are made of: a lock and a queue."""

import contextlib
import random
from collections.abc import Callable

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException, LockTimeout, NoNodeError

from faults.clients import Workload
from faults.wire_session import WireSession
from faults.workloads.checks import GuardedWrite, check_fences, check_queue
from quorate.protocol.zookeeper import OpCode
from quorate.protocol.zookeeper_client import create, get

ACQUIRE_SECONDS = 10.0


class Locks(Workload):
    """kazoo's lock, with the czxid of the holder's znode as fence.

    A holder writes only together with a check that its znode is there, in one multi: the service
    itself refuses whoever has lost the lock and does not know it yet.
    """

    name = "locks"
    client_count = 3

    def prepare(self, session: WireSession) -> None:
        self.writes: list[GuardedWrite] = []
        session.ask(create(self.base + b"/lock"), create(self.base + b"/guarded"))

    def work(self, name: str) -> None:
        rng = self.clients.rng(name)
        with self.clients.kazoo() as kazoo:
            for _ in self.turns(rng):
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

    def check(self, readers: list[WireSession]) -> list[str]:
        stat = readers[0].read(get(OpCode.EXISTS, self.base + b"/guarded")).stat()
        problems = check_fences(self.writes)
        if not self.acknowledged <= stat.version <= self.acknowledged + self.doubtful:
            problems.append(
                f"{stat.version} guarded writes; {self.acknowledged} were acknowledged and "
                f"{self.doubtful} are in doubt"
            )
        return problems


class Queue(Workload):
    """Items are sequential znodes. The consumer that deletes one has taken it."""

    name = "queue"

    def prepare(self, session: WireSession) -> None:
        self.put: set[bytes] = set()
        self.doubtful_put: set[bytes] = set()
        self.taken: list[bytes] = []
        self.doubtful_taken: set[bytes] = set()

    def workers(self) -> dict[str, Callable[[str], None]]:
        return super().workers() | {"producer": self._produce}

    def _produce(self, name: str) -> None:
        with self.clients.kazoo() as kazoo:
            for serial in self.turns(self.clients.rng(name)):
                item = b"item-%06d" % serial
                try:
                    kazoo.create(self.base.decode() + "/q-", item, sequence=True)
                    self.put.add(item)
                    self.count(acknowledged=1)
                except KazooException:
                    self.doubtful_put.add(item)
                    self.count(doubtful=1)

    def work(self, name: str) -> None:
        with self.clients.kazoo() as kazoo:
            for _ in self.turns(self.clients.rng(name)):
                with contextlib.suppress(KazooException):
                    for child in sorted(kazoo.get_children(self.base.decode()))[:4]:
                        self._take(kazoo, f"{self.base.decode()}/{child}")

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

    def check(self, readers: list[WireSession]) -> list[str]:
        children = readers[0].read_children(self.base, OpCode.GET_DATA)
        left = [answer.data() for answer in children.values()]
        return check_queue(self.put, self.doubtful_put, self.taken, self.doubtful_taken, left)
