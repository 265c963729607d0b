"""Random work in three groups, with transactions and hand-overs that stay prepared for a while."""

import random
from collections import Counter
from functools import partial
from itertools import count
from types import SimpleNamespace

import pytest

from quorate.errors import InvariantBroken
from quorate.lab.mutants.mutant import Patches
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.extensions import COUNTER_MODE, RECIPE_MODE
from quorate.protocol.groups import ABSENT_ZXID, SPREAD, TransactionId
from quorate.protocol.zookeeper import OpCode
from quorate.tree.groups import commit
from quorate.tree.groups.group import Group
from quorate.tree.limits.quotas import Quotas
from quorate.tree.state import State, check_state
from quorate.tree.store import snapshot
from quorate.tree.store.table import Packing
from quorate.tree.tree import Tree
from support import group_trees as ask
from support.group_trees import OWNER, ROUTING, SUPERVISOR, Waits, code_of, records
from support.tree_mover import TreeMover

ANN = ("digest", "ann:hash")
ACLS = [wire.OPEN_ACL_WIRE] * 5 + [wire.encode_acl((31, *ANN)), wire.encode_acl((31, "auth", ""))]
NAMES = [b"a", b"b", b"c", b"d", b"n0000000001"]
PACKINGS = [Packing(), Packing(4, 2, 1, 2)]


class Copies:
    """A group's tree, and one that is restored from snapshots which run while writes go on."""

    def __init__(self, number: int, rng: random.Random) -> None:
        self.tree, self.twin = (Tree(packing=rng.choice(PACKINGS)) for _ in range(2))
        self.capture = None
        self.since: list = []
        self.both(lambda tree: tree.begin_batch(0, 2))
        self.both(lambda tree: tree.found_group(number, 3, b"name"))
        self.group = self.tree.state.group
        self.supervisor = self.open(SUPERVISOR, ("super", ""))
        self.sessions = [self.open(), self.open(ANN), self.open(ANN)]

    def both(self, step):
        self.since.append(step)
        if self.capture is not None:
            self.chunks.append(next(self.capture, b""))
        result = step(self.tree)
        assert step(self.twin) == result
        return result

    def open(self, *identities) -> int:
        new = self.both(lambda tree: tree.open_session(ROUTING, 9, OWNER, identities).session_id)
        self.send(new, ask.routes())
        return new

    def send(self, session: int, part: wire.Part):
        def step(tree: Tree):
            out: list[bytes] = []
            blocked = tree.apply_frames(session, OWNER, part.frame(1), 5, out)
            return Waits(blocked[1]) if blocked else wire.decode_reply(out[0])

        return self.both(step)

    def read(self, part: wire.Part) -> wire.Reply:
        out: list[bytes] = []
        self.tree.read(self.tree.sessions[self.supervisor], part.frame(1), None, out)
        return wire.decode_reply(out[0])

    def snapshot(self) -> None:
        """Begin one, or complete it and have the twin catch up from there."""
        if self.capture is None:
            self.capture, self.since, self.time_ms = self.tree.snapshot(), [], self.tree.time_ms
            self.chunks: list[bytes] = []
            return
        self.twin.restore([*self.chunks, *self.capture])
        self.twin.begin_batch(self.time_ms, 2)
        self.capture = None
        for step in self.since:
            step(self.twin)
        self.check()

    def check(self) -> None:
        assert self.tree.digest() == self.twin.digest()
        for tree in (self.tree, self.twin):
            tree.fold_changes()
            check_state(tree.state)


class Work:
    """``prepared`` has for each transaction its group, session, results, and what it depends on."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.groups = {number: Copies(number, self.rng) for number in (1, 2, 3)}
        self.prepared: dict[TransactionId, tuple] = {}
        self.moving = None
        self.seen: Counter[str] = Counter()
        self.number = 0
        root = self.groups[1]
        for name in NAMES[:3]:
            root.send(root.supervisor, wire.create(b"/" + name))

    def run(self, steps: int) -> None:
        kinds = [self.write] * 10 + [self.prepare] * 6 + [self.finish, self.hand_over] * 2
        kinds += [self.expire, self.reap, self.quota, self.damage, Copies.snapshot, Copies.check]
        for self.number in range(steps):
            self.rng.choice(kinds)(self.groups[self.rng.choice([1, 1, 2, 3])])
        for copies in self.groups.values():
            copies.check()

    def path(self, copies: Copies) -> bytes:
        known = sorted(path for path in copies.tree.znodes if not path.startswith(b"/zookeeper"))
        path = self.rng.choice(known)
        if path == b"/" or (path.count(b"/") < 3 and self.rng.random() < 0.4):
            return path.rstrip(b"/") + b"/" + self.rng.choice(NAMES)
        return path

    def part(self, copies: Copies, path: bytes) -> wire.Part:
        rng, znode = self.rng, copies.tree.znodes.get(path)
        data, acl = bytes(rng.randrange(9)), rng.choice(ACLS)
        choices = [wire.create(path + b"/n", data, 2), wire.create(path, data, 0, acl)]
        if znode is None:
            choices += [wire.create(path, data, mode) for mode in (0, 1, 4, RECIPE_MODE)]
            choices += [wire.create(path, data, 5, ttl_ms=1), ask.unchanged(path, ABSENT_ZXID)]
        else:
            choices += [wire.delete(path), wire.set_data(path, data, znode.version)] * 2
            choices += [ask.unchanged(path, znode.mzxid, znode.pzxid), wire.check(path, -1)]
        return rng.choice(choices)

    def write(self, copies: Copies) -> None:
        rng, path = self.rng, self.path(copies)
        parts = [self.part(copies, each) for each in (path, self.path(copies))]
        others = [wire.multi(parts), wire.set_acl(path, rng.choice(ACLS))]
        others.append(wire.create(path, flags=COUNTER_MODE, ttl_ms=rng.randrange(3)))
        reply = copies.send(rng.choice(copies.sessions), rng.choice([parts[0]] * 5 + others))
        self.seen["waits"] += isinstance(reply, Waits)

    def prepare(self, copies: Copies) -> None:
        paths = [self.path(copies) for _ in range(self.rng.randint(1, 2))]
        txn = TransactionId(copies.group.number % 3 + 1, 1, self.number)
        session, before = self.rng.choice(copies.sessions), records(copies.tree)
        reply = copies.send(session, ask.prepare(txn, *[self.part(copies, p) for p in paths]))
        assert records(copies.tree) == before
        if not code_of(reply):
            read = {path: self.state_of(copies, path) for path in paths}
            self.prepared[txn] = (copies, reply.results(), read)

    def state_of(self, copies: Copies, path: bytes):
        znode = copies.tree.znodes.get(path)
        return znode and (znode.mzxid, znode.pzxid, znode.aversion)

    def finish(self, _: Copies) -> None:
        if not self.prepared:
            return
        txn, is_commit = self.rng.choice(list(self.prepared)), self.rng.random() < 0.8
        copies, tried, read = self.prepared.pop(txn)
        assert read == {path: self.state_of(copies, path) for path in read}
        reply = copies.send(copies.supervisor, ask.finish(txn, commit=is_commit))
        assert reply.error == 0
        if is_commit:
            assert list(map(without_zxids, reply.results())) == list(map(without_zxids, tried))
            self.seen["commits"] += 1

    def hand_over(self, home: Copies) -> None:
        """Take a move or a sweep some requests further, or begin one; some movers die."""
        if self.moving is None:
            self.check_namespace()
            self.moving = self.begin_move(home)
        for _ in range(self.rng.choice([1, 3, 30])):
            step = next(self.moving, None)
            is_sealed = any(each.group.ledger.handing for each in self.groups.values())
            if step is None or (not is_sealed and self.rng.random() < 0.01):
                self.moving = None
                return
            if step[1].opcode == OpCode.DECIDE:
                self.check_copy(self.groups[step[0]])

    def begin_move(self, home: Copies):
        supervisors = {
            number: SimpleNamespace(
                id=each.supervisor,
                tree=each.tree,
                send=partial(each.send, each.supervisor),
                ask=each.read,
            )
            for number, each in self.groups.items()
        }
        for number, each in self.groups.items():
            if each.group.moves.sweeps and self.rng.random() < 0.7:
                mover = TreeMover(supervisors, number)
                return mover.steps(mover.mover.sweep())
        mover = TreeMover(supervisors, home.group.number)
        mover.mover._numbers = count((1 << 32) + 100 * self.number)
        paths = [self.path(home) for _ in range(5)]
        present = [path for path in paths if path in home.tree.znodes and home.group.owns(path)]
        path = [*home.group.reshards, *present, *paths][0]
        target = self.rng.choice([SPREAD, *[1, 2, 3] * 3])
        ranges = bytes(range(self.rng.randrange(2), 256, 2)) if self.rng.random() < 0.2 else b""
        home.send(home.supervisor, ask.reshard(path, target, ranges))
        return mover.steps(mover.mover.move(path))

    def check_copy(self, target: Copies) -> None:
        """At the decide the target has the source's znodes; sessions and log times differ."""
        shard = target.group.moves.incoming
        self.seen["hand-overs"] += 1
        if shard is not None and target.group.moves.sealed is None:
            here, there = (
                {
                    path: (
                        *(znode.data, znode.acl.wire, znode.czxid, znode.mzxid, znode.version),
                        min(znode.ephemeral_owner, 1),
                        path in target.group.shards.spread or (znode.sequence, znode.pzxid),
                    )
                    for path, znode in each.tree.znodes.items()
                    if shard.has(path)
                }
                for each in (self.groups[shard.move.source], target)
            )
            assert here == there

    def check_namespace(self) -> None:
        """The owned znodes form one tree, which the groups' counts add up to."""
        owned = [
            path
            for number, copies in self.groups.items()
            for path in copies.tree.znodes
            if (copies.group.shards.owner_of(path) or 1) == number
        ]
        assert all((path.rpartition(b"/")[0] or b"/") in owned for path in owned)
        counts = [each.read(wire.get(OpCode.COUNT, b"/")).body[8:] for each in self.groups.values()]
        assert sum(map(int.from_bytes, counts)) == len(set(owned)) - 1

    def expire(self, copies: Copies) -> None:
        def step(tree: Tree) -> bool:
            tree.expire_session(session)
            return tree.state.group.parking.drop(session) is None

        session = self.rng.choice(copies.sessions)
        identities = copies.tree.sessions[session].identities
        if copies.both(step):
            copies.sessions[copies.sessions.index(session)] = copies.open(*identities)

    def reap(self, copies: Copies) -> None:
        time_ms = self.number
        copies.both(lambda tree: tree.begin_batch(time_ms, 2))
        copies.both(lambda tree: [tree.reap(path, time_ms) for path in tree.reapable(time_ms)])

    def quota(self, copies: Copies) -> None:
        top = b"/zookeeper/quota/" + self.rng.choice(NAMES[:3])
        limits = b"countHardLimit=%d,byteHardLimit=%d" % (self.rng.randrange(6), self.number % 20)
        path = top + b"/zookeeper_limits"
        for part in self.rng.choice(
            [[wire.create(top), wire.create(path, limits)], [wire.delete(path), wire.delete(top)]]
        ):
            copies.send(copies.supervisor, part)

    def damage(self, copies: Copies) -> None:
        """A request of groups with one wrong byte is answered."""
        path = self.path(copies)
        txn = TransactionId(copies.group.number, copies.supervisor, -self.number)
        decide = ask.decide(txn, [txn.home % 3 + 1], self.part(copies, path))
        opcode, body = self.rng.choice([decide, ask.outcome(txn), ask.forget(txn), ask.page(path)])
        at = self.rng.randrange(len(body))
        part = wire.Part(opcode, body[:at] + self.rng.randbytes(1) + body[at + 1 :])
        reply = copies.read(part) if opcode == OpCode.LIST else copies.send(copies.supervisor, part)
        assert isinstance(reply, wire.Reply)


def without_zxids(result: tuple) -> tuple:
    kind, code, value = result
    return kind, code, (value.version, value.data_length) if isinstance(value, tuple) else value


@pytest.mark.parametrize("seed", range(20))
def test_no_prepared_transaction_fails(seed: int, monkeypatch) -> None:
    """What it has read stays, it gives the results of its trial, and restored replicas agree."""
    monkeypatch.setattr(snapshot, "CHUNK_SIZE", 200)
    work = Work(seed)
    work.run(1_000)
    assert min(work.seen[each] for each in ("waits", "commits", "hand-overs")) > 0


@pytest.mark.long
@pytest.mark.parametrize(
    ("holder", "name", "instead"),
    [
        (commit, "checked_paths", lambda _: {}),
        (commit, "changed_parents", lambda _: {}),
        (Group, "wait_for", lambda *_: None),
        (Group, "admit_end", lambda *_: None),
        (State, "is_pinned", lambda *_: False),
        (Quotas, "is_enforced", property(lambda _: True, lambda *_: None)),
    ],
)
def test_the_work_needs_each_guard(holder, name: str, instead) -> None:
    """Without it, some seed fails."""

    def sweep() -> None:
        for seed in range(60):
            Work(seed).run(1_000)

    with Patches() as patches:
        patches.put(holder, name, instead)
        with pytest.raises((AssertionError, InvariantBroken)):
            sweep()
