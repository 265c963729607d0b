"""State machines with one planted bug each, what the report must say, and correct ones."""

import hashlib
import json
import os
import random
import socket
import time
import uuid
from datetime import UTC, date, datetime
from time import monotonic
from typing import ClassVar
from zlib import crc32

from quorate.lab.user_classes.specification import MachineTest

NAMES = ("mail", "scan", "bill", "sync")
PLANTED: dict[str, tuple[MachineTest, tuple[str, ...]]] = {}


def command(rng):
    return (
        f"{rng.pick(('add', 'add', 'take', 'take', 'fail', 'finish'))} {rng.pick(NAMES)}".encode()
    )


def no_job_is_lost(jobs):
    held = len(jobs.waiting) + len(jobs.running) + jobs.ended
    return None if held == jobs.added else f"{jobs.added} were added, {held} are known"


def trial_of(state_machine):
    return MachineTest(
        state_machine,
        command,
        invariant=no_job_is_lost,
        questions=lambda rng: rng.pick(NAMES).encode(),
        read=lambda jobs, name: jobs.status(name.decode()),
    )


def planted(*expected):
    def register(state_machine):
        PLANTED[state_machine.__name__] = trial_of(state_machine), expected
        return state_machine

    return register


class Jobs:
    """A correct queue: a job is given up after its third failure."""

    SAVED = HASHED = ("waiting", "running", "attempts", "added", "ended")

    def __init__(self):
        self.waiting, self.running, self.attempts = [], {}, {}
        self.added = self.ended = 0

    def apply(self, payload, context):
        verb, name = payload.decode().split()
        return getattr(self, verb)(name, context)

    def add(self, name, context):
        if name in self.waiting or name in self.running:
            return "exists"
        self.waiting.append(name)
        self.added += 1
        return "added"

    def take(self, _, context):
        if not self.waiting:
            return None
        name = self.choose()
        self.waiting.remove(name)
        self.running[name] = self.stamp(name, context)
        return name

    def choose(self):
        return self.waiting[0]

    def stamp(self, name, context):
        return context.date_ms

    def fail(self, name, context):
        if name not in self.running:
            return "not running"
        self.attempts[name] = self.attempts.get(name, 0) + 1
        return "retry" if self.attempts[name] < 3 else self.finish(name, context)

    def finish(self, name, context):
        if name not in self.running:
            return "not running"
        del self.running[name]
        self.attempts.pop(name, None)
        self.ended += 1
        return "ended"

    def status(self, name):
        return name in self.running

    def encode(self, names):
        return json.dumps({name: getattr(self, name) for name in names}, sort_keys=True).encode()

    def snapshot(self):
        return iter([self.encode(self.SAVED)])

    def restore(self, chunks):
        vars(self).update(json.loads(b"".join(chunks)))

    def digest(self):
        return crc32(self.encode(self.HASHED))


_UPPER: dict[str, str] = {}


class Suspicious(Jobs):
    """Correct, although it reads clocks, counts local commands, caches and returns sets."""

    def __init__(self):
        super().__init__()
        self.started, self.local, self.busy_s = datetime.now(UTC), 0, 0.0

    def apply(self, payload, context):
        began = time.perf_counter()
        result = super().apply(payload, context)
        self.local += context.local
        self.busy_s += time.perf_counter() - began
        names = {_UPPER.setdefault(name, name.upper()) for name in self.waiting}
        return result, names, dict.fromkeys(names, 1), object()

    def status(self, name):
        return super().status(name), time.time_ns()


CORRECT = {state_machine.__name__: trial_of(state_machine) for state_machine in (Jobs, Suspicious)}

# ---- differences between processes ---------------------------------------------------------------


@planted("in stamp: return hash(name) % 4", "hash() of a str", "running['")
class ShardsByHash(Jobs):
    def stamp(self, name, context):
        return hash(name) % 4


@planted("in choose: return ready.pop()", "the order of a set")
class PopsFromSet(Jobs):
    def choose(self):
        ready = set(self.waiting)
        return ready.pop()


@planted("for other in set(self.waiting):", "the order of a set")
class LoopsOverSet(Jobs):
    def fail(self, name, context):
        for other in set(self.waiting):
            if other != name:
                return other
        return None


@planted("in digest:", "hash() of a str")
class DigestsByHash(Jobs):
    def digest(self):
        return hash(self.encode(self.HASHED)) % 2**64


@planted("date.today() reads this node's clock; use context.date_ms")
class StampsToday(Jobs):
    def stamp(self, name, context):
        return date.today().isoformat()  # noqa: DTZ011


@planted("datetime.now() reads")
class StampsYear(Jobs):
    def stamp(self, name, context):
        return datetime.now(UTC).year


@planted("time.time() reads")
class StampsTime(Jobs):
    def stamp(self, name, context):
        return time.time()


@planted("monotonic() reads")
class GivesUpWhenSlow(Jobs):
    def add(self, name, context):
        deadline = monotonic() + 600
        return super().add(name, context) if monotonic() < deadline else "late"


@planted("fromtimestamp() uses this node's time zone")
class StampsLocalHour(Jobs):
    def stamp(self, name, context):
        return datetime.fromtimestamp(context.date_ms / 1000).hour  # noqa: DTZ006


@planted("random.choice() differs")
class ChoosesAtRandom(Jobs):
    def choose(self):
        return random.choice(self.waiting)


@planted("uuid.uuid4() differs")
class StampsUuid(Jobs):
    def stamp(self, name, context):
        return uuid.uuid4().hex


@planted("id() is a memory address")
class StampsAddress(Jobs):
    def stamp(self, name, context):
        return id(self)


@planted("os.getpid() differs")
class StampsPid(Jobs):
    def stamp(self, name, context):
        return os.getpid()


@planted("in __init__:", "socket.gethostname() differs")
class RemembersHost(Jobs):
    def __init__(self):
        super().__init__()
        self.host = socket.gethostname()

    def stamp(self, name, context):
        return self.host


# ---- snapshots and digests -----------------------------------------------------------------------


@planted("attempts['", "snapshot() and digest() both leave", "had restored a snapshot")
class ForgetsAttempts(Jobs):
    SAVED = HASHED = ("waiting", "running", "added", "ended")


@planted("attempts['", "snapshot() and digest() both leave")
class ForgetsWhatOnlyReadsShow(ForgetsAttempts):
    def fail(self, name, context):
        self.attempts[name] = 1

    def status(self, name):
        return self.attempts.get(name)


@planted("added was 1 on node 1 and is 0 after the restore")
class ForgetsCounter(Jobs):
    SAVED = ("waiting", "running", "attempts", "ended")


@planted("the order of running was")
class LosesOrder(Jobs):
    def finish(self, name, context):
        oldest = next(iter(self.running), name)
        return oldest, super().finish(oldest, context)


@planted("attempts[4] was 1", "attempts['4'] was missing")
class KeysBecomeText(Jobs):
    def fail(self, name, context):
        return self.attempts.pop(len(name), None) or self.attempts.update({len(name): 1})

    def encode(self, names):
        return json.dumps({name: getattr(self, name) for name in names}).encode()


@planted("running['", "restore() must replace it")
class MergesOnRestore(Jobs):
    def restore(self, chunks):
        before = self.running
        super().restore(chunks)
        self.running |= before


@planted("restore raised JSONDecodeError", "cut into other chunks")
class ReadsOneChunk(Jobs):
    def restore(self, chunks):
        super().restore([next(iter(chunks))])


@planted("a generator runs only later", "after the restore")
class SnapshotsLazily(Jobs):
    def snapshot(self):
        yield self.encode(self.SAVED)


@planted("return iter([data])")
class SnapshotsBareBytes(Jobs):
    def snapshot(self):
        return self.encode(self.SAVED)


@planted(" bits; return it modulo 2**64")
class WideDigest(Jobs):
    def digest(self):
        return int(hashlib.sha256(self.encode(self.HASHED)).hexdigest(), 16)


@planted("digest() returned str, not int")
class TextDigest(Jobs):
    def digest(self):
        return hashlib.sha256(self.encode(self.HASHED)).hexdigest()


# ---- state outside the instance ------------------------------------------------------------------


@planted("the mutable default of `waiting` in __init__() (planted_state_machines.py:")
class SharesDefault(Jobs):
    def __init__(self, waiting=[]):  # noqa: B006
        super().__init__()
        self.waiting = waiting


@planted("the class attribute SharesClassAttribute.taken")
class SharesClassAttribute(Jobs):
    taken: ClassVar[list[str]] = []

    def stamp(self, name, context):
        self.taken.append(name)
        return len(self.taken)


_tickets = 0


def next_ticket():
    global _tickets  # noqa: PLW0603
    _tickets += 1
    return _tickets


@planted("the global variable _tickets")
class CountsInGlobal(Jobs):
    def stamp(self, name, context):
        return next_ticket()


# ---- commands ------------------------------------------------------------------------------------


@planted("no_job_is_lost: ", "added changed from 1 to 2")
class CountsBeforeRefusing(Jobs):
    def add(self, name, context):
        self.added += 1
        if name in self.waiting or name in self.running:
            return "exists"
        return self.waiting.append(name)


@planted("no_job_is_lost: ", "to missing")
class CatchesHalfway(Jobs):
    def finish(self, name, context):
        try:
            del self.running[name]
            del self.attempts[name]
            self.ended += 1
        except KeyError:
            return "not running"


@planted("apply raised KeyError", "planted_state_machines.py:", "the command was 'finish ")
class RaisesOnUnknownJob(Jobs):
    def finish(self, name, context):
        return self.running[name]


@planted("context.local was true only on node", "running['", "had restored no snapshot")
class DependsOnLocal(Jobs):
    def stamp(self, name, context):
        return context.local


@planted("changed the state of node", "attempts['")
class ChangesInRead(Jobs):
    def status(self, name):
        return self.attempts.setdefault(name, 0)
